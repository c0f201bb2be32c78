//! What a thread does after an idle turn: poll again, yield, or wait for a packet.
//!
//! With `idle: auto`, each thread decides at its start:
//!
//! - It spins if it is pinned to a core of its own that the scheduler avoids (`isolcpus`).
//! - Otherwise it yields on DPDK, because two spinning threads on one core wait whole time slices for each other.
//! - Otherwise it sleeps at once if the CPU quota of its cgroup leaves no whole core beside the polling threads.
//! - Otherwise it polls for a short time after the last request, and then sleeps.

use core::time::Duration;
use std::thread;

use dataplane::backend::Instant;
use hovercraft_config::{Durability, Idle};

use super::link::Turn;

/// After request activity, a thread polls and yields for this long before it sleeps. A request's next step often comes
/// within that time.
pub(super) const POLLS_FOR: Duration = Duration::from_micros(50);

/// The polling time with a disk, where the next step can be the sync of a fast disk.
const POLLS_FOR_DISK: Duration = Duration::from_micros(500);

/// Under load, a thread also polls for this many times as long as it has worked on requests. The gaps between large
/// bursts are longer than [`POLLS_FOR`], and waking an idle core can take longer than the gap.
const POLLS_PER_WORK: u32 = 2;

/// The most polling time that work can save up.
const CREDIT_MAX: Duration = Duration::from_millis(2);

/// The longest sleep between two turns (HC8).
pub(crate) fn longest_sleep(plain_window: Duration) -> Duration {
    plain_window / 20
}

/// The action after an idle turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Idling {
    policy: Idle,
    /// The longest sleep.
    longest: Duration,
    polls_for: Duration,
    /// The time of the last work on a request.
    busy_at: Instant,
    /// The start of the last turn, and whether it worked on requests.
    last: (Instant, bool),
    /// The polling time that recent work has earned.
    credit: Duration,
}

impl Idling {
    /// Whether the thread never gives up its core.
    pub(crate) fn spins(&self) -> bool {
        self.policy == Idle::Spin
    }

    /// Applies the policy. [`Idle::Auto`] polls for [`POLLS_FOR`], or longer under load, and then sleeps. A sleeping loop
    /// wakes at least every twentieth of `plain_window` (HC8).
    pub(crate) fn new(policy: Idle, plain_window: Duration) -> Self {
        Self {
            policy,
            longest: longest_sleep(plain_window),
            polls_for: POLLS_FOR,
            busy_at: Instant::ZERO,
            last: (Instant::ZERO, false),
            credit: Duration::ZERO,
        }
    }

    /// Adjusts the policy for the network half's thread, which also waits for the disk if there is one.
    pub(crate) fn of_network(self, durability: Durability) -> Self {
        let polls_for = if durability == Durability::Disk { POLLS_FOR_DISK } else { POLLS_FOR };
        Self { polls_for, ..self }
    }

    /// Call this after each turn. Returns the time to sleep on the thread's queue, if any.
    #[inline]
    pub(super) fn after(
        &mut self,
        turn: Turn,
        deadline: impl FnOnce() -> Instant,
    ) -> Option<Duration> {
        if self.policy == Idle::Auto {
            self.update_credit(turn);
        }
        if turn.requests {
            self.busy_at = turn.now;
        }
        if turn.busy {
            return None;
        }
        match self.policy {
            Idle::Spin => core::hint::spin_loop(),
            Idle::Yield => thread::yield_now(),
            Idle::Auto if turn.now < self.busy_at + self.polls_for || !self.credit.is_zero() => {
                thread::yield_now()
            }
            Idle::Auto | Idle::Sleep => {
                let until = deadline().saturating_sub(turn.now).min(self.longest);
                return (until > Duration::ZERO).then_some(until);
            }
        }
        None
    }

    /// The last turn earns credit if it worked on requests, and otherwise spends it. A yield to a busy thread spends much,
    /// so a node on a crowded core soon sleeps, which gets it the core sooner.
    fn update_credit(&mut self, turn: Turn) {
        let (before, has_worked) =
            core::mem::replace(&mut self.last, (turn.now, turn.busy && turn.requests));
        let elapsed = turn.now.saturating_sub(before);
        self.credit = if has_worked {
            (self.credit + POLLS_PER_WORK * elapsed).min(CREDIT_MAX)
        } else {
            self.credit.saturating_sub(elapsed)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_disk_polls_through_a_quick_sync_and_then_sleeps() {
        let sleeps_after = |durability, us| {
            let mut idling = Idling::new(Idle::Auto, Duration::from_secs(1)).of_network(durability);
            let now = Instant::from_secs(1);
            let request = Turn { now, busy: true, requests: true, stop: false };
            let empty = Turn {
                now: now + Duration::from_micros(us),
                busy: false,
                requests: false,
                stop: false,
            };
            assert_eq!(idling.after(request, || Instant::MAX), None);
            // The request took no time, so it earns no polling.
            assert_eq!(idling.after(Turn { now, ..empty }, || Instant::MAX), None);
            idling.after(empty, || Instant::MAX).is_some()
        };
        assert_eq!([40, 400].map(|us| sleeps_after(Durability::Memory, us)), [false, true]);
        assert_eq!([400, 600].map(|us| sleeps_after(Durability::Disk, us)), [false, true]);
    }

    #[test]
    fn polling_grows_with_the_work_up_to_a_limit() {
        let polls_for = |work_us: u64| {
            let mut idling = Idling::new(Idle::Auto, Duration::from_secs(1));
            let mut turn = |us, busy| {
                let turn =
                    Turn { now: Instant::from_micros(us), busy, requests: busy, stop: false };
                idling.after(turn, || Instant::MAX)
            };
            turn(1_000, true);
            (0..10_000_u64).find(|idle_us| turn(1_000 + work_us + idle_us, false).is_some())
        };
        assert_eq!([5, 100, 1_000_000].map(polls_for), [45, 200, 2_000].map(Some));
    }
}
