//! Decides when a request is due: by a schedule (open loop), or when another request ends (closed loop).
//!
//! Invariants:
//! - C1. A closed loop has at most `open` requests in flight. Until the end of the run, it has exactly that many after
//!   each iteration of the thread.
//! - C2. In a closed loop, a request is due when it is generated. Its latency includes no wait caused by another
//!   request, so it does not account for coordinated omission.

use core::time::Duration;
use std::iter::Peekable;

use crate::arrivals::{Arrivals, Schedule};

/// When requests are sent, over all threads.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// Open loop: requests follow a schedule.
    Open(Schedule),
    /// Closed loop: a request is sent whenever fewer than `open` are in flight.
    Closed {
        /// Requests in flight, at least one per thread.
        open: u32,
        /// Threads that share them.
        threads: u32,
        /// How long new requests are sent.
        duration: Duration,
    },
}

/// When one thread's requests are due, in nanoseconds since the start.
#[derive(Clone, Debug)]
pub enum Turns {
    /// Requests follow the thread's part of a schedule.
    Open(Box<Peekable<Arrivals>>),
    /// A request is due when another ends.
    Closed {
        /// This thread's share.
        open: usize,
        /// No request is due from this time on.
        end: u64,
    },
    /// No more requests will be due.
    Over,
}

impl Pace {
    /// The part of `thread`, counted from 0.
    #[must_use]
    pub fn of_thread(&self, thread: u32) -> Turns {
        match *self {
            Self::Open(schedule) => Turns::Open(Box::new(schedule.of_thread(thread).peekable())),
            Self::Closed { open, threads, duration } => {
                let share = open / threads + u32::from(thread < open % threads);
                Turns::Closed {
                    open: usize::try_from(share).unwrap_or(usize::MAX),
                    end: u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX),
                }
            }
        }
    }

    /// The number of requests in flight, for a closed loop.
    #[must_use]
    pub fn open(&self) -> Option<u32> {
        match self {
            Self::Open(_) => None,
            Self::Closed { open, .. } => Some(*open),
        }
    }
}

impl Turns {
    /// The time of the request that is due at `now`, given `in_flight` requests in flight. It stays the same request
    /// until [`Self::taken`].
    pub fn due(&mut self, now: u64, in_flight: usize) -> Option<u64> {
        match self {
            Self::Open(arrivals) => arrivals.peek().copied().filter(|&at| at <= now),
            Self::Closed { open, end } => (in_flight < *open && now < *end).then_some(now),
            Self::Over => None,
        }
    }

    /// The request that was due has been sent, or given up.
    pub fn taken(&mut self) {
        if let Self::Open(arrivals) = self {
            arrivals.next();
        }
    }

    /// The time of the next request. `None` if there is none, or if it depends on a reply.
    pub fn coming(&mut self) -> Option<u64> {
        match self {
            Self::Open(arrivals) => arrivals.peek().copied(),
            Self::Closed { .. } | Self::Over => None,
        }
    }

    /// Whether nothing will be due any more.
    pub fn is_over(&mut self, now: u64) -> bool {
        match self {
            Self::Open(arrivals) => arrivals.peek().is_none(),
            Self::Closed { end, .. } => now >= *end,
            Self::Over => true,
        }
    }

    /// Stops generating requests.
    pub fn stop(&mut self) {
        *self = Self::Over;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arrivals::Gaps;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn c1_the_threads_share_what_is_open() {
        let pace = Pace::Closed { open: 7, threads: 3, duration: SECOND };
        let shares = (0..3).map(|thread| {
            let mut turns = pace.of_thread(thread);
            (0..).take_while(|&in_flight| turns.due(0, in_flight).is_some()).count()
        });
        assert_eq!(shares.collect::<Vec<_>>(), [3, 2, 2]);
        assert_eq!(pace.open(), Some(7));
    }

    #[test]
    fn c2_a_closed_loop_has_no_moments_of_its_own_and_ends() {
        let mut turns = Pace::Closed { open: 2, threads: 1, duration: SECOND }.of_thread(0);
        assert_eq!((turns.due(5, 0), turns.due(9, 1), turns.due(9, 2)), (Some(5), Some(9), None));
        turns.taken();
        assert_eq!((turns.due(999_999_999, 1), turns.coming()), (Some(999_999_999), None));
        assert!(!turns.is_over(999_999_999) && turns.is_over(1_000_000_000));
        assert_eq!(turns.due(1_000_000_000, 0), None);
    }

    #[test]
    fn a_schedule_waits_for_nobody_until_it_is_stopped() {
        let schedule =
            Schedule { gaps: Gaps::Fixed, rate: 10.0, duration: SECOND, seed: 1, threads: 1 };
        let mut turns = Pace::Open(schedule).of_thread(0);
        assert_eq!(turns.due(0, 1_000_000), Some(0));
        assert_eq!(turns.due(150_000_000, 0), Some(0), "the same until it is taken");
        turns.taken();
        assert_eq!((turns.due(99_999_999, 0), turns.coming()), (None, Some(100_000_000)));
        assert!(!turns.is_over(2_000_000_000));
        turns.stop();
        assert!(
            turns.is_over(0) && turns.due(500_000_000, 0).is_none() && turns.coming().is_none()
        );
    }
}
