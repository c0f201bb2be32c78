//! [`Store`]: the key-value store with revisions, transactions, leases, locks and watches.
//!
//! All state is in copy-on-write trees, so a snapshot takes constant time. A lease's deadline is the timer with its ID.
//!
//! Invariants:
//! - S1. `attached` has exactly one entry for each key with a lease, and that lease is in `leases`.
//! - S2. `queues` and `waiters` have the same entries under different keys, and their leases are in `leases`.
//! - S3. A write meets no overdue lease, because its timer has fired. A read may, and treats it as ended: it hides
//!   the lease's keys, and skips it in the queues.
//! - S4. In version 0 every revision is [`FIRST_REVISION`], and there are no leases or events.

use std::ops::RangeInclusive;

use hovercraft_machine::{Env, Machine, Runtime, StreamOptions};
use r2p2::service::events::Event;
use r2p2::service::{
    ChangesState, Context, Metric, Outcome, Reply, RestoreError, Service as _, Snapshot,
};

use crate::bytes::Bytes;
use crate::command::{Command, FIRST_OPERATION, operations};
use crate::command_response::{CommandFailure, tag};
use crate::event::{self, LEASE_STREAM, WATCH_STREAM};
use crate::operations::{ReadKeys as _, WriteKeys as _};
use crate::store::Capacity;
use crate::tree::Map;

mod keys;
mod leases;
mod snapshot;
#[cfg(test)]
mod tests;
mod transaction;

/// The revision of an empty store, and of the keys that were last written in version 0.
const FIRST_REVISION: u64 = 1;

/// The size of the history that a watch can start from, in bytes.
const WATCH_BYTES: u64 = 16 << 20;

/// The size of the lease stream in bytes. A waiter that falls further behind repeats its lock request.
const LEASE_BYTES: u64 = 1 << 20;

/// The store as a [`Machine`]. Run it in a [`Runtime`].
///
/// Version 0 has the replies and snapshots of [`Kv`](crate::Kv). Version 1 gives the same replies to every
/// [`Request`](crate::Request), and adds [`Command`]s and event streams. Version 2 fails a transaction that writes if
/// one of its prefix reads does not fit in the reply. It adds [`Command::LockHolder`] and [`Command::Compact`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Store {
    keys: Map<Record>,
    /// Bytes of all keys and values.
    bytes: u64,
    capacity: Capacity,
    /// The log index of the last change to a key.
    revision: u64,
    /// Lease ID to TTL in milliseconds.
    leases: Map<u64>,
    /// Lease ID and key.
    attached: Map<()>,
    /// Length of the lock's name, name and token, to lease ID. The first entry of a name holds the lock.
    queues: Map<u64>,
    /// Lease ID and the lock's name, to token.
    waiters: Map<u64>,
}

/// A key's value and metadata.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Record {
    value: Bytes,
    created: u64,
    modified: u64,
    lease: u64,
}

/// The store during a read.
#[derive(Clone, Copy)]
struct View<'a> {
    store: &'a Store,
    env: &'a Env,
}

/// The store during a write.
struct Writer<'a> {
    store: &'a mut Store,
    env: &'a mut Env,
    /// The revision of this write.
    revision: u64,
    /// False in version 0, and in the dry run of a transaction.
    emits: bool,
}

impl Store {
    /// An empty store.
    #[must_use]
    pub fn new(capacity: Capacity) -> Self {
        let (keys, leases, attached, queues, waiters) = Default::default();
        Self {
            keys,
            bytes: 0,
            capacity,
            revision: FIRST_REVISION,
            leases,
            attached,
            queues,
            waiters,
        }
    }

    /// Wraps the store in a runtime that is already at version 1, for use without a cluster, as in a test or a replay.
    #[must_use]
    pub fn at_version_1(self) -> Runtime<Self> {
        let mut runtime = Runtime::new(self);
        runtime.handle_event(&Context::default(), Event::Configure { version: 1, settings: None });
        runtime
    }

    /// Number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The value of `key`.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.keys.get(key).map(|record| &*record.value)
    }

    fn writer<'a>(&'a mut self, env: &'a mut Env) -> Writer<'a> {
        let emits = env.version() > 0;
        let revision = if emits { env.index().max(FIRST_REVISION) } else { FIRST_REVISION };
        Writer { store: self, env, revision, emits }
    }
}

impl Default for Store {
    fn default() -> Self {
        Self::new(Capacity::default())
    }
}

impl View<'_> {
    fn command(self, command: Command<'_>, reply: &mut Reply<'_>) -> Result<(), CommandFailure> {
        match command {
            Command::Txn(txn) => self.transaction(&txn, reply),
            Command::LeaseTtl { lease, keys_from } => self.lease_status(lease, keys_from, reply),
            Command::LeaseList { after } => self.list_leases(after, reply),
            Command::LockHolder { name } => self.lock_holder(name, reply),
            _ => Err(CommandFailure::Malformed),
        }
    }
}

impl Writer<'_> {
    fn view(&self) -> View<'_> {
        View { store: self.store, env: self.env }
    }

    fn command(
        &mut self,
        command: Command<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), CommandFailure> {
        match command {
            Command::Txn(txn) => self.transaction(&txn, reply),
            Command::LeaseGrant { ttl_ms } => self.grant(ttl_ms, reply),
            Command::LeaseKeepAlive { lease } => self.keep_alive(lease, reply),
            Command::LeaseRevoke { lease } => self.revoke(lease, reply),
            Command::Lock { name, lease } => self.lock(name, lease, reply),
            Command::Unlock { name, lease } => self.unlock(name, lease, reply),
            Command::Compact { revision } => self.compact(revision, reply),
            Command::LeaseTtl { .. } | Command::LeaseList { .. } | Command::LockHolder { .. } => {
                self.view().command(command, reply)
            }
        }
    }

    fn compact(&mut self, revision: u64, reply: &mut Reply<'_>) -> Result<(), CommandFailure> {
        if revision > self.revision {
            return Err(CommandFailure::FutureRevision);
        }
        room_after(reply, leases::DONE_LEN)?;
        self.env.drop_events_before(WATCH_STREAM, revision);
        self.view().write_done(reply);
        Ok(())
    }
}

impl Machine for Store {
    type Settings = ();

    const VERSIONS: RangeInclusive<u16> = 0..=2;
    const TRACKS_CLIENTS_FROM: Option<u16> = None;
    const HISTORY_STREAMS: &'static [u64] = &[WATCH_STREAM];

    fn execute(&mut self, env: &mut Env, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        if !is_command(env, request) {
            return self.writer(env).execute_request(request, reply);
        }
        let result = Command::parse(request).and_then(|it| self.writer(env).command(it, reply));
        conclude(result, reply)
    }

    fn query(
        &self,
        env: &Env,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        let view = View { store: self, env };
        if !is_command(env, request) {
            return view.query_request(request, reply);
        }
        let result = match Command::parse(request) {
            Ok(command) if command.is_read() => view.command(command, reply),
            Ok(_) => return Err(ChangesState),
            Err(failure) => Err(failure),
        };
        Ok(conclude(result, reply))
    }

    fn on_timer(&mut self, env: &mut Env, id: u64) {
        self.writer(env).end_lease(id, event::EXPIRED);
    }

    fn on_configure(&mut self, env: &mut Env, _previous_version: u16) {
        for (stream, bytes) in [(WATCH_STREAM, WATCH_BYTES), (LEASE_STREAM, LEASE_BYTES)] {
            // Both fit in the default limit, so this fails only if the stream is already open.
            let _ = env.open_stream(stream, StreamOptions::newest(bytes));
        }
    }

    fn snapshot(&self, version: u16) -> Box<dyn Snapshot> {
        snapshot::take(self, version)
    }

    fn restore(&mut self, version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        *self = snapshot::restore(snapshot, self.capacity, version)?;
        Ok(())
    }

    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        report(Metric::gauge("keys", "Keys in the store", self.keys.len() as f64));
        report(Metric::gauge("bytes", "Size of all keys and values", self.bytes as f64));
        report(Metric::gauge("capacity_keys", "Limit on the keys", self.capacity.keys as f64));
        report(Metric::gauge("capacity_bytes", "Limit on their size", self.capacity.bytes as f64));
        report(Metric::gauge("leases", "Leases", self.leases.len() as f64));
        report(Metric::gauge(
            "lock_waiters",
            "Holders and waiters of all locks",
            self.waiters.len() as f64,
        ));
    }
}

/// An earlier version must answer a later one's command as its release did, which is as an unknown request.
fn is_command(env: &Env, request: &[u8]) -> bool {
    let is_known = |operation| operations(env.version()).contains(operation);
    request.first().is_some_and(|operation| *operation >= FIRST_OPERATION && is_known(operation))
}

fn conclude(result: Result<(), CommandFailure>, reply: &mut Reply<'_>) -> Outcome {
    let Err(failure) = result else { return Outcome::Done };
    reply.clear();
    reply.write(&[tag::FAILED, failure as u8]);
    Outcome::Failed
}

/// The room that remains in the reply after `len` more bytes.
fn room_after(reply: &Reply<'_>, len: usize) -> Result<usize, CommandFailure> {
    reply.room().checked_sub(len).ok_or(CommandFailure::ReplyTooLong)
}

fn write_numbers<const N: usize>(reply: &mut Reply<'_>, numbers: [u64; N]) {
    reply.write(numbers.map(u64::to_be_bytes).as_flattened());
}

/// The size of a page's `more` flag and count.
const PAGE_HEADER_LEN: usize = 5;

/// Writes a page: whether more items follow, a count, and as many items as `limit` allows and as fit in `room` bytes.
/// Returns whether it has left out an item for lack of room.
fn write_page<I: Iterator>(
    reply: &mut Reply<'_>,
    (limit, mut room): (u32, usize),
    items: impl Fn() -> I,
    len: impl Fn(&I::Item) -> usize,
    write: impl Fn(&mut Reply<'_>, I::Item),
) -> Result<bool, CommandFailure> {
    let (mut count, mut more) = (0, false);
    for item in items() {
        more = count == limit || len(&item) > room;
        if more {
            break;
        }
        (room, count) = (room - len(&item), count + 1);
    }
    if more && count == 0 && limit > 0 {
        // An empty page with `more` set would make the client retry forever.
        return Err(CommandFailure::ReplyTooLong);
    }
    reply.write(&[more.into()]);
    reply.write(&count.to_be_bytes());
    (0..count).zip(items()).for_each(|(_, item)| write(reply, item));
    Ok(more && count < limit)
}
