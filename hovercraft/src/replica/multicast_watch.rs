//! Whether clients' multicast reaches this node: what it gets in other ways alone says that it does not.
//!
//! And by which way clients' requests come: by the group's address, or as a copy for each node.
//!
//! Nothing here decides anything; an operator is told. A leader that hears no clients hands over (`deaf_leader.rs`), and is found out as a
//! follower.
//!
//! Invariants:
//! - E1. Whoever heard a client at the group's address last, and nothing in another way since, is not called deaf: an idle cluster is well.
//! - E3. A way is called narrow when members are heard and none of their long packets, though they were asked for some for a while.
//! - E2. What a node fetches because it was away, or because packets were lost, is no sign: only requests ordered just now count, and they have to
//!   come for a while.
//! - E4. A node that gets a copy of each request needs no multicast.

use core::time::Duration;

use r2p2::Instant;

use super::Replica;

/// Requests that others heard and this node did not, and between the first and the last of them so much time.
const MISSED: u32 = 8;
const MISSED_FOR: Duration = Duration::from_secs(5);

/// Clients ask the group first who the members are, and each member when nobody answers: so many such questions, so far apart.
const ASKED: u32 = 2;
const ASKED_FOR: Duration = Duration::from_secs(1);

/// Questions for what comes in long packets, and between the first and the last unanswered one so much time: longer than a member takes to
/// begin with a snapshot.
const ASKED_LONG: u32 = 8;
const ASKED_LONG_FOR: Duration = Duration::from_secs(10);

/// Bytes of a body's piece in a packet that any way carries.
const SHORT: usize = 1_000;

/// A request that was ordered longer ago than this, in microseconds, may have come while this node was away.
const FRESH_US: u64 = 1_000_000;

/// What came in other ways since the group's address last brought anything of a client.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MulticastWatch {
    missed: Signs,
    asked: Signs,
    long: Signs,
    fan_out: FanOut,
    /// The group has no multicast address.
    is_unused: bool,
}

/// How the last request came that a client sent to all nodes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum FanOut {
    /// None came.
    #[default]
    Unknown,
    /// By the group's multicast address.
    Multicast,
    /// As a copy for each node.
    Unicast,
}

#[derive(Clone, Copy, Debug, Default)]
struct Signs {
    count: u32,
    first: Instant,
    last: Instant,
}

impl MulticastWatch {
    /// The group's address brought something of a client.
    #[inline]
    pub(super) fn hear(&mut self) {
        (self.missed.count, self.asked.count) = (0, 0);
    }

    /// A member that is heard was asked for so many bytes.
    pub(super) fn ask_for(&mut self, now: Instant, bytes: usize) {
        if bytes > SHORT {
            self.long.add(now);
        }
    }

    /// A member gave so many bytes in a packet, or said that it has none.
    #[inline]
    pub(super) fn get(&mut self, bytes: Option<usize>) {
        if bytes.is_none_or(|bytes| bytes > SHORT) {
            self.long.count = 0;
        }
    }

    /// E3.
    pub(super) fn is_narrow(&self) -> bool {
        self.long.say(ASKED_LONG, ASKED_LONG_FOR)
    }

    /// A client's request came by the group's address, or as one of the copies for each node, or as neither.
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

    /// An append names a request that is not here, ordered `age_us` ago.
    pub(super) fn miss(&mut self, now: Instant, age_us: u64) {
        if age_us < FRESH_US {
            self.missed.add(now);
        }
    }

    /// A client asked this node itself who the members are.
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
    /// The group has no multicast address, so none is missed.
    pub fn expect_no_multicast(&mut self) {
        self.multicast_watch.is_unused = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After signs every 600 ms for so long.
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
