//! Computes a lower bound on a packet's arrival time, without timestamps (design rule HC8).
//!
//! The kernel timestamps packets only with the wall clock, which may be set while a packet waits. Most NICs give no
//! timestamp. An age computed from such a timestamp could be too small, and a standard R2P2 client's request could then
//! be executed twice. So the bound is the later of these two times, as HC8 allows:
//!
//! - The last *empty poll* before the packet was read. Any packet that is read later arrived after that poll.
//! - The time of reading the packet that was *one full receive queue* ahead of it. If this packet had already been
//!   queued then, the queue would have exceeded its capacity.
//!
//! On request, kernel timestamps tighten the bound, with safeguards against clock changes (`udp/stamps.rs`).
//!
//! A short burst from the kernel also shows that the queue was empty after its packets. A short burst from a NIC's
//! driver does not, because the driver may read just a part of the queue. So the second rule applies only to a socket
//! that has a full burst at every read, or to a NIC whose queue is never seen empty. While the node keeps up with its
//! load, the bound is within a few iterations of the event loop.
//!
//! Invariants:
//! - N1. [`NotBefore::of_burst`] is never later than the arrival of any packet in the burst. A poll's time is read
//!   *before* the call.
//! - N2. A short burst counts as an empty poll only with [`Short::Emptied`], and only after the next read has shown
//!   that no error ended it (see `udp::ffi::Inbox::receive`).
//! - N3. The memory use is fixed by the size of the receive queue.

use crate::backend::Instant;

/// The maximum number of packets per read.
pub(crate) const BURST: usize = 32;

/// What a burst of fewer than [`BURST`] packets implies about the queue.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Short {
    /// The queue is now empty, unless an error ended the burst.
    Emptied,
    /// Nothing.
    #[cfg_attr(
        not(any(feature = "dpdk", test)),
        expect(dead_code, reason = "only DPDK drivers need it")
    )]
    Unknown,
}

/// Tracks the arrival time bound of one receive queue.
#[derive(Debug)]
pub(crate) struct NotBefore {
    /// The latest time that either rule has given. All unread packets arrived after it.
    bound: Instant,
    /// The time of a short burst. It counts once the next read shows no error (N2).
    short_at: Option<Instant>,
    short: Short,
    /// The start times of the groups of bursts since the queue was last seen empty. Each group has at least [`BURST`]
    /// packets. This is a ring: group `n` is at `n % len`. `len` complete groups hold at least as many packets as the
    /// queue can.
    groups: Box<[Instant]>,
    /// The number of started groups.
    begun: usize,
    /// The packets in the current group, while they are fewer than [`BURST`].
    in_group: usize,
}

/// The result of one read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Read {
    /// This many packets, at least one.
    Packets(usize),
    /// The queue is empty.
    Empty,
    /// An error, which implies nothing about the queue.
    Failed,
}

impl NotBefore {
    /// For a queue that is created after `now` and holds at most `packets` packets.
    pub(crate) fn new(now: Instant, packets: usize, short: Short) -> Self {
        let groups = packets.div_ceil(BURST).max(1);
        Self {
            bound: now,
            short_at: None,
            short,
            groups: vec![Instant::ZERO; groups].into_boxed_slice(),
            begun: 0,
            in_group: 0,
        }
    }

    /// Records a read, and returns the bound for its packets. `before` is a time from before the read.
    #[inline(always)]
    pub(crate) fn of_burst(&mut self, before: Instant, read: Read) -> Instant {
        match read {
            Read::Failed => self.short_at = None,
            Read::Empty => {
                (self.bound, self.short_at) = (before, None);
                self.forget_groups();
            }
            Read::Packets(count) => self.add_burst(before, count),
        }
        self.bound
    }

    /// Adds a burst to the current group, or starts a new group.
    #[inline(always)]
    fn add_burst(&mut self, before: Instant, count: usize) {
        if self.in_group == 0 {
            self.begin_group(before);
        }
        self.in_group += count;
        if count < BURST && self.short == Short::Emptied {
            self.short_at = Some(before);
            self.forget_groups();
        } else if self.in_group >= BURST {
            self.in_group = 0;
        }
    }

    /// Applies both rules. A short burst that emptied the queue is always followed by a new group.
    #[inline]
    fn begin_group(&mut self, before: Instant) {
        if let Some(short_at) = self.short_at.take() {
            self.bound = short_at;
        }
        let len = self.groups.len();
        let one_queue_ago = core::mem::replace(&mut self.groups[self.begun % len], before);
        if self.begun >= len {
            self.bound = self.bound.max(one_queue_ago);
        }
        self.begun += 1;
    }

    #[inline]
    fn forget_groups(&mut self) {
        (self.begun, self.in_group) = (0, 0);
    }

    /// The bound for the packets of the last read.
    #[cfg(feature = "dpdk")]
    #[inline]
    pub(crate) fn bound(&self) -> Instant {
        self.bound
    }

    /// The queue capacity that the second rule assumes.
    #[cfg(test)]
    pub(crate) fn queue_packets(&self) -> usize {
        self.groups.len() * BURST
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    fn at(us: u64) -> Instant {
        Duration::from_micros(us)
    }

    /// A queue of four bursts.
    fn four_bursts() -> NotBefore {
        let arrival_bound = NotBefore::new(at(1), 4 * BURST, Short::Emptied);
        assert_eq!(arrival_bound.queue_packets(), 4 * BURST);
        arrival_bound
    }

    #[test]
    fn hc8_a_packet_came_after_the_last_empty_poll() {
        let mut arrival_bound = four_bursts();
        assert_eq!(
            arrival_bound.of_burst(at(10), Read::Packets(3)),
            at(1),
            "nothing waits unbound"
        );
        arrival_bound.of_burst(at(20), Read::Empty);
        assert_eq!(arrival_bound.of_burst(at(30), Read::Packets(1)), at(20));
    }

    #[test]
    fn hc8_a_short_burst_saw_the_queue_empty_behind_it() {
        let mut arrival_bound = four_bursts();
        arrival_bound.of_burst(at(10), Read::Packets(3));
        assert_eq!(arrival_bound.of_burst(at(20), Read::Packets(BURST)), at(10));
        assert_eq!(
            arrival_bound.of_burst(at(30), Read::Packets(BURST)),
            at(10),
            "no news of emptiness"
        );
    }

    #[test]
    fn hc8_a_burst_cut_short_by_an_error_saw_nothing() {
        let mut arrival_bound = four_bursts();
        arrival_bound.of_burst(at(10), Read::Packets(3));
        arrival_bound.of_burst(at(20), Read::Failed);
        assert_eq!(arrival_bound.of_burst(at(30), Read::Packets(2)), at(1), "N2");
    }

    #[test]
    fn hc8_under_overload_a_packet_came_after_the_one_a_queue_before_it() {
        let mut arrival_bound = four_bursts();
        for burst in 1..=4 {
            assert_eq!(arrival_bound.of_burst(at(burst * 10), Read::Packets(BURST)), at(1));
        }
        assert_eq!(arrival_bound.of_burst(at(50), Read::Packets(BURST)), at(10));
        assert_eq!(
            arrival_bound.of_burst(at(60), Read::Packets(5)),
            at(20),
            "the rest of a burst too"
        );
        assert_eq!(arrival_bound.of_burst(at(70), Read::Packets(BURST)), at(60));
        for burst in 8..11 {
            assert_eq!(arrival_bound.of_burst(at(burst * 10), Read::Packets(BURST)), at(60));
        }
        assert_eq!(
            arrival_bound.of_burst(at(110), Read::Packets(BURST)),
            at(70),
            "older ones are gone"
        );
    }

    #[test]
    fn hc8_short_bursts_that_tell_nothing_make_groups() {
        let mut arrival_bound = NotBefore::new(at(1), 2 * BURST, Short::Unknown);
        arrival_bound.of_burst(at(5), Read::Empty);
        let mut time = 10;
        let mut read = |packets| {
            time += 10;
            arrival_bound.of_burst(at(time), Read::Packets(packets))
        };
        // Two groups: 20, 30, 40 and 50, 60; the third has the first one's beginning, all of it.
        assert_eq!([16, 15, 1, 30, 2].map(&mut read), [at(5); 5]);
        assert_eq!([1, 31, 32].map(&mut read), [at(20), at(20), at(50)]);
        assert_eq!(arrival_bound.of_burst(at(200), Read::Empty), at(200));
        assert_eq!(arrival_bound.of_burst(at(210), Read::Packets(1)), at(200));
    }

    /// N1 against a queue that is simulated packet by packet: any mix of arrivals, drops, reads, errors.
    #[test]
    fn n1_no_packet_is_said_to_have_come_later_than_it_did() {
        for short in [Short::Emptied, Short::Unknown] {
            never_later(short);
        }
    }

    fn never_later(short: Short) {
        let mut random = 7_u64;
        let mut draw = |below: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) % below
        };
        let mut arrival_bound = NotBefore::new(at(1), 4 * BURST, short);
        let (mut queue, mut error) = (std::collections::VecDeque::new(), false);
        let (mut now, mut tight) = (1, 0_u64);
        for _ in 0..200_000 {
            let load = if draw(50) == 0 { 40 } else { 20 };
            for _ in 0..draw(load) {
                now += 1;
                if queue.len() < 4 * BURST {
                    queue.push_back(at(now));
                }
            }
            now += 1;
            let before = at(now);
            let cut = if draw(30) == 0 { usize::try_from(draw(40)).unwrap() } else { BURST };
            let count = if error { 0 } else { queue.len().min(BURST).min(cut) };
            // A driver that looks at a part of its queue only fails never.
            let cut_short = count == cut && cut < BURST;
            let failed = short == Short::Emptied && (error || cut_short);
            if short == Short::Unknown && cut_short && count == 0 {
                continue;
            }
            error = failed && count > 0;
            let read = match count {
                0 if failed => Read::Failed,
                0 => Read::Empty,
                _ => Read::Packets(count),
            };
            let moment = arrival_bound.of_burst(before, read);
            for arrived in queue.drain(..count) {
                assert!(moment <= arrived, "{moment:?} is later than {arrived:?}");
                tight += u64::from(arrived.saturating_sub(moment) < at(200));
            }
        }
        assert!(tight > 1_000_000, "and it is close to the truth: {tight}");
    }
}
