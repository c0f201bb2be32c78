//! The interface that an application implements. The same implementation runs unreplicated or replicated.
//!
//! [`Service::execute`] must be deterministic: its result may depend only on the state, the request and the
//! [`Context`]. It must not read any clock except the log time, use randomness, or iterate in an order that differs
//! between machines.
//!
//! # Log time
//!
//! [`Context::log_time_us`] is a replicated clock for leases and expiry. The leader stamps each log entry using its own
//! monotonic clock. Log time has these properties:
//!
//! - It is equal on every node at the same entry.
//! - It never decreases, even across a leader change. After a restore, it continues from the snapshot's log time.
//! - It counts from the cluster's bootstrap, not from 1970. A client that needs a calendar date must put the date into
//!   its request.
//! - It is as accurate as the leader's clock while the leader stays the same.
//! - It may fall behind at a leader change. The time between the last entry and the election counts for at most twice
//!   `limits.plain_window` (2 s in total by default), so that leases do not all expire at once.
//! - It stops while all nodes are down. A lease therefore lasts at least its nominal duration, and sometimes longer.
//!   Never use another clock to decide that a lease has expired.
//! - A [`Service`] sees it only when a request arrives. For timers, implement `Machine` of the crate
//!   `hovercraft-machine` instead.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::hash::Hasher;

use siphasher::sip::SipHasher13;
use thiserror::Error;

pub mod calls;
pub mod change;
pub mod events;

use events::{Event, MachineInfo};

/// A request's position in the log, and the only clock that a service may read.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Context {
    /// Log index of the request. For a query outside the log, this is the index of the last applied entry.
    pub index: u64,
    /// Log time in microseconds since the cluster's bootstrap. It never decreases and is equal on every node. See the
    /// [module](self#log-time).
    pub log_time_us: u64,
}

/// The result of executing a request. Both outcomes are stored and replicated in the same way.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Outcome {
    /// The request succeeded.
    #[default]
    Done,
    /// The service rejected the request or failed at the application level. The reply has the details. Standard R2P2
    /// clients receive the reply but not this flag.
    Failed,
}

/// `query` rejects this request because it would change the state.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the request would change state")]
pub struct ChangesState;

/// The bytes are not a valid snapshot of this service.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("snapshot unreadable at byte {offset}")]
pub struct RestoreError {
    /// Byte offset at which reading stopped.
    pub offset: u64,
}

/// A committed request that the service is about to execute. See [`Service::begin_batch`].
#[derive(Clone, Copy, Debug)]
pub struct Upcoming<'a> {
    /// The request's log index and log time.
    pub context: Context,
    /// The request body.
    pub request: &'a [u8],
    /// Whether the request goes to [`Service::query`] instead of [`Service::execute`].
    pub is_read: bool,
}

/// A deterministic state machine with a request/reply interface.
pub trait Service {
    /// Executes a request that may change state, and writes its reply.
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome;

    /// Executes a read-only request and writes its reply. If a service does not implement this method, clients must
    /// send every request as a write.
    ///
    /// # Errors
    ///
    /// [`ChangesState`] if the request is not read-only, even though the client marked it as a read.
    fn query(
        &self,
        _context: &Context,
        _request: &[u8],
        _reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        Err(ChangesState)
    }

    /// Captures the current state. The snapshot can be read on another thread while the service keeps running.
    ///
    /// Equal states must produce the same bytes in the same order on every machine, because nodes are compared by these
    /// bytes.
    fn snapshot(&self) -> Box<dyn Snapshot>;

    /// Replaces the state with the contents of a snapshot.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] if the bytes are not a snapshot of this service. The state must not be used afterwards.
    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError>;

    /// Whether the state is still consistent after a panic in `execute`.
    ///
    /// Return `true` if each request changes the state in one step, after the last point at which it can panic. Every
    /// node then treats the request as failed, and the service keeps running. Otherwise the service stops on all nodes,
    /// and an operator has to save the state and start a new cluster.
    fn survives_panic(&self) -> bool {
        false
    }

    /// Rolls back the partial effects of a request that panicked in `execute`, if the service can. It is called before
    /// any other method after the panic.
    ///
    /// Returns whether the state is now consistent. The result must be the same on every node.
    fn undo_panicked(&mut self) -> bool {
        self.survives_panic()
    }

    /// Whether the node should call [`Self::begin_batch`]. The value must be constant. Batching costs nothing for a
    /// service that returns `false`.
    #[inline(always)]
    fn takes_batches(&self) -> bool {
        false
    }

    /// Announces the next requests, which the service may start now. A service behind a socket can use this to send
    /// many requests in one round trip.
    ///
    /// The node then calls [`Self::execute`] and [`Self::query`] for exactly these requests, in this order, to complete
    /// them. It calls no other method in between.
    ///
    /// Batch boundaries differ between nodes, and some requests arrive outside any batch. No result may depend on
    /// either. A panic in this method terminates the node.
    fn begin_batch(&mut self, _batch: &mut dyn Iterator<Item = Upcoming<'_>>) {}

    /// Reports the service's own metrics, which the node adds to `/metrics`. It must report the same names every time,
    /// also for the empty state. It runs on the service's thread, so it must be quick.
    fn export_metrics(&self, _report: &mut dyn FnMut(Metric)) {}

    /// A running hash of everything that the service has output, for a service that may diverge.
    ///
    /// With `Some`, the leader compares the members' hashes every second, and a member that differs from the majority
    /// restores itself from the majority's snapshot. A service must return either always `Some` or always `None`.
    ///
    /// The node calls this after every entry, so it must be quick. The hash is part of the state: a snapshot restores
    /// it, and a read does not change it. A wrapper of another service must pass the call on.
    #[inline(always)]
    fn output_hash(&self) -> Option<u64> {
        None
    }

    /// The versions and timers of a state machine, or `None` for an ordinary service. Only the `Runtime` of the crate
    /// `hovercraft-machine` implements this. A wrapper of another service must pass the call on.
    #[inline(always)]
    fn machine_info(&self) -> Option<&dyn MachineInfo> {
        None
    }

    /// Handles an input that is not a request. It is implemented and passed on like [`Self::machine_info`].
    ///
    /// # Panics
    ///
    /// By default, at [`Event::Configure`]. The cluster then runs a state machine, and this program would diverge.
    fn handle_event(&mut self, context: &Context, event: Event<'_>) {
        assert!(
            !matches!(event, Event::Configure { .. }),
            "log entry {} sets the service's version or settings, but this program's service has neither. Start the \
             program that the other members run",
            context.index
        );
    }
}

/// A value that a service exports. See [`Service::export_metrics`].
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Metric {
    /// Lowercase letters, digits and underscores. The node puts `hovercraft_service_` before it, and `_total` after the
    /// name of a counter.
    pub name: &'static str,
    /// A description in one line.
    pub help: &'static str,
    /// Whether the value only rises.
    pub is_counter: bool,
    /// The current value.
    pub value: f64,
}

impl Metric {
    /// A value that rises and falls.
    #[must_use]
    pub fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self { name, help, is_counter: false, value }
    }

    /// A total that only rises.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "Prometheus stores all values as floats")]
    pub fn counter(name: &'static str, help: &'static str, value: u64) -> Self {
        Self { name, help, is_counter: true, value: value as f64 }
    }
}

/// A reader of a service's state that is independent of the running service.
pub trait Snapshot: Send {
    /// Reads into the start of `buffer` and returns the number of bytes read. Returns 0 only at the end.
    fn read(&mut self, buffer: &mut [u8]) -> usize;

    /// Called before the first read if the bytes will only be compared with those of other nodes, and never restored. A
    /// service whose equal states can have different snapshots must then produce a digest of its state instead.
    fn only_compared(&mut self) {}

    /// Called before the first read if the bytes become a backup. No replica continues from a backup, and none is
    /// compared with it, so it can omit data that users have deleted.
    fn make_backup(&mut self) {}
}

/// A state that is serialized in chunks. [`Pieces`] turns it into a snapshot.
pub trait NextPiece: Send {
    /// Writes the next chunk into the empty `piece`. Returns `false` if no chunk is left.
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool;
}

/// A streaming [`Snapshot`] for a large state. It never holds a second copy of the state in memory.
#[derive(Clone, Debug)]
pub struct Pieces<S> {
    source: S,
    piece: Vec<u8>,
    /// Number of bytes already read from the current chunk.
    at: usize,
}

impl<S: NextPiece> Pieces<S> {
    /// Creates a snapshot that reads `source` from its first chunk.
    #[must_use]
    pub fn new(source: S) -> Self {
        Self { source, piece: Vec::new(), at: 0 }
    }

    /// The source of the chunks.
    pub fn source(&self) -> &S {
        &self.source
    }

    /// The same, for a change.
    pub fn source_mut(&mut self) -> &mut S {
        &mut self.source
    }
}

impl<S: NextPiece> Snapshot for Pieces<S> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let mut filled = 0;
        while filled < buffer.len() {
            if self.at == self.piece.len() {
                self.piece.clear();
                self.at = 0;
                if !self.source.next_piece(&mut self.piece) {
                    break;
                }
            }
            let rest = &self.piece[self.at..];
            let len = rest.len().min(buffer.len() - filled);
            buffer[filled..filled + len].copy_from_slice(&rest[..len]);
            self.at += len;
            filled += len;
        }
        filled
    }
}

/// A snapshot in memory.
#[derive(Clone, Debug, Default)]
pub struct SnapshotBytes {
    bytes: Vec<u8>,
    at: usize,
}

impl SnapshotBytes {
    /// Reads `bytes` from the start.
    #[must_use]
    pub fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, at: 0 }
    }
}

impl Snapshot for SnapshotBytes {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let rest = &self.bytes[self.at..];
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        self.at += len;
        len
    }
}

/// Reads a snapshot field by field, for [`Service::restore`].
pub struct SnapshotReader<'a> {
    snapshot: &'a mut dyn Snapshot,
    offset: u64,
}

impl<'a> SnapshotReader<'a> {
    /// Starts reading at the current position of `snapshot`.
    pub fn new(snapshot: &'a mut dyn Snapshot) -> Self {
        Self { snapshot, offset: 0 }
    }

    /// Fills all of `buffer`.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] when the snapshot ends first.
    #[inline]
    pub fn fill(&mut self, buffer: &mut [u8]) -> Result<(), RestoreError> {
        let mut filled = 0;
        while filled < buffer.len() {
            let len = self.snapshot.read(&mut buffer[filled..]);
            self.check(len > 0)?;
            filled += len;
            self.offset += len as u64;
        }
        Ok(())
    }

    /// The next `N` bytes.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] when the snapshot ends first.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], RestoreError> {
        let mut array = [0; N];
        self.fill(&mut array)?;
        Ok(array)
    }

    /// Validates a value that was just read.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] with the current offset if `sound` is false.
    pub fn check(&self, sound: bool) -> Result<(), RestoreError> {
        if sound { Ok(()) } else { Err(RestoreError { offset: self.offset }) }
    }

    /// Checks that the snapshot has been read to its end.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] if bytes remain.
    pub fn end(&mut self) -> Result<(), RestoreError> {
        let len = self.snapshot.read(&mut [0]);
        self.check(len == 0)
    }
}

/// A hash of the service's state: SipHash-1-3 with a zero key over the bytes of its snapshot.
///
/// Nodes with equal states have equal hashes. The hash detects accidental divergence, but does not protect against an
/// attacker who controls the state.
#[must_use]
pub fn state_hash(service: &dyn Service) -> u64 {
    snapshot_hash(&mut *service.snapshot())
}

/// The [`state_hash`] of the state in a snapshot. It can be computed outside the service's thread.
#[must_use]
pub fn snapshot_hash(snapshot: &mut dyn Snapshot) -> u64 {
    snapshot.only_compared();
    let mut hasher = SipHasher13::new();
    let mut buffer = [0; 4_096];
    loop {
        let len = snapshot.read(&mut buffer);
        if len == 0 {
            return hasher.finish();
        }
        hasher.write(&buffer[..len]);
    }
}

/// The bounded, reusable buffer into which a service writes its reply.
#[derive(Debug)]
pub struct Reply<'a> {
    bytes: &'a mut Vec<u8>,
    limit: usize,
    overflowed: bool,
    /// Number of bytes discarded because they exceeded the limit.
    lost: usize,
}

impl<'a> Reply<'a> {
    /// An empty reply of at most `limit` bytes, written into `bytes`.
    pub fn new(bytes: &'a mut Vec<u8>, limit: usize) -> Self {
        bytes.clear();
        Self { bytes, limit, overflowed: false, lost: 0 }
    }

    /// Appends `bytes`. Once the limit is exceeded, further bytes are discarded and [`Self::overflowed`] is true.
    #[inline]
    pub fn write(&mut self, bytes: &[u8]) {
        if self.overflowed || bytes.len() > self.room() {
            self.overflowed = true;
            self.lost = self.lost.saturating_add(bytes.len());
        } else {
            self.bytes.extend_from_slice(bytes);
        }
    }

    /// Appends `count` copies of `byte`, with the same limit as [`Self::write`].
    pub fn fill(&mut self, byte: u8, count: usize) {
        if self.overflowed || count > self.room() {
            self.overflowed = true;
            self.lost = self.lost.saturating_add(count);
        } else {
            self.bytes.resize(self.bytes.len() + count, byte);
        }
    }

    /// Discards everything written so far.
    pub fn clear(&mut self) {
        self.bytes.clear();
        (self.overflowed, self.lost) = (false, 0);
    }

    /// Remaining capacity in bytes.
    #[must_use]
    pub fn room(&self) -> usize {
        self.limit.saturating_sub(self.bytes.len())
    }

    /// Bytes written so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether nothing was written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Number of bytes that the service tried to write, including those that did not fit.
    #[must_use]
    pub fn wanted(&self) -> usize {
        self.bytes.len().saturating_add(self.lost)
    }

    /// Whether the reply exceeded the limit. If so, the client gets a "reply too long" error.
    #[must_use]
    pub fn overflowed(&self) -> bool {
        self.overflowed
    }
}
