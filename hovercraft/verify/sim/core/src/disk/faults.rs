//! What happens to disks in a run, and their steps in it.

use core::time::Duration;

use hovercraft::disk::Room;
use hovercraft_storage::BLOCK;

use super::{Disk, Work};
use crate::checks::{Found, Violation};
use crate::cluster::Cluster;
use crate::faults::{Fault, Plan, Planned, Target};
use crate::knobs::Knobs;
use crate::random::Random;
use crate::stops::has_quorum;
use crate::workload::Workload;

/// What can go wrong with a disk.
#[derive(Clone, Copy, Debug)]
pub enum DiskFault {
    /// No file grows any more, or they do again.
    Full(bool),
    /// It answers nothing for so long.
    Stalls(Duration),
    /// Its next sync fails.
    SyncFails,
    /// Its node ends, and begins again at once.
    Restarts,
    /// The same once it has more than a block to write, which chance hardly ever hits.
    Tears,
    /// Its node ends, and begins again on an empty one.
    Wiped,
}

impl Disk {
    /// Whether its file system has no free space. The node may still have preallocated files.
    pub(crate) fn is_full(&self) -> bool {
        self.files.is_full()
    }

    /// What its running node still has space for.
    pub(crate) fn room(&self) -> Room {
        self.work.as_ref().map_or(Room::Writes, |work| work.room)
    }
}

impl Plan {
    /// Drawn apart, so that seeds without disks keep their meaning.
    #[must_use]
    pub(crate) fn with_disks(mut self, knobs: &Knobs) -> Self {
        let mut random = Random::new(knobs.seed ^ 0xDA2C);
        for _ in 0..knobs.disk.map_or(0, |_| random.one_of(&[0, 2, 4, 10])) {
            let (at, longest) = (random.time_below(knobs.storm), random.one_of(&[1, 50, 600]));
            let lasts = random.time_below(Duration::from_millis(longest));
            let all: Vec<_> = (1..=knobs.nodes).map(Target::Node).collect();
            let one = if random.chance(40) { Target::Leader } else { random.one_of(&all) };
            let mut plan =
                |at: Duration, fault| self.faults.push(Planned { at: at.min(knobs.storm), fault });
            match random.below(12) {
                0..=2 => plan(at, Fault::PowerCut(lasts)),
                3 | 4 => {
                    for node in all.into_iter().filter(|_| random.chance(60)) {
                        plan(at, Fault::Disk(node, DiskFault::Full(true)));
                        plan(at + 2 * lasts, Fault::Disk(node, DiskFault::Full(false)));
                    }
                }
                5 => plan(at, Fault::Disk(one, DiskFault::Stalls(2 * lasts))),
                6 => plan(at, Fault::Disk(one, DiskFault::SyncFails)),
                7 => plan(at, Fault::Disk(one, DiskFault::Wiped)),
                8 | 9 => {
                    all.into_iter().for_each(|node| plan(at, Fault::Disk(node, DiskFault::Tears)))
                }
                _ => plan(at, Fault::Disk(one, DiskFault::Restarts)),
            }
        }
        self.faults.sort_by_key(|planned| planned.at);
        self
    }
}

impl<W: Workload> Cluster<W> {
    /// Something happens to a node's disk.
    pub fn strike_disk(&mut self, victim: u8, fault: DiskFault) {
        let place = usize::from(victim - 1);
        // A disk that is lost is memory that is lost: no more than a minority's.
        let spared =
            has_quorum(self, |node| node.id.number() != victim && node.replica.core().is_some());
        let node = &mut self.nodes[place];
        let Some(disk) = node.disk.as_mut().filter(|_| node.alive) else { return };
        match fault {
            DiskFault::Full(full) => disk.files.set_full(full),
            DiskFault::Stalls(span) => disk.stalled_until = self.now + span,
            DiskFault::SyncFails => disk.files.fail_sync(true),
            DiskFault::Tears => disk.tears = true,
            DiskFault::Wiped if !spared => {}
            DiskFault::Restarts | DiskFault::Wiped => {
                self.stops.forget_asked(victim);
                self.crash(victim);
                self.nodes[place].disk.take_if(|_| matches!(fault, DiskFault::Wiped));
                self.restart(victim);
            }
        }
    }

    /// What has become durable is told to the node. One whose sync fails ends, and is started again.
    pub(crate) fn step_disk(&mut self, place: usize) -> Found {
        let (node, now) = (&mut self.nodes[place], self.now);
        let Some(disk) = &mut node.disk else { return Ok(()) };
        let id = node.id.number();
        let unsynced = |work: &Work| {
            work.running.writer.waiting()
                + work.writes.iter().map(|it| it.write.bytes()).sum::<usize>()
        };
        if disk.tears && disk.work.as_ref().is_some_and(|work| unsynced(work) > BLOCK) {
            self.checks.look(now, node)?;
            self.strike_disk(id, DiskFault::Restarts);
            return Ok(());
        }
        match disk.step(now, node.clock.own(now), &mut node.replica) {
            Ok(told) => node.touched |= told,
            Err(_) => {
                self.checks.look(now, node)?;
                self.checks.coverage.note("syncs_failed");
                self.strike_disk(id, DiskFault::Restarts);
            }
        }
        self.counts_what_is_synced(place)
    }

    /// HC1c as a leader sees it.
    fn counts_what_is_synced(&self, place: usize) -> Found {
        for one in self.nodes[place].replica.core().map_or(&[][..], |core| core.followers()) {
            let disk = self.nodes[usize::from(one.member.id.number() - 1)].disk.as_ref();
            let is_its = |disk: &&Disk| {
                disk.identity.as_ref().is_some_and(|of| of.incarnation == one.member.incarnation)
            };
            if disk.filter(is_its).is_some_and(|disk| disk.promises.highest < one.matched) {
                let text = format!(
                    "{} counts for {}, which its disk never had",
                    one.member.id, one.matched
                );
                return Err(Violation::new("HC1c", text));
            }
        }
        Ok(())
    }

    /// All disks work and have room, and whoever has one is switched on again.
    pub(crate) fn mend_disks(&mut self) {
        (1..=self.knobs.nodes).for_each(|id| self.mend_disk(id));
    }

    /// The same for one node.
    pub(crate) fn mend_disk(&mut self, id: u8) {
        let node = &mut self.nodes[usize::from(id - 1)];
        let Some(disk) = &mut node.disk else { return };
        disk.files.set_full(false);
        disk.files.fail_sync(false);
        disk.tears = false;
        disk.stalled_until = self.now;
        if !node.alive {
            self.restart(id);
        }
    }
}
