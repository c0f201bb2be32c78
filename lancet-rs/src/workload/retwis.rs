//! Retwis, the Twitter clone, as the TAPIR and Electrode papers use it: optimistic transactions on the service `kv`.
//!
//! A transaction reads its keys in one request. If it writes, a second request validates their mod revisions and
//! applies the writes. If a key has changed in between, the transaction aborts. It is not retried.
//!
//! Invariants:
//! - R1. A transaction's keys and values depend only on the thread's stream. Only its revisions come from a reply.
//! - R2. A transaction keeps its tag from its read until it ends.

use core::ops::AddAssign;

use kv::{Command, CommandFailure, CommandResponse, Compare, Op, OpResult, Relation, Txn};
use rand::RngExt as _;
use rand_distr::Zipf;
use serde::{Deserialize, Serialize};

use super::keys;
use crate::random::Stream;

/// The defaults of Electrode's client.
pub(crate) const KEYS: u32 = 100_000;
pub(crate) const VALUE: u32 = 16;
pub(crate) const ZIPF: f64 = 0.75;

const KEY_LEN: usize = 16;

/// The most keys of a transaction, and the most that one writes.
const KEYS_MAX: usize = 10;
const WRITES_MAX: usize = 5;

/// An upper bound on what a condition, an operation or a result needs besides its value, in bytes.
const ITEM_BYTES: u64 = KEY_LEN as u64 + 32;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Retwis {
    /// Whether every transaction adds a user, as in Electrode's published client.
    pub(crate) only_adds_users: bool,
    pub(crate) keys: u32,
    pub(crate) value: u32,
    /// Draws a rank of popularity, from 1 to `keys`.
    pub(crate) popularity: Zipf<f64>,
}

/// How transactions have ended.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Transactions {
    pub(crate) committed: u64,
    pub(crate) aborted: u64,
}

/// What a reply means for its transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Step {
    /// The reads are done, and the commit request follows.
    Read,
    Committed,
    Aborted,
    Failed(CommandFailure),
    /// The reply does not fit the request.
    Bad,
}

/// It reads the first `reads` of its keys, and writes the first `writes`.
#[derive(Clone, Copy, Debug, Default)]
struct Transaction {
    ranks: [u32; KEYS_MAX],
    reads: usize,
    writes: usize,
    /// The count that its value is made from.
    number: u64,
    /// When its reads were answered, in nanoseconds since the start.
    read_at: Option<u64>,
}

/// One thread's generator.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    shape: Retwis,
    thread: u32,
    random: Stream,
    drawn: Transaction,
    /// The transactions in flight, by tag (R2).
    open: Vec<Transaction>,
    value: String,
}

impl Retwis {
    /// The longest request and the longest reply, in bytes.
    pub(crate) fn sizes_max(&self) -> (u64, u64) {
        let (item, writes) = (ITEM_BYTES + u64::from(self.value), WRITES_MAX as u64);
        (writes * (ITEM_BYTES + item), ITEM_BYTES + KEYS_MAX as u64 * item)
    }
}

impl AddAssign for Transactions {
    fn add_assign(&mut self, other: Self) {
        self.committed += other.committed;
        self.aborted += other.aborted;
    }
}

impl Client {
    pub(crate) fn new(shape: Retwis, thread: u32, random: Stream) -> Self {
        let (drawn, open, value) = Default::default();
        Self { shape, thread, random, drawn, open, value }
    }

    /// Draws a transaction, and replaces `body` with its read request.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rank up to keys")]
    pub(crate) fn draw(&mut self, body: &mut Vec<u8>) {
        let Self { shape, random, drawn, .. } = self;
        let kind = if shape.only_adds_users { 0 } else { random.random_range(0..100_u32) };
        let (reads, writes) = match kind {
            0..5 => (1, 3),                              // Add a user.
            5..20 => (2, 2),                             // Follow or unfollow.
            20..50 => (3, WRITES_MAX),                   // Post a tweet.
            _ => (random.random_range(1..=KEYS_MAX), 0), // Load a timeline.
        };
        *drawn = Transaction { reads, writes, number: drawn.number + 1, ..Transaction::default() };
        let ranks = &mut drawn.ranks[..reads.max(writes)];
        ranks.fill_with(|| (random.sample(shape.popularity) as u32).clamp(1, shape.keys));
        // The original sorts them too, so a transaction reads its most popular keys.
        ranks.sort_unstable();
        let keys = drawn.ranks.map(name);
        let gets = keys.each_ref().map(|key| Op::Get { key });
        encode(Txn::new(&[], &gets[..reads], &[]), body);
    }

    /// Notes that the drawn transaction was sent with this tag.
    pub(crate) fn begin(&mut self, tag: u64) {
        let place = usize::try_from(tag).unwrap_or_default();
        if self.open.len() <= place {
            self.open.resize(place + 1, Transaction::default());
        }
        self.open[place] = self.drawn;
    }

    /// When the commit request of this transaction became due, if it has.
    pub(crate) fn read_at(&self, tag: u64) -> Option<u64> {
        self.open.get(usize::try_from(tag).ok()?)?.read_at
    }

    /// Takes a reply that arrived at time `at`. For [`Step::Read`], it replaces `body` with the commit request.
    pub(crate) fn step(&mut self, tag: u64, at: u64, reply: &[u8], body: &mut Vec<u8>) -> Step {
        let transaction = usize::try_from(tag).ok().and_then(|place| self.open.get_mut(place));
        let (transaction, response) = match (transaction, CommandResponse::parse(reply)) {
            (Some(transaction), Ok(CommandResponse::Txn(response))) => (transaction, response),
            (_, Ok(CommandResponse::Failed(failure))) => return Step::Failed(failure),
            _ => return Step::Bad,
        };
        let Transaction { ranks, reads, writes, number, read_at } = *transaction;
        let puts = || response.results.iter().filter(|result| *result == OpResult::Put).count();
        match (read_at, response.succeeded, response.results.len()) {
            (None, true, count) if count == reads => {}
            (Some(_), true, count) if count == writes && puts() == writes => {
                return Step::Committed;
            }
            (Some(_), false, 0) => return Step::Aborted,
            _ => return Step::Bad,
        }
        let (keys, mut revisions) = (ranks.map(name), [0; KEYS_MAX]);
        for ((result, key), revision) in response.results.iter().zip(&keys).zip(&mut revisions) {
            match result {
                OpResult::Get(None) => {}
                OpResult::Get(Some(found)) if found.key == key => *revision = found.mod_revision,
                _ => return Step::Bad,
            }
        }
        if writes == 0 {
            // One request read all keys at one log index, so there is nothing to validate.
            return Step::Committed;
        }
        transaction.read_at = Some(at);
        keys::value(self.thread, number, self.shape.value as usize, &mut self.value);
        let unchanged: [_; WRITES_MAX] = core::array::from_fn(|place| Compare::ModRevision {
            key: &keys[place],
            relation: Relation::Equal,
            revision: revisions[place],
        });
        let value = self.value.as_bytes();
        let puts = keys.each_ref().map(|key| Op::Put { key, value, lease: 0 });
        encode(Txn::new(&unchanged[..reads], &puts[..writes], &[]), body);
        Step::Read
    }
}

/// The key of a rank. The multiplication is a bijection, and spreads popular keys over the key order.
fn name(rank: u32) -> [u8; KEY_LEN] {
    let hash = rank.wrapping_mul(0x9e37_79b9);
    let mut key = [b'r'; KEY_LEN];
    key[..keys::PREFIX.len()].copy_from_slice(keys::PREFIX.as_bytes());
    for (letter, place) in key.iter_mut().rev().zip(0..8) {
        *letter = b'a' + (hash >> (4 * place) & 15) as u8;
    }
    key
}

fn encode(txn: Txn<'_>, body: &mut Vec<u8>) {
    let encoded = Command::Txn(txn).encode(body);
    assert!(encoded.is_ok(), "keys, values and lists are within the service's limits");
}

#[cfg(test)]
mod tests;
