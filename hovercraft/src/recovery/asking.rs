//! Decides when to request a missing body, and from which node.

use core::time::Duration;

use planted::Plant;
use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use super::{Ask, Question, RETRY_MAX, Recovery, Want};
use crate::store::BodyKey;
use crate::wire::Wanted;

/// The wait for an answer while no round trip has been measured.
const RETRY_FIRST: Duration = Duration::from_millis(2);
/// An answer is overdue when it is at least this much later than usual.
const MARGIN: Duration = Duration::from_micros(500);
/// The longest wait where questions end before any answer comes: the others may be far away.
const RETRY_FAR: Duration = Duration::from_millis(128);

impl Recovery {
    /// The next request that is due, to one of `peers`, the others of the configuration at `epoch`. A client's copy may
    /// come for `patience` after the body was first missed.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        peers: NodeSet,
        epoch: LogIndex,
        patience: Duration,
    ) -> Option<Ask> {
        if now < self.due {
            return None;
        }
        if self.scanned == 0 {
            self.detect_losses(now);
        }
        while self.scanned < self.wants.len() {
            let at = self.scanned;
            let want = &mut self.wants[at];
            if want.asked != 0 || want.next_ask > now {
                self.scanned += 1;
                continue;
            }
            let rotation = (0..NodeId::MAX_NODES).map(|n| (want.turn + n) % NodeId::MAX_NODES);
            let Some(to) = rotation.filter_map(NodeId::new).find(|&node| peers.contains(node))
            else {
                // There is no peer to ask now. Postpone the request, so that it is not due in a busy loop.
                want.next_ask = now + RETRY_MAX;
                continue;
            };
            let (first, missing) = want.assembly.wanted();
            let count = self.window.admits(self.in_flight, missing.count_ones());
            if count == 0 {
                break;
            }
            self.scanned += 1;
            let mut ask = self.ask(now, at, to, (first, lowest(missing, count)));
            ask.question = self.question(now, at, to, epoch, patience);
            return Some(ask);
        }
        // A request that waits for the window is woken by a reply, or by the timeout of a request in flight.
        let scanned = core::mem::take(&mut self.scanned);
        let scanned_or_in_flight = self.wants.iter().take(scanned.max(self.in_flight_end()));
        let timers =
            scanned_or_in_flight.enumerate().filter(|(at, want)| *at < scanned || want.asked != 0);
        let due = timers.map(|(_, want)| self.due_of(want)).min();
        self.due = due.unwrap_or(Instant::MAX).max(now + Duration::from_micros(50));
        None
    }

    /// Takes overdue requests out of the window.
    fn detect_losses(&mut self, now: Instant) {
        let mut lost = 0;
        for at in 0..self.in_flight_end() {
            if self.wants[at].asked != 0 && self.due_of(&self.wants[at]) <= now {
                lost += core::mem::take(&mut self.wants[at].asked).count_ones();
            }
        }
        if lost > 0 {
            self.in_flight -= lost;
            self.window.lost(now, lost);
        }
    }

    /// No body from this place on has chunks in flight.
    fn in_flight_end(&self) -> usize {
        let mut left = self.in_flight;
        let mut has_more = |want: &&Want| {
            let before = left;
            left -= want.asked.count_ones();
            before > 0
        };
        self.wants.iter().take_while(&mut has_more).count()
    }

    /// A request in flight is lost when a later one was answered and it is overdue, or when nothing arrives any more.
    fn due_of(&self, want: &Want) -> Instant {
        let (sent_at, request) = want.sent;
        if want.asked == 0 || request < self.answered {
            return want.next_ask;
        }
        want.next_ask.saturating_add(self.heard.saturating_sub(sent_at))
    }

    fn ask(&mut self, now: Instant, at: usize, to: NodeId, (first, chunks): (u16, u64)) -> Ask {
        let rtt = self.window.rtt;
        let timeout = if rtt.is_known() { rtt.timeout(MARGIN) } else { RETRY_FIRST };
        let want = &mut self.wants[at];
        let wait = timeout.saturating_mul(1 << want.tries.min(16)).min(want.wait_max.max(timeout));
        let is_first = want.sent.1 == 0;
        self.requests += 1;
        self.in_flight += chunks.count_ones();
        self.counters.bodies_asked += 1;
        want.next_ask = if planted::is(Plant::H9) { Instant::MAX } else { now + wait };
        want.tries = want.tries.saturating_add(1);
        want.sent = (now, self.requests);
        want.turn = (to.number() + 1) % NodeId::MAX_NODES;
        want.last_asked = to;
        want.asked = chunks.rotate_left(u32::from(first % 64));
        let BodyKey { id, hash } = want.assembly.key();
        let wanted = Wanted { id, hash, len: want.assembly.len(), first, chunks };
        Ask { to, wanted, index: want.index, question: 0, is_first }
    }

    /// HC1d: the number of the question of which a request to `to` is a part.
    fn question(
        &mut self,
        now: Instant,
        at: usize,
        to: NodeId,
        epoch: LogIndex,
        patience: Duration,
    ) -> u64 {
        let want = &mut self.wants[at];
        let question = &mut want.question;
        if question.epoch != epoch || question.number == 0 || question.asked.contains(to) {
            self.questions = self.questions.wrapping_add(1).max(1);
            if want.next_ask >= now + want.wait_max && !question.answered {
                want.wait_max = (want.wait_max * 2).min(RETRY_FAR);
            }
            *question = Question {
                number: self.questions,
                epoch,
                is_late: now.saturating_sub(want.since) >= patience,
                ..Question::default()
            };
        }
        question.asked.insert(to);
        question.number
    }

    /// A chunk of the body at `at` has arrived for the first time.
    pub(super) fn delivered(&mut self, now: Instant, at: usize, chunk: u16) {
        let want = &mut self.wants[at];
        let bit = want.asked & 1 << (chunk % 64);
        want.asked &= !bit;
        self.in_flight -= bit.count_ones();
        // An answer to a retry may be that of an earlier request, which took at least as long as all of them.
        let is_exact = want.tries == 1;
        if is_exact {
            self.answered = self.answered.max(want.sent.1);
        } else if !self.window.rtt.is_known() {
            self.window.rtt.sample(now.saturating_sub(want.since).min(RETRY_MAX));
        }
        self.window.delivered(now, is_exact.then_some(want.sent.0));
        if want.asked == 0 && !want.assembly.is_complete() {
            (want.next_ask, want.tries, want.turn) = (now, 0, want.last_asked.number());
        }
        self.heard = now;
        self.wake(now);
    }
}

/// The lowest `count` bits that are set in `bits`.
fn lowest(bits: u64, count: u32) -> u64 {
    let rest = (0..count).fold(bits, |rest, _| rest & rest.wrapping_sub(1));
    bits & !rest
}
