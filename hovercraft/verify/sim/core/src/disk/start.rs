//! A node begins on its disk (design HC11d, HC15b).

use core::time::Duration;

use hovercraft::disk::Room;
use hovercraft::outbox::Output;
use hovercraft_storage::{
    BLOCK, Identity, Name, Opened, Overlap, Owner, SimulatedDisk, StorageError,
};

use raft_core::ids::Member;

use super::{Disk, Work};
use crate::node::Node;
use crate::workload::{Depth, Workload};

/// Changes after which a start has written its first batch.
const START_TAKES: u64 = 10;

impl Disk {
    /// Reads the folder, or makes it for the life `fresh`.
    pub fn open(&mut self, fresh: Member, depth: Depth) -> Opened<SimulatedDisk> {
        let [cluster, group, mode, service] = ["sim", "g0", "any", "kv"].map(str::to_owned);
        let owner = Owner { cluster, group, member: fresh.id, mode, service };
        let new = Identity::new(owner, fresh.incarnation, self.knobs.snapshot_after);
        let open = |files: &SimulatedDisk| {
            let opened = hovercraft_storage::open(files.clone(), &new);
            opened.unwrap_or_else(|error| panic!("HC15: {} cannot begin: {error}", fresh.id))
        };
        // Whoever starts a node has made room.
        self.files.set_full(false);
        let opened = open(&self.files);
        if depth == Depth::Damage && self.promises.was_writing() {
            // As if the power went again, at each step of the start; more often where that leaves blocks of a torn write behind.
            let times = if opened.survey.torn > BLOCK { 20 } else { 1 };
            for changes in (0..times).flat_map(|_| 0..START_TAKES) {
                let files = self.files.copy();
                files.end_after(Some(changes));
                let _ = Opened { files: files.clone(), survey: opened.survey.clone() }
                    .start(self.knobs.snapshot_after);
                files.cut_power();
                self.promises.find(&open(&files));
            }
        }
        if depth == Depth::Damage {
            self.try_damage(&opened);
        }
        self.promises.begin_with(self.promises.find(&opened));
        self.identity = Some(opened.survey.identity.clone());
        opened
    }

    /// What a start would find now.
    pub(crate) fn open_copy(&self) -> Opened<SimulatedDisk> {
        let identity = self.identity.as_ref().expect("a node has begun on it");
        hovercraft_storage::open(self.files.copy(), identity).expect("HC15: a directory opens")
    }

    /// HC15b, on a copy: a bit that flips in a file which the log has left behind is damage, there.
    fn try_damage(&mut self, opened: &Opened<SimulatedDisk>) {
        let (end, identity) = (opened.survey.end(), &opened.survey.identity);
        let Name::Log(last @ 1..) = end.file else { return };
        let file = Name::Log(last - 1);
        if end.offset == 0 || opened.survey.files.iter().all(|one| one.0 != file) {
            return;
        }
        let (files, at) = (self.files.copy(), self.random.below(identity.file_bytes));
        files.spoil(file, |bytes| bytes[usize::try_from(at).expect("files are short")] ^= 1);
        match hovercraft_storage::open(files, identity) {
            Err(StorageError::Damaged(said))
                if said.file == file && said.offset.abs_diff(at) < BLOCK as u64 => {}
            other => {
                panic!("HC15: a bit of {file} flipped at {at}, and a start says {:?}", other.err())
            }
        }
    }
}

impl<W: Workload> Node<W> {
    /// A fresh replica goes on from what its folder holds.
    pub(crate) fn go_on_from(
        &mut self,
        opened: Opened<SimulatedDisk>,
        own: Duration,
        seed: u64,
        workload: &W,
    ) {
        let id = self.id;
        let failed =
            |error: &dyn core::fmt::Display| -> ! { panic!("HC15: {id} cannot go on: {error}") };
        if let Some(found) =
            opened.found(|| workload.service(id), seed).unwrap_or_else(|error| failed(&error))
        {
            self.replica.resume(own, found).unwrap_or_else(|error| failed(&error));
        }
        self.execute_found(own);
        let standing = &opened.survey.standing;
        let replayed = opened.survey.replay(&opened.files, |one| {
            let found =
                self.replica.found(own, standing.committed, (one.index, one.entry), one.bytes);
            self.execute_found(own);
            found
        });
        replayed.unwrap_or_else(|error| failed(&error));
        self.replica.found_all().unwrap_or_else(|error| failed(&error));
        self.replica.keep_on_disk(standing.starts);
        let disk = self.disk.as_mut().expect("it was opened");
        let running =
            opened.start(disk.knobs.snapshot_after).unwrap_or_else(|error| failed(&error));
        disk.work = Some(Work {
            running,
            overlap: Overlap::default(),
            writes: Vec::new(),
            retry_at: None,
            keeping: None,
            saving: None,
            ask_at: Duration::ZERO,
            room: Room::Writes,
            process: self.courier.process.clone(),
        });
    }

    /// What stands in a log that was found is executed again, and answered by nobody (HC3b).
    fn execute_found(&mut self, own: Duration) {
        while let Some(output) = self.replica.poll_output() {
            let Output::Command(command) = output else {
                panic!("HC11d: {} speaks before it remembers all", self.id)
            };
            self.application.handle(own, 0, command, &mut |to, _: &[u8], _: &[u8]| {
                panic!("HC3b: {to} gets an answer")
            });
            let _ = self.application.take_replaced();
            self.complete(own);
        }
    }
}
