//! Reads outgoing snapshots and builds incoming ones on background threads, off the request path.
//!
//! ```text
//!   application half ── Taken ──► reader ── blocks ──► network half ══► chunks
//!                       └── an operator's ──► admin connection
//!   chunks ══► network half ── parts ──► builder ── Built ──► network half
//! ```
//!
//! Invariants:
//! - C1. Every channel is bounded, and neither half ever blocks on one. Only snapshot threads do slow work.
//! - C2. A reader or builder exits and frees its memory when its snapshot is no longer needed.
//! - C3. A replaced or unneeded state is dropped immediately on its own thread, because freeing gigabytes is slow.
//! - C4. On a shared core, requests get most of the time but never all. A node must catch up under any load.

use core::any::Any;
use core::fmt;
use core::time::Duration;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;

use crossbeam_channel::{self as channel, Receiver, Sender, TrySendError};
use dataplane::udp::Waker;
use hovercraft::application::Application;
use hovercraft::disk::CHECKPOINT;
use hovercraft::limits::Limits;
use hovercraft::replica::Replica;
use hovercraft::snapshot::{self, BLOCK_LEN, Built, OPERATORS, SnapshotError, Taken};
use r2p2::Instant;
use r2p2::service::{Service, Snapshot};
use raft_core::ids::LogIndex;
use tracing::{info, warn};

use super::sync::{AtomicU64, Ordering};
use crate::os::ffi;
use crate::service::Make;
use crate::service::snapshot_faults::{self, INPUT_HAS_ENDED, SnapshotFaults};

/// Capacity of the channels for blocks and parts.
const WAITING: usize = 16;
/// Capacity of the job channel. The worker only starts threads, so the channel never fills.
const JOBS: usize = 16;

/// A receiver asks again as soon as a transfer has failed. This delay limits the rate of such attempts.
const FAILURE_DELAY: Duration = Duration::from_secs(1);

/// A job for the snapshot worker.
enum Job {
    Read(Box<Taken>),
    Build(u64, Limits, Receiver<Vec<u8>>),
    Drop(Box<dyn Any + Send>),
}

/// A block of an outgoing snapshot.
#[derive(Debug)]
struct Block {
    stream: u64,
    bytes: Vec<u8>,
    last: bool,
}

/// The result of building a snapshot from a stream.
type Finished = (u64, Result<Built, SnapshotError>);

/// Runs on a builder's thread before the network half gets the snapshot, whose index it takes.
type BeforeInstall = Arc<dyn Fn(LogIndex) + Send + Sync>;

/// The application half's interface to the snapshot worker.
pub(crate) struct SnapshotDesk {
    jobs: Sender<Job>,
    /// The receiver of the next operator snapshot.
    operator: Option<Sender<Box<Taken>>>,
    /// The receiver of snapshots for the disk.
    disk: Option<Sender<Box<Taken>>>,
}

/// The network half's interface to the snapshot worker.
pub(crate) struct SnapshotPort {
    jobs: Sender<Job>,
    /// The snapshot that is being sent. Readers of other snapshots exit (C2).
    wanted: Arc<AtomicU64>,
    blocks: Receiver<Block>,
    parts: Option<(u64, Sender<Vec<u8>>)>,
    finished: Receiver<Finished>,
    /// The number of builders that have not reported a result.
    building: usize,
    giving: bool,
}

/// The state of the snapshot worker thread.
struct Worker<S> {
    jobs: Receiver<Job>,
    wanted: Arc<AtomicU64>,
    blocks: Sender<Block>,
    finished: Sender<Finished>,
    wake: Option<Waker>,
    make: Make<S>,
    seed: u64,
    faults: Arc<SnapshotFaults>,
    before_install: BeforeInstall,
}

/// Starts the snapshot worker. `make` creates a service with an empty state, and `seed` seeds the tables that are
/// built.
///
/// # Errors
///
/// The thread could not be started.
pub(crate) fn start<S: Service + Send + 'static>(
    make: Make<S>,
    seed: u64,
    wake: Option<Waker>,
    faults: Arc<SnapshotFaults>,
    before_install: BeforeInstall,
) -> io::Result<(SnapshotDesk, SnapshotPort)> {
    let (jobs, queue) = channel::bounded(JOBS);
    let (blocks_in, blocks) = channel::bounded(WAITING);
    let (finished_in, finished) = channel::bounded(WAITING);
    let wanted = Arc::new(AtomicU64::new(0));
    let worker = Worker {
        jobs: queue,
        wanted: Arc::clone(&wanted),
        blocks: blocks_in,
        finished: finished_in,
        wake,
        make,
        seed,
        faults,
        before_install,
    };
    thread::Builder::new().name("hc-snapshots".into()).spawn(move || worker.run())?;
    let snapshot_io = SnapshotPort {
        jobs: jobs.clone(),
        wanted,
        blocks,
        parts: None,
        finished,
        building: 0,
        giving: false,
    };
    Ok((SnapshotDesk { jobs, operator: None, disk: None }, snapshot_io))
}

impl SnapshotDesk {
    /// Sets the receiver of snapshots for the disk.
    pub(crate) fn set_disk(&mut self, disk: Sender<Box<Taken>>) {
        self.disk = Some(disk);
    }

    /// Sets the receiver of the next operator snapshot.
    pub(crate) fn expect(&mut self, operator: Sender<Box<Taken>>) {
        self.operator = Some(operator);
    }

    /// Collects the application half's output after a snapshot command. `for_operator` means that the command was to
    /// take an operator snapshot. The operator's channel is closed if there is none.
    pub(crate) fn fetch<S: Service + Send + 'static>(
        &mut self,
        application: &mut Application<S>,
        for_operator: bool,
    ) {
        match application.take_snapshot().map(Box::new) {
            // An operator that has disconnected is ignored.
            Some(taken) if taken.stream == OPERATORS => {
                let _ = self.operator.take().map(|operator| operator.try_send(taken));
            }
            Some(taken) if taken.stream == CHECKPOINT => {
                let _ = self.disk.as_ref().map(|disk| disk.try_send(taken));
            }
            // If the job channel is full, the snapshot is dropped. The node that needs it asks another member.
            Some(taken) => drop(self.jobs.try_send(Job::Read(taken))),
            None if for_operator => self.operator = None,
            None => {}
        }
        if let Some(replaced) = application.take_replaced() {
            let _ = self.jobs.try_send(Job::Drop(Box::new(replaced)));
        }
    }
}

impl SnapshotPort {
    /// Moves available data as far as capacity allows, and returns whether any moved. Cheap if no snapshot is in
    /// flight.
    #[inline]
    pub(crate) fn carry(&mut self, now: Instant, replica: &mut Replica) -> bool {
        let giving = replica.giving();
        let mut moved = false;
        if giving.is_some() || self.giving {
            moved |= self.give(replica, giving);
        }
        if self.building > 0 || replica.getting().is_some() {
            moved |= self.get(now, replica);
        }
        while let Some(unwanted) = replica.take_unwanted() {
            let _ = self.jobs.try_send(Job::Drop(Box::new(unwanted)));
        }
        moved
    }

    fn give(&mut self, replica: &mut Replica, giving: Option<(u64, bool)>) -> bool {
        let stream = giving.map_or(0, |(stream, _)| stream);
        self.giving = giving.is_some();
        self.wanted.store(stream, Ordering::Relaxed);
        if giving.is_some_and(|(_, has_room)| !has_room) {
            return false;
        }
        let Ok(Block { stream: of, bytes, last }) = self.blocks.try_recv() else { return false };
        // Leftover blocks of a cancelled snapshot are dropped.
        if of == stream {
            replica.snapshot_block(stream, bytes, last);
        }
        true
    }

    fn get(&mut self, now: Instant, replica: &mut Replica) -> bool {
        let getting = replica.getting();
        if self.parts.as_ref().is_some_and(|(stream, _)| Some(*stream) != getting) {
            self.parts = None; // C2
        }
        let mut moved = false;
        if self.parts.as_ref().is_none_or(|(_, parts)| !parts.is_full())
            && let Some(part) = replica.take_snapshot_part()
        {
            moved = true;
            let (stream, parts) = self.parts.get_or_insert_with(|| {
                let (parts, queue) = channel::bounded(WAITING);
                let job = Job::Build(part.stream, replica.snapshot_limits(), queue);
                self.building += usize::from(self.jobs.try_send(job).is_ok());
                (part.stream, parts)
            });
            let (stream, gone) = (*stream, parts.try_send(part.bytes));
            if let Err(TrySendError::Disconnected(_)) = gone {
                replica.snapshot_failed(now, stream);
                self.parts = None;
            } else if part.last {
                self.parts = None;
            }
        }
        if let Ok((stream, built)) = self.finished.try_recv() {
            moved = true;
            self.building = self.building.saturating_sub(1);
            match built {
                Ok(built) => replica.install(now, stream, built),
                Err(_) if replica.getting() == Some(stream) => replica.snapshot_failed(now, stream),
                Err(_) => {} // Its parts ended because it was wanted no more.
            }
        }
        moved
    }
}

impl<S: Service + Send + 'static> Worker<S> {
    /// Runs until both halves are gone.
    fn run(self) {
        // The threads started here inherit the priority (C4).
        ffi::lower_priority();
        while let Ok(job) = self.jobs.recv() {
            let started = match job {
                Job::Read(taken) => self.read(taken),
                Job::Build(stream, limits, parts) => {
                    self.build(stream, limits, parts).inspect_err(|_| {
                        // The network half waits for a result, and may already have received the whole snapshot.
                        let _ = self.finished.send((stream, Err(SnapshotError::NoThread)));
                    })
                }
                Job::Drop(unwanted) => {
                    let thread = thread::Builder::new().name("hc-snap-drop".into());
                    thread.spawn(move || drop(unwanted)).map(drop)
                }
            };
            if let Err(error) = started {
                warn!("cannot start a snapshot thread: {error}");
            }
        }
    }

    fn read(&self, mut taken: Box<Taken>) -> io::Result<()> {
        let (blocks, wanted, wake) =
            (self.blocks.clone(), Arc::clone(&self.wanted), self.wake.clone());
        let stream = taken.stream;
        let body = move || {
            loop {
                let mut bytes = vec![0; BLOCK_LEN];
                // The receiver rejects a truncated stream, and asks another member.
                let len = snapshot_faults::read(&mut *taken, &mut bytes).unwrap_or_else(|_| {
                    thread::sleep(FAILURE_DELAY);
                    0
                });
                bytes.truncate(len);
                let last = len < BLOCK_LEN;
                let sent = blocks.send(Block { stream, bytes, last });
                if let Some(wake) = &wake {
                    wake.wake();
                }
                if last || sent.is_err() || wanted.load(Ordering::Relaxed) != stream {
                    return;
                }
            }
        };
        thread::Builder::new().name("hc-snap-read".into()).spawn(body).map(drop)
    }

    fn build(&self, stream: u64, limits: Limits, parts: Receiver<Vec<u8>>) -> io::Result<()> {
        let (finished, wake) = (self.finished.clone(), self.wake.clone());
        let (make, seed, faults) = (Arc::clone(&self.make), self.seed, Arc::clone(&self.faults));
        let before_install = Arc::clone(&self.before_install);
        let body = move || {
            let mut bytes = Parts { parts, part: Vec::new(), at: 0, read: 0, wake: wake.clone() };
            // A panic in the service must not leave the network half waiting forever.
            let building = AssertUnwindSafe(|| snapshot::build(make(), &mut bytes, &limits, seed));
            let built = catch_unwind(building).unwrap_or(Err(SnapshotError::Panicked));
            match &built {
                Ok(built) => {
                    before_install(built.network.head.point.index);
                    info!(bytes = bytes.read, "loaded a received snapshot");
                    faults.restored(faults.failures());
                }
                Err(error) if INPUT_HAS_ENDED.get() && *error != SnapshotError::Hash => info!(
                    bytes = bytes.read,
                    "could not load a received snapshot, because its transfer has ended early: {error}"
                ),
                Err(error) => {
                    info!(bytes = bytes.read, "could not load a received snapshot: {error}");
                    if matches!(error, SnapshotError::Service(_) | SnapshotError::Panicked) {
                        faults.not_restored(&error.to_string());
                    }
                }
            }
            let _ = finished.send((stream, built));
            if let Some(wake) = &wake {
                wake.wake();
            }
        };
        thread::Builder::new().name("hc-snap-build".into()).spawn(body).map(drop)
    }
}

/// The byte stream of an incoming snapshot.
struct Parts {
    parts: Receiver<Vec<u8>>,
    part: Vec<u8>,
    at: usize,
    read: u64,
    wake: Option<Waker>,
}

impl Snapshot for Parts {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        while self.at == self.part.len() {
            // The sender closes the channel when the snapshot is complete or cancelled.
            let Ok(part) = self.parts.recv() else {
                INPUT_HAS_ENDED.set(true);
                return 0;
            };
            (self.part, self.at) = (part, 0);
            // The network half may be asleep with a full window, waiting for this free slot.
            if let Some(wake) = self.wake.as_ref().filter(|_| self.parts.len() + 2 >= WAITING) {
                wake.wake();
            }
        }
        let rest = &self.part[self.at..];
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        self.at += len;
        self.read += len as u64;
        len
    }
}

impl fmt::Debug for SnapshotDesk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SnapshotDesk")
    }
}

impl fmt::Debug for SnapshotPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotPort").field("giving", &self.giving).finish_non_exhaustive()
    }
}
