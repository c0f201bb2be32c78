//! The leader's tail-loss probe (design HC21b).
//!
//! A follower reports a gap as soon as the next append arrives. Nothing follows the last append, so the leader times
//! how long entries take to commit, and sends an overdue append again. Heartbeats remain as the fallback.

use r2p2::Instant;
use r2p2::rtt::Rtt;
use raft_core::ids::LogIndex;

use crate::replica::Replica;
use crate::replica::turn::NEVER;
use crate::spans::nanoseconds;

/// A commit is overdue when it is at least this much later than expected, in nanoseconds.
const MARGIN: u64 = 500_000;

/// Probes for one entry, at doubling intervals.
const PROBES_MAX: u32 = 6;

/// The one entry whose commit is being timed.
#[derive(Clone, Copy, Debug)]
pub(super) struct TailProbe {
    /// Zero when there is none.
    index: LogIndex,
    /// When it was appended, in nanoseconds.
    since: u64,
    probes: u32,
    /// When the next probe is due. It follows from the other fields.
    due_ns: u64,
    /// The time from an append to its commit.
    pub(super) rtt: Rtt,
    /// The longest such time, in nanoseconds. Each later sample takes an eighth off.
    pub(super) longest_ns: u64,
    /// Appends sent again. Total.
    pub(super) retransmitted: u64,
}

impl TailProbe {
    pub(super) fn new() -> Self {
        Self {
            index: LogIndex::ZERO,
            since: 0,
            probes: 0,
            due_ns: NEVER,
            rtt: Rtt::default(),
            longest_ns: 0,
            retransmitted: 0,
        }
    }

    /// A new term has begun.
    pub(super) fn reset(&mut self) {
        (self.index, self.due_ns) = (LogIndex::ZERO, NEVER);
    }

    /// Times the same entry from `now`.
    pub(super) fn restart(&mut self, now: Instant) {
        self.since = nanoseconds(now);
        self.set_probes(0);
    }

    #[inline]
    pub(super) fn due_ns(&self) -> u64 {
        self.due_ns
    }

    fn is_due(&self, now_ns: u64) -> bool {
        self.due_ns != NEVER && self.due_ns <= now_ns
    }

    /// Sets the number of probes that were sent for the timed entry, and when the next one is due.
    #[inline(always)]
    fn set_probes(&mut self, probes: u32) {
        self.probes = probes;
        let is_armed = self.index > LogIndex::ZERO && probes < PROBES_MAX && self.rtt.is_known();
        let wait = || self.rtt.timeout_ns(MARGIN) * ((2 << probes) - 1);
        self.due_ns = if is_armed { self.since.saturating_add(wait()) } else { NEVER };
    }

    fn count_probe(&mut self) {
        self.set_probes(self.probes + 1);
    }
}

impl Replica {
    /// At the end of a leader's burst: takes a sample if the timed entry is committed, and times the next one.
    #[inline(always)]
    pub(in crate::replica) fn time_commit(&mut self) {
        let (commit, last, now) = (self.core.commit(), self.core.last_index(), self.trace.now_ns());
        let probe = &mut self.replication.tail_probe;
        if probe.index > commit {
            return;
        }
        if probe.index > LogIndex::ZERO {
            let took = now.saturating_sub(probe.since);
            probe.longest_ns = took.max(probe.longest_ns - probe.longest_ns / 8);
            // After a probe the sample is only an upper bound. It still counts a little, because the path may have
            // become slower.
            let most = if probe.probes == 0 { took } else { 2 * probe.rtt.timeout_ns(MARGIN) };
            probe.rtt.sample_ns(took.min(most));
        }
        probe.index = if last > commit { last } else { LogIndex::ZERO };
        probe.since = now;
        probe.set_probes(0);
    }

    /// Sends overdue appends again.
    pub(in crate::replica) fn probe_tail(&mut self, now: Instant, sent_heartbeat: bool) {
        if !self.replication.tail_probe.is_due(self.trace.now_ns()) {
            return;
        }
        self.replication.tail_probe.count_probe();
        // An aggregator has probes of its own, and the leader does not see the acknowledgements that it has collected.
        if self.leads() && !sent_heartbeat && !self.replication.aggregation.takes_appends() {
            self.replication.tail_probe.retransmitted +=
                self.core.retransmit(self.replication.tail_probe.index);
            self.drain_core(now, now);
        }
        // After a stall, one probe is enough.
        while self.replication.tail_probe.is_due(self.trace.now_ns()) {
            self.replication.tail_probe.count_probe();
        }
    }
}
