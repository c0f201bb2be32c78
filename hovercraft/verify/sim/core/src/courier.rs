//! What a driver does for snapshots: reads those that a node gives, builds those that it gets.
//!
//! The fault simulator and the timed cluster of `hovercraft-sim` both use it.

use core::marker::PhantomData;
use core::time::Duration;

use hovercraft::application::Application;
use hovercraft::disk::CHECKPOINT;
use hovercraft::limits::Limits;
use hovercraft::snapshot::{self, BLOCK_LEN, Built, Front, OPERATORS, Taken};
use hovercraft_integrity::snapshot_faults::caught;
use r2p2::service::{Service, Snapshot, SnapshotBytes};
use raft_core::ids::{LogIndex, NodeId};

use crate::beside::Beside;
use crate::disk::Saved;
use crate::services::faulty::Process;
use crate::workload::Workload;

/// One node's. Only [`Self::fetch_taken`] and [`Self::carry`] need `W` to be a [`Workload`].
#[derive(Debug)]
pub struct Courier<W> {
    /// The snapshot that the node gives, and from when it can be read.
    reading: Option<(Duration, Taken)>,
    for_disk: Option<Saved>,
    /// The last snapshot that an operator or an observer has asked for.
    pub(crate) for_operator: Option<Saved>,
    /// The stream that is coming, and its bytes.
    coming: Option<(u64, Vec<u8>)>,
    /// A whole one, and when it will have been built.
    building: Option<(Duration, u64, Vec<u8>)>,
    /// Set if the service may fail. Otherwise a failure ends the run.
    pub(crate) process: Option<Process>,
    workload: PhantomData<fn() -> W>,
}

impl<W> Default for Courier<W> {
    fn default() -> Self {
        let (reading, for_disk, for_operator, coming, building, workload) = Default::default();
        Self { reading, for_disk, for_operator, coming, building, process: None, workload }
    }
}

impl<W: Workload> Courier<W> {
    /// What the application half has taken is read from now on.
    pub fn fetch_taken(&mut self, application: &mut Application<W::Service>) {
        self.fetch(application, Duration::ZERO);
    }

    /// Carries bytes as far as there is room; building takes `pace` for each megabyte. Whether anything moved.
    pub fn carry(
        &mut self,
        now: Duration,
        own: Duration,
        replica: &mut Beside,
        seed: u64,
        pace: Duration,
    ) -> bool
    where
        W: Default,
    {
        let service = || W::default().service(NodeId::new(1).expect("from 1 on"));
        let given = self.give(now, replica);
        self.receive((now, own), replica, (seed, pace), &service) || given
    }
}

impl<W> Courier<W> {
    /// When it next has something to do, in cluster time.
    #[must_use]
    pub fn next_event(&self) -> Duration {
        self.building.as_ref().map_or(Duration::MAX, |(due, ..)| *due)
    }

    /// The index of the snapshot that [`Self::receive`] would now build.
    pub(crate) fn due_index(&self, now: Duration) -> Option<LogIndex> {
        let (.., bytes) = self.building.as_ref().filter(|(due, ..)| *due <= now)?;
        match snapshot::front(&mut SnapshotBytes::new(bytes.clone())) {
            Front::Snapshot(head) => Some(head.point.index),
            _ => None,
        }
    }

    /// Collects the snapshot that the last command has taken. One for another node can be read from `readable_at` on.
    #[doc(hidden)]
    pub fn fetch<S: Service + 'static>(
        &mut self,
        application: &mut Application<S>,
        readable_at: Duration,
    ) {
        let _ = application.take_replaced();
        let may_fail = self.process.is_some();
        match application.take_snapshot() {
            Some(mut taken) if taken.stream == CHECKPOINT => {
                self.for_disk =
                    Some((taken.head().into(), unless_failed(may_fail, || whole(&mut taken))));
            }
            Some(mut taken) if taken.stream == OPERATORS => {
                self.for_operator =
                    Some((taken.head().into(), unless_failed(may_fail, || whole(&mut taken))));
            }
            Some(taken) => self.reading = Some((readable_at, taken)),
            None => {}
        }
    }

    /// A snapshot that is to come to the disk.
    pub fn take_for_disk(&mut self) -> Option<Saved> {
        self.for_disk.take()
    }

    /// From when [`Self::give`] has a block that the replica has room for.
    #[doc(hidden)]
    #[must_use]
    pub fn next_block(&self, replica: &Beside) -> Duration {
        match &self.reading {
            Some((readable_at, taken)) if replica.giving() == Some((taken.stream, true)) => {
                *readable_at
            }
            _ => Duration::MAX,
        }
    }

    /// Passes the next block of the snapshot that the replica gives, if one is due. Returns whether it did.
    #[doc(hidden)]
    pub fn give(&mut self, now: Duration, replica: &mut Beside) -> bool {
        if replica.giving().is_none() {
            self.reading = None;
        }
        let is_due = self.next_block(replica) <= now;
        let Some((_, taken)) = self.reading.as_mut().filter(|_| is_due) else { return false };
        let mut bytes = vec![0; BLOCK_LEN];
        let len = unless_failed(self.process.is_some(), || taken.read(&mut bytes));
        bytes.truncate(len);
        let last = len < BLOCK_LEN;
        replica.snapshot_block(taken.stream, &bytes, last);
        if last {
            self.reading = None;
        }
        true
    }

    /// Takes the next part of the snapshot that the replica gets, and installs a whole one when it is built. Building
    /// takes `pace`, and as long again for each megabyte. Returns whether anything moved.
    #[doc(hidden)]
    pub fn receive<S: Service + Send + 'static>(
        &mut self,
        (now, own): (Duration, Duration),
        replica: &mut Beside,
        (seed, pace): (u64, Duration),
        service: &dyn Fn() -> S,
    ) -> bool {
        let got = self.get(now, replica, pace);
        let built = self.build((now, own), replica, seed, service);
        replica.drop_unwanted();
        got || built
    }

    fn get(&mut self, now: Duration, replica: &mut Beside, pace: Duration) -> bool {
        let Some(part) = replica.take_snapshot_part() else { return false };
        if self.coming.as_ref().is_none_or(|(stream, _)| *stream != part.stream) {
            self.coming = Some((part.stream, Vec::new()));
        }
        if let Some((stream, bytes)) = &mut self.coming {
            bytes.extend(part.bytes);
            if part.last {
                let megabytes = u32::try_from(bytes.len() >> 20).unwrap_or(u32::MAX);
                let due = now + pace + pace * megabytes;
                self.building = Some((due, *stream, core::mem::take(bytes)));
                self.coming = None;
            }
        }
        true
    }

    fn build<S: Service + Send + 'static>(
        &mut self,
        (now, own): (Duration, Duration),
        replica: &mut Beside,
        seed: u64,
        service: &dyn Fn() -> S,
    ) -> bool {
        if self.building.as_ref().is_none_or(|(due, ..)| *due > now) {
            return false;
        }
        let Some((_, stream, bytes)) = self.building.take() else { return false };
        let limits = replica.snapshot_limits();
        let restore =
            || snapshot::build(service(), &mut SnapshotBytes::new(bytes.clone()), &limits, seed);
        if self.process.as_ref().is_some_and(|it| it.restore(restore).is_err()) {
            replica.snapshot_failed(own, stream);
        } else {
            replica.install(own, stream, || build(service(), &bytes, &limits, seed));
        }
        true
    }
}

/// # Panics
///
/// If the service cannot restore the snapshot.
pub(crate) fn build(
    service: impl Service + Send + 'static,
    bytes: &[u8],
    limits: &Limits,
    seed: u64,
) -> Built {
    snapshot::build(service, &mut SnapshotBytes::new(bytes.to_vec()), limits, seed)
        .unwrap_or_else(|error| panic!("the service cannot restore its own snapshot: {error}. Check that `restore` reads exactly the bytes of `snapshot`"))
}

/// A reader that may fail gives no bytes if it panics.
fn unless_failed<T: Default>(may_fail: bool, read: impl FnOnce() -> T) -> T {
    if may_fail { caught(read).unwrap_or_default() } else { read() }
}

/// All bytes of a snapshot.
pub(crate) fn whole(taken: &mut dyn Snapshot) -> Vec<u8> {
    let (mut bytes, mut block) = (Vec::new(), vec![0; BLOCK_LEN]);
    loop {
        let len = taken.read(&mut block);
        bytes.extend_from_slice(&block[..len]);
        if len == 0 {
            return bytes;
        }
    }
}
