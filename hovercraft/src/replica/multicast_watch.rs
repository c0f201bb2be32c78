//! Detects that client multicast or long packets do not reach this node, and records how clients send their requests.
//!
//! The results are only reported to the operator. A leader that receives no multicast transfers leadership
//! (`intake/deaf_leader.rs`), and detects the problem here as a follower. A node is *deaf* if multicast does not reach
//! it. A path is *narrow* if it drops long packets.
//!
//! Invariants:
//! - E1. A node is not deaf unless it has had evidence since its last multicast packet. An idle cluster is healthy.
//! - E2. Bodies that a node recovers after downtime or packet loss are no evidence. Only recently ordered requests
//!   count, and they must be missed over a period of time.
//! - E3. A path is narrow if short packets from members arrive, but long packets that were requested for a while do
//!   not. The time in which a source prepares a snapshot does not count, and the evidence of earlier streams stays.
//! - E4. A node that gets a unicast copy of each request needs no multicast.
//! - E5. A path is also narrow if heartbeats keep announcing committed entries that never arrive, although this node
//!   could take them. An append is a long packet too.

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::LogIndex;

use super::Replica;

/// A node is deaf after it has missed this many requests, over at least this much time.
const MISSED: u32 = 8;
const MISSED_FOR: Duration = Duration::from_secs(5);

/// A client asks the multicast group for the member list first, and each member only if that fails. A node is deaf
/// after this many unicast queries, over at least this much time.
const ASKED: u32 = 2;
const ASKED_FOR: Duration = Duration::from_secs(1);

/// A path is narrow after this many unanswered requests for long packets, over at least this much time. The time is
/// longer than a member needs to start a snapshot.
const ASKED_LONG: u32 = 8;
const ASKED_LONG_FOR: Duration = Duration::from_secs(10);

/// A chunk of up to this many bytes fits the MTU of any path.
const SHORT: usize = 1_000;

/// A request that was ordered longer ago than this, in microseconds, may have been sent while this node was down.
const FRESH_US: u64 = 1_000_000;

/// The evidence that multicast or long packets do not arrive.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MulticastWatch {
    missed: Signs,
    asked: Signs,
    long: Signs,
    /// The last snapshot stream that was requested, and `long` before its first request.
    stream: (u64, Signs),
    /// The end of the log, and the heartbeats since then that have announced later entries (E5).
    appends: (LogIndex, Signs),
    fan_out: FanOut,
    /// The cluster has no multicast address.
    is_unused: bool,
}

/// How the last request arrived that a client sent to all nodes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum FanOut {
    /// No such request has arrived.
    #[default]
    Unknown,
    /// By multicast.
    Multicast,
    /// As a unicast copy for each node.
    Unicast,
}

#[derive(Clone, Copy, Debug, Default)]
struct Signs {
    count: u32,
    first: Instant,
    last: Instant,
}

impl MulticastWatch {
    /// Notes a multicast packet from a client.
    #[inline]
    pub(super) fn hear(&mut self) {
        (self.missed.count, self.asked.count) = (0, 0);
    }

    /// Notes a request for this many bytes to a member that is alive.
    pub(super) fn ask_for(&mut self, now: Instant, bytes: usize) {
        if bytes > SHORT {
            self.long.add(now);
        }
    }

    /// Notes a request for the chunks of a snapshot.
    pub(super) fn ask_for_snapshot(&mut self, now: Instant, stream: u64) {
        if stream != self.stream.0 {
            self.stream = (stream, self.long);
        }
        self.long.add(now);
    }

    /// Notes that the source is still preparing the snapshot, which explains the silence of this stream so far.
    pub(super) fn source_prepares(&mut self, now: Instant) {
        let Signs { count, first, last } = self.stream.1;
        let first = now.saturating_sub(last.saturating_sub(first));
        self.long = Signs { count, first, last: now };
    }

    /// Notes a member's answer: a chunk of this many bytes, or `None` if the member has no data to send.
    #[inline]
    pub(super) fn get(&mut self, bytes: Option<usize>) {
        if bytes.is_none_or(|bytes| bytes > SHORT) {
            (self.long.count, self.stream.1.count) = (0, 0);
        }
    }

    /// Notes the time of the last heartbeat while the entries after `last` are missing, or else `None`.
    fn await_entries(&mut self, last: LogIndex, heartbeat: Option<Instant>) {
        let (end, signs) = &mut self.appends;
        match heartbeat.filter(|_| core::mem::replace(end, last) == last) {
            Some(at) if at > signs.last => signs.add(at),
            Some(_) => {}
            None => signs.count = 0,
        }
    }

    /// E3 and E5.
    pub(super) fn is_narrow(&self) -> bool {
        [self.long, self.appends.1].iter().any(|signs| signs.say(ASKED_LONG, ASKED_LONG_FOR))
    }

    /// Notes whether a request arrived by multicast, as one of the unicast copies for each node, or as neither.
    #[inline]
    pub(super) fn came(&mut self, by_group: bool, as_copy: bool) {
        self.fan_out = match (by_group, as_copy) {
            (true, _) => FanOut::Multicast,
            (false, true) => {
                self.hear(); // E4
                FanOut::Unicast
            }
            (false, false) => self.fan_out,
        };
    }

    pub(super) fn fan_out(&self) -> FanOut {
        self.fan_out
    }

    /// Notes that an append names a missing request, which was ordered `age_us` ago.
    pub(super) fn miss(&mut self, now: Instant, age_us: u64) {
        if age_us < FRESH_US {
            self.missed.add(now);
        }
    }

    /// Notes a unicast query for the member list.
    pub(super) fn asked(&mut self, now: Instant) {
        self.asked.add(now);
    }

    pub(super) fn is_deaf(&self) -> bool {
        let is_asked = self.fan_out != FanOut::Unicast && self.asked.say(ASKED, ASKED_FOR);
        !self.is_unused && (is_asked || self.missed.say(MISSED, MISSED_FOR))
    }
}

impl Signs {
    fn add(&mut self, now: Instant) {
        if self.count == 0 {
            self.first = now;
        }
        self.count = self.count.saturating_add(1);
        self.last = now;
    }

    fn say(&self, count: u32, during: Duration) -> bool {
        self.count >= count && self.last.saturating_sub(self.first) >= during
    }
}

impl Replica {
    /// E5.
    #[inline]
    pub(super) fn watch_appends(&mut self, now: Instant) {
        let (core, last) = (&self.core, self.core.last_index());
        let lacks_entries = core.leader_commit().is_some_and(|commit| commit > last)
            && self.replication.parked().is_empty()
            && self.dispatch.applied() == core.commit()
            && !(self.catch_up.is_fetching() || self.has_disk_trouble(now));
        self.multicast_watch.await_entries(last, core.leader_heard_at().filter(|_| lacks_entries));
    }

    /// Declares that the cluster has no multicast address, so that missing multicast is not reported.
    pub fn expect_no_multicast(&mut self) {
        self.multicast_watch.is_unused = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state after `sign` was called every 600 ms for this long.
    fn after(
        during: Duration,
        mut sign: impl FnMut(&mut MulticastWatch, Instant),
    ) -> MulticastWatch {
        let mut multicast_watch = MulticastWatch::default();
        let mut now = Duration::from_secs(9);
        while now <= Duration::from_secs(9) + during {
            sign(&mut multicast_watch, now);
            now += Duration::from_millis(600);
        }
        multicast_watch
    }

    #[test]
    fn who_gets_fresh_requests_from_others_alone_is_deaf_until_it_hears_one() {
        let long = Duration::from_secs(6);
        let mut deaf = after(long, |multicast_watch, now| multicast_watch.miss(now, 300));
        assert!(deaf.is_deaf());
        deaf.hear();
        assert!(!deaf.is_deaf());
        assert!(
            !after(long, |multicast_watch, now| multicast_watch.miss(now, 2 * FRESH_US)).is_deaf(),
            "E2: it was away"
        );
        let burst = after(Duration::from_secs(1), |multicast_watch, now| {
            (0..99).for_each(|_| multicast_watch.miss(now, 0))
        });
        assert!(!burst.is_deaf(), "E2: a burst was lost");
        assert!(!MulticastWatch::default().is_deaf(), "E1");
    }

    #[test]
    fn whom_no_long_packet_reaches_has_a_narrow_way() {
        let long = Duration::from_secs(12);
        let mut narrow = after(long, |multicast_watch, now| {
            multicast_watch.ask_for(now, 5_000);
            multicast_watch.get(Some(200));
        });
        assert!(narrow.is_narrow());
        narrow.get(Some(1_200));
        assert!(!narrow.is_narrow());
        assert!(
            !after(long, |multicast_watch, now| multicast_watch.ask_for(now, 200)).is_narrow(),
            "short ones"
        );
        let answered = |multicast_watch: &mut MulticastWatch, now| {
            multicast_watch.ask_for(now, 5_000);
            multicast_watch.get(None);
        };
        assert!(!after(long, answered).is_narrow(), "they have none");
    }

    #[test]
    fn e3_a_source_that_prepares_each_snapshot_does_not_hide_a_narrow_path() {
        // Each stream lasts 6 s, and its source prepares for the first `seconds` of them.
        let preparing = |seconds| {
            after(Duration::from_secs(30), |watch, now| {
                watch.ask_for_snapshot(now, now.as_secs() / 6);
                if now.as_secs() % 6 < seconds {
                    watch.source_prepares(now);
                }
            })
        };
        assert!(!preparing(6).is_narrow());
        let mut narrow = preparing(1);
        assert!(narrow.is_narrow());
        narrow.get(Some(1_200));
        narrow.source_prepares(Duration::from_secs(40));
        assert!(!narrow.is_narrow());
    }

    #[test]
    fn e5_only_heartbeats_without_progress_show_that_appends_are_too_long() {
        let (long, index) = (Duration::from_secs(12), LogIndex::from_wire);
        let mut stuck = after(long, |watch, now| watch.await_entries(index(2), Some(now)));
        assert!(stuck.is_narrow());
        stuck.await_entries(index(2), None);
        assert!(!stuck.is_narrow());
        let slow =
            after(long, |watch, now| watch.await_entries(index(now.as_secs() / 5), Some(now)));
        let leaderless = after(long, |watch, _| watch.await_entries(index(2), Some(long)));
        assert!(!slow.is_narrow() && !leaderless.is_narrow());
    }

    #[test]
    fn e4_unicast_clients_raise_no_alarm() {
        let idle_client = |watch: &mut MulticastWatch, now| watch.asked(now);
        let mut watch = MulticastWatch::default();
        watch.came(false, true);
        (0..9).for_each(|second| idle_client(&mut watch, Duration::from_secs(second)));
        assert!(!watch.is_deaf());
        let without_group =
            MulticastWatch { is_unused: true, ..after(Duration::from_secs(9), idle_client) };
        assert!(!without_group.is_deaf());
    }

    #[test]
    fn who_is_asked_by_clients_that_the_group_does_not_answer_is_deaf() {
        assert!(after(Duration::from_secs(2), MulticastWatch::asked).is_deaf());
        assert!(!after(Duration::ZERO, MulticastWatch::asked).is_deaf(), "one packet may be lost");
    }
}
