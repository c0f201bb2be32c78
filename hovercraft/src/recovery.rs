//! Recovery of bodies that the log refers to but this node lacks ("recovery" in the HovercRaft paper, design HC1a and
//! HC6c).
//!
//! A missing body is requested after a short delay, because the client's copy may be just behind the append. The
//! request is retried, each time with a different node, until the body arrives or is no longer needed. Bodies are
//! requested in log order, with as many chunks in flight as the congestion window allows (HC21a).

use core::time::Duration;
use std::collections::VecDeque;

use r2p2::Instant;
use r2p2::buffer::{Body, Pool};
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use crate::assembly::Assembly;
use crate::congestion::Window;
use crate::store::BodyKey;
use crate::totals::totals;
use crate::wire::Wanted;

mod asking;

/// How long to wait for the client's own copy before asking another node.
const GRACE: Duration = Duration::from_micros(200);
/// The longest wait for an answer on a near path.
const RETRY_MAX: Duration = Duration::from_millis(32);

/// Counters of a filter that tells at once that a body is not missed.
const BUCKETS: usize = 4_096;

/// A request for chunks of a body.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Ask {
    /// Whom to ask.
    pub to: NodeId,
    /// The body, and which chunks of it are missing.
    pub wanted: Wanted,
    /// Index of the entry that names it.
    pub index: LogIndex,
    /// Number of the query whether any member has the body.
    pub question: u64,
    /// This body was not asked for before.
    pub is_first: bool,
}

/// A body that no member holds or has applied, although all members respond (HC1d). The log cannot be applied past it.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct LostBody {
    /// Index of the entry that names it.
    pub index: LogIndex,
    /// Its name.
    pub key: BodyKey,
}

totals! {
    /// Totals.
    pub(crate) RecoveryCounters {
        /// Requests sent.
        bodies_asked,
        /// Bodies that came.
        bodies_recovered,
        /// Bytes of them.
        bytes_recovered,
        /// Bodies whose hash was wrong: thrown away and asked for anew.
        bodies_wrong_hash,
        /// Bodies that could not be asked for: too many already, or no buffer.
        wants_refused,
    }
}

#[derive(Clone, Debug)]
struct Want {
    assembly: Assembly,
    next_ask: Instant,
    /// Requests in a row that brought no complete answer.
    tries: u32,
    /// When it was last asked for, and the number of that request among all.
    sent: (Instant, u64),
    wait_max: Duration,
    /// Whom to ask next: the first in rotation from here that is there.
    turn: u8,
    last_asked: NodeId,
    /// The chunks in flight, by number modulo 64.
    asked: u64,
    /// Index of the entry that names it.
    index: LogIndex,
    since: Instant,
    question: Question,
}

/// A missed body as a model checker sees it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct WantState {
    key: BodyKey,
    chunks: (u32, Vec<u64>),
    turn: u8,
    asked: u64,
    index: LogIndex,
    question: (LogIndex, NodeSet, NodeSet),
    is_late: bool,
    number: bool,
}

/// A query whether any member has a body (HC1d). It goes to every member once, and then the next query starts.
#[derive(Clone, Copy, Debug, Default)]
struct Question {
    number: u64,
    /// Of the configuration whose members are asked.
    epoch: LogIndex,
    asked: NodeSet,
    lacking: NodeSet,
    /// Whether any member replied while it was the current query.
    answered: bool,
    /// Whether it started so late that no copy from the client can still be in flight.
    is_late: bool,
}

/// The bodies that this node misses.
#[derive(Clone, Debug)]
pub(crate) struct Recovery {
    /// In the order of the log.
    wants: VecDeque<Want>,
    wants_max: usize,
    /// How many of them are in each bucket.
    filter: Vec<u32>,
    window: Window,
    in_flight: u32,
    /// Requests so far, and the latest one that was answered.
    requests: u64,
    answered: u64,
    /// When a chunk last arrived.
    heard: Instant,
    /// Where [`Self::poll`] goes on, and when it next has something to do.
    scanned: usize,
    due: Instant,
    /// Number of the newest question.
    questions: u64,
    /// Totals.
    pub counters: RecoveryCounters,
}

impl Recovery {
    /// At most `wants_max` bodies can be missing at a time. Queries are numbered from `seed`, so that two incarnations
    /// never share a number.
    #[must_use]
    pub(crate) fn new(wants_max: u32, seed: u64) -> Self {
        let wants_max = wants_max as usize;
        Self {
            wants: VecDeque::with_capacity(wants_max),
            wants_max,
            filter: vec![0; wants_max.next_power_of_two().saturating_mul(4).min(BUCKETS)],
            window: Window::new(Instant::ZERO),
            in_flight: 0,
            requests: 0,
            answered: 0,
            heard: Instant::ZERO,
            scanned: 0,
            due: Instant::MAX,
            questions: seed,
            counters: RecoveryCounters::default(),
        }
    }

    /// Starts recovery of the body `key` of `len` bytes for the entry at `index`. `source` is known to have it. Returns
    /// `false` if recovery is already running or cannot start.
    pub(crate) fn want(
        &mut self,
        now: Instant,
        key: BodyKey,
        len: u32,
        source: NodeId,
        index: LogIndex,
        pool: &mut Pool,
    ) -> bool {
        if self.is_wanted(&key) {
            return false;
        }
        let room = self.wants.len() < self.wants_max;
        let assembly = if room { Assembly::new(key, len, pool) } else { None };
        let Some(assembly) = assembly else {
            self.counters.wants_refused += 1;
            return false;
        };
        if self.wants.is_empty() {
            self.window.restart_if_idle(now);
            self.due = Instant::MAX;
        }
        let (at, bucket) =
            (self.wants.partition_point(|want| want.index <= index), self.bucket(&key));
        self.filter[bucket] += 1;
        self.wake(now + GRACE);
        self.wants.insert(
            at,
            Want {
                assembly,
                next_ask: now + GRACE,
                tries: 0,
                sent: (now, 0),
                wait_max: RETRY_MAX,
                turn: source.number(),
                last_asked: source,
                asked: 0,
                index,
                since: now,
                question: Question::default(),
            },
        );
        true
    }

    /// Whether this body is missed.
    #[must_use]
    pub(crate) fn is_wanted(&self, key: &BodyKey) -> bool {
        self.find(key).is_some()
    }

    /// The index of the entry for which this body is missed.
    pub(crate) fn index_of(&self, key: &BodyKey) -> Option<LogIndex> {
        self.find(key).map(|at| self.wants[at].index)
    }

    /// Whether this body is the first one that is missed, which the log waits for.
    pub(crate) fn is_wanted_first(&self, key: &BodyKey) -> bool {
        self.wants.front().is_some_and(|want| want.assembly.key() == *key)
    }

    fn bucket(&self, key: &BodyKey) -> usize {
        key.bucket() as usize & (self.filter.len() - 1)
    }

    fn find(&self, key: &BodyKey) -> Option<usize> {
        if self.wants.is_empty() || self.filter[self.bucket(key)] == 0 {
            return None;
        }
        self.wants.iter().position(|want| want.assembly.key() == *key)
    }

    fn remove(&mut self, at: usize) -> Option<Want> {
        let want = self.wants.remove(at)?;
        let bucket = self.bucket(&want.assembly.key());
        self.filter[bucket] -= 1;
        self.in_flight -= want.asked.count_ones();
        self.scanned = 0;
        Some(want)
    }

    /// [`Self::poll`] has something to do at `at`.
    fn wake(&mut self, at: Instant) {
        (self.due, self.scanned) = (self.due.min(at), 0);
    }

    /// The body arrived by another route, or is no longer needed.
    pub(crate) fn forget(&mut self, key: &BodyKey, pool: &mut Pool) {
        if let Some(want) = self.find(key).and_then(|at| self.remove(at)) {
            self.wake(want.sent.0);
            want.assembly.abandon(pool);
        }
    }

    /// Nothing is missed any more: no append waits for a body.
    pub(crate) fn clear(&mut self, pool: &mut Pool) {
        while let Some(want) = self.remove(0) {
            want.assembly.abandon(pool);
        }
    }

    /// A chunk came; the body when it was the last one and `is_it` accepts it.
    pub(crate) fn chunk(
        &mut self,
        now: Instant,
        key: &BodyKey,
        chunk: u16,
        bytes: &[u8],
        pool: &mut Pool,
        is_it: impl Fn(&[u8]) -> bool,
    ) -> Option<Body> {
        let at = self.find(key)?;
        if !self.wants[at].assembly.put(chunk, bytes) {
            return None;
        }
        self.delivered(now, at, chunk);
        if !self.wants[at].assembly.is_complete() {
            return None;
        }
        let want = self.remove(at)?;
        let index = want.index;
        let len = want.assembly.len();
        let body = want.assembly.into_body();
        if is_it(&body) {
            self.counters.bodies_recovered += 1;
            self.counters.bytes_recovered += u64::from(len);
            return Some(body);
        }
        self.counters.bodies_wrong_hash += 1;
        pool.give_back(body);
        // Ask the next node, because this one's copy may be permanently corrupt.
        let next = NodeId::new(want.turn).unwrap_or_default();
        self.want(now, *key, len, next, index, pool);
        None
    }

    /// Records that `from` neither holds nor has applied the body, in reply to query `number`. Returns `true` once all
    /// `others`, the members of the configuration at `epoch`, have said so for this query. The body is then lost
    /// (HC1d).
    pub(crate) fn lacks(
        &mut self,
        key: &BodyKey,
        number: u64,
        epoch: LogIndex,
        from: NodeId,
        others: NodeSet,
    ) -> bool {
        let Some(at) = self.find(key) else { return false };
        let question = &mut self.wants[at].question;
        if question.number != number || question.epoch != epoch || !question.asked.contains(from) {
            return false;
        }
        question.answered = true;
        question.lacking.insert(from);
        let all = others.iter().all(|member| question.lacking.contains(member));
        question.is_late && all
    }

    /// The node that `question` last went to lacks this body. Asks the next one immediately.
    pub(crate) fn ask_next(&mut self, now: Instant, key: &BodyKey, question: u64) {
        let Some(at) = self.find(key).filter(|_| self.is_asked(key, question)) else { return };
        let want = &mut self.wants[at];
        want.question.answered = true;
        want.next_ask = want.next_ask.min(now + GRACE);
        self.in_flight -= core::mem::take(&mut want.asked).count_ones();
        self.wake(now + GRACE);
    }

    /// Whether this body is missed, and this question about it the present one.
    pub(crate) fn is_asked(&self, key: &BodyKey, question: u64) -> bool {
        self.find(key).is_some_and(|at| self.wants[at].question.number == question)
    }

    /// Whether `question` about this body started so late that any node that has the body would have sent it by now.
    pub(crate) fn is_late(&self, key: &BodyKey, question: u64) -> bool {
        let present = self.find(key).map(|at| self.wants[at].question);
        present.is_some_and(|present| present.number == question && present.is_late)
    }

    /// The missing bodies for a model checker, in request order: keys, chunks received, next peer and replies.
    pub(crate) fn protocol_state(&self) -> Vec<WantState> {
        let state = |want: &Want| WantState {
            key: want.assembly.key(),
            chunks: want.assembly.chunks(),
            turn: want.turn,
            asked: want.asked,
            index: want.index,
            question: (want.question.epoch, want.question.asked, want.question.lacking),
            is_late: want.question.is_late,
            number: want.question.number != 0,
        };
        self.wants.iter().map(state).collect()
    }

    /// When [`Self::poll`] next has something.
    #[must_use]
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.wants.is_empty()).then_some(self.due)
    }

    /// Bodies missed.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.wants.len()
    }
}

#[cfg(test)]
mod tests;
