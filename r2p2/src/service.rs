//! What an application implements, to run alone or replicated without a change.
//!
//! Everything that [`Service::execute`] does must follow from the state, the request and the [`Context`] alone: no clock
//! but the log time, no randomness, no iteration in an order that differs between machines.
//!
//! # Log time
//!
//! [`Context::log_time_us`] is the time that has passed for the log: the leader stamps each entry by its own monotonic clock. It is for leases and
//! expiry, and it is this:
//!
//! - Equal on every node at the same entry, and never going back: not at a change of leader, not after a restore, which goes on from the
//!   snapshot's.
//! - Counted from the cluster's birth, not from 1970, and no calendar time: a client that means a date writes it into its request.
//! - As exact as the leader's clock while one leader leads. At a change of leader it may fall behind: of the time between the last entry and the
//!   election it counts two `limits.plain_window`s at most (2 s by default), so that not everything expires at once. While all nodes are
//!   down it stands still. So a lease lasts at least as long as it says, and sometimes longer: never take it for over by another clock.
//! - Seen only when a request comes: there are no timers. A service is asked for nothing but what the trait [`Service`] has; what is to happen at
//!   a time happens in the first request after it, or a client sends one then.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::hash::Hasher;

use siphasher::sip::SipHasher13;
use thiserror::Error;

/// Where in the log a request stands; the only clock that a service may read.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Context {
    /// Log index of the request; for a query outside the log, of the last one applied.
    pub index: u64,
    /// Log time in microseconds since the cluster's birth: never goes back, equal on every node; see the [module](self#log-time).
    pub log_time_us: u64,
}

/// How a request ended. Both are results, kept and replicated alike.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Outcome {
    /// It did what was asked.
    #[default]
    Done,
    /// The service refused or failed in its own terms; the reply says how. Clients are told, but for plain ones.
    Failed,
}

/// `query` does not accept this request: it would change state.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the request would change state")]
pub struct ChangesState;

/// Bytes that are no snapshot of this service.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("snapshot unreadable at byte {offset}")]
pub struct RestoreError {
    /// Where reading stopped.
    pub offset: u64,
}

/// A committed request that a service is about to be asked for; see [`Service::begin_batch`].
#[derive(Clone, Copy, Debug)]
pub struct Upcoming<'a> {
    /// Its own place and log time.
    pub context: Context,
    /// Its bytes.
    pub request: &'a [u8],
    /// It comes to [`Service::query`], not to [`Service::execute`].
    pub is_read: bool,
}

/// A deterministic application behind request/response.
pub trait Service {
    /// Executes a request that may change state, and writes its reply.
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome;

    /// Answers a read. A service without reads of their own leaves it out: then clients send every request as a write.
    ///
    /// # Errors
    ///
    /// [`ChangesState`] when the request is not a read, whatever its tag says.
    fn query(
        &self,
        _context: &Context,
        _request: &[u8],
        _reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        Err(ChangesState)
    }

    /// The state as it is now, detached: it can be read on another thread while the service goes on. Equal states give equal bytes, in an
    /// order that does not differ between machines: by them nodes are compared.
    fn snapshot(&self) -> Box<dyn Snapshot>;

    /// Replaces the state by a snapshot's.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] when the bytes are not such a snapshot; the state is then not to be used.
    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError>;

    /// Whether the state still stands after a panic in `execute`. It does where a request changes the state in one step, when nothing can
    /// panic any more. Then the request is answered "failed", on every node alike, and the service goes on; else all of them stop, and an
    /// operator has to save the state and begin anew.
    fn survives_panic(&self) -> bool {
        false
    }

    /// After a panic in `execute`, before anything else is asked: takes back what that request has half done, where the service can; whether
    /// the state stands now. Must come to the same on every node.
    fn undo_panicked(&mut self) -> bool {
        self.survives_panic()
    }

    /// Whether [`Self::begin_batch`] is to be called. A constant: a service that says no pays nothing for batches.
    #[inline(always)]
    fn takes_batches(&self) -> bool {
        false
    }

    /// For a service behind a socket, which wants one round trip for many requests: it may begin all of these now. [`Self::execute`] and
    /// [`Self::query`] are then called for exactly these, in this order, to complete them, and nothing else is asked in between.
    ///
    /// Nodes cut batches differently, and requests also come outside of any: no result may depend on that. A panic in here ends the node.
    fn begin_batch(&mut self, _batch: &mut dyn Iterator<Item = Upcoming<'_>>) {}
}

/// A detached reader of a service's state.
pub trait Snapshot: Send {
    /// Fills `buffer` from the front; returns how many bytes, 0 only at the end.
    fn read(&mut self, buffer: &mut [u8]) -> usize;

    /// Said before the first read when the bytes are only compared with other nodes', and never restored. A service whose equal states
    /// do not give equal snapshots gives a digest of its state then.
    fn only_compared(&mut self) {}
}

/// A state that is written piece by piece; read by way of [`Pieces`].
pub trait NextPiece: Send {
    /// Writes the next piece into `piece`, which is empty; false when there is none.
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool;
}

/// The [`Snapshot`] of a large state, which is never in memory a second time.
#[derive(Clone, Debug)]
pub struct Pieces<S> {
    source: S,
    piece: Vec<u8>,
    /// Of the piece, so many bytes are read.
    at: usize,
}

impl<S: NextPiece> Pieces<S> {
    /// Reads `source` from its first piece on.
    #[must_use]
    pub fn new(source: S) -> Self {
        Self { source, piece: Vec::new(), at: 0 }
    }

    /// What is read.
    pub fn source(&self) -> &S {
        &self.source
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
    /// Reads from where `snapshot` stands.
    pub fn new(snapshot: &'a mut dyn Snapshot) -> Self {
        Self { snapshot, offset: 0 }
    }

    /// Fills `buffer` whole.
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

    /// Goes on only if what was read makes sense.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] at this place when `sound` is false.
    pub fn check(&self, sound: bool) -> Result<(), RestoreError> {
        if sound { Ok(()) } else { Err(RestoreError { offset: self.offset }) }
    }

    /// Nothing follows.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] when something does.
    pub fn end(&mut self) -> Result<(), RestoreError> {
        let len = self.snapshot.read(&mut [0]);
        self.check(len == 0)
    }
}

/// A hash of the service's state: SipHash-1-3 with key zero over the bytes of its snapshot. Equal on nodes whose state
/// is equal; it guards against accidents, not against somebody who chooses the state.
#[must_use]
pub fn state_hash(service: &dyn Service) -> u64 {
    snapshot_hash(&mut *service.snapshot())
}

/// [`state_hash`] of the state that a snapshot holds: for a thread that is not the service's.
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

/// Where a service writes its reply: bounded, in a buffer that is used again.
#[derive(Debug)]
pub struct Reply<'a> {
    bytes: &'a mut Vec<u8>,
    limit: usize,
    overflowed: bool,
    /// Bytes that were to be written and are not kept.
    lost: usize,
}

impl<'a> Reply<'a> {
    /// An empty reply of at most `limit` bytes, written into `bytes`.
    pub fn new(bytes: &'a mut Vec<u8>, limit: usize) -> Self {
        bytes.clear();
        Self { bytes, limit, overflowed: false, lost: 0 }
    }

    /// Appends `bytes`. Above the limit nothing more is kept and the reply counts as [`Self::overflowed`].
    #[inline]
    pub fn write(&mut self, bytes: &[u8]) {
        if self.overflowed || bytes.len() > self.room() {
            self.overflowed = true;
            self.lost = self.lost.saturating_add(bytes.len());
        } else {
            self.bytes.extend_from_slice(bytes);
        }
    }

    /// Appends `count` times `byte`, with the limit of [`Self::write`].
    pub fn fill(&mut self, byte: u8, count: usize) {
        if self.overflowed || count > self.room() {
            self.overflowed = true;
            self.lost = self.lost.saturating_add(count);
        } else {
            self.bytes.resize(self.bytes.len() + count, byte);
        }
    }

    /// Starts over.
    pub fn clear(&mut self) {
        self.bytes.clear();
        (self.overflowed, self.lost) = (false, 0);
    }

    /// Bytes that still fit.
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

    /// Bytes that the service has written, though they did not fit.
    #[must_use]
    pub fn wanted(&self) -> usize {
        self.bytes.len().saturating_add(self.lost)
    }

    /// Whether more was written than fits: the client is told that the reply is too long.
    #[must_use]
    pub fn overflowed(&self) -> bool {
        self.overflowed
    }
}
