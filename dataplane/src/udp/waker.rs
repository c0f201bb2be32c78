//! Wakes a thread that sleeps on its sockets.
//!
//! Invariants:
//! - W1. A wake before or during a sleep ends that sleep. The state changes only by atomic exchanges, so one of the two
//!   sides sees the other.
//! - W2. A wake makes a system call only if the thread is sleeping.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use super::ffi;
use state::State;

mod state;

/// Interrupts the current or the next wait of the queue that it came from.
///
/// Publish the work first, and then wake. The woken thread checks for work after its wait. Waking a thread that is not
/// sleeping costs one atomic exchange.
#[derive(Clone, Debug)]
pub struct Waker(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    counter: OwnedFd,
    state: State,
}

impl Waker {
    pub(crate) fn new() -> io::Result<Self> {
        let counter = ffi::event_counter()?;
        Ok(Self(Arc::new(Shared { counter, state: State::awake() })))
    }

    /// Interrupts the queue's current or next wait.
    pub fn wake(&self) {
        if self.0.state.wakes() {
            ffi::raise(self.0.counter.as_fd());
        }
    }

    /// Sleeps until it is woken or `at_most` has elapsed. Returns true if the eventfd is readable.
    #[cfg(feature = "dpdk")]
    pub(crate) fn sleep(&self, at_most: core::time::Duration) -> bool {
        let counter = core::iter::once(self.counter());
        ffi::wait_for(counter, ffi::Readiness::Readable, at_most) == Some(1)
    }

    /// The eventfd that the waiting thread polls.
    pub(super) fn counter(&self) -> BorrowedFd<'_> {
        self.0.counter.as_fd()
    }

    /// Announces that the thread is about to sleep. Returns false if it was already woken, and must check for work
    /// instead.
    pub(crate) fn sleeps(&self) -> bool {
        self.0.state.sleeps()
    }

    /// Announces that the thread has slept, and will check all work that was published before this call. `raised`
    /// states whether it found the eventfd readable.
    pub(crate) fn is_awake(&self, raised: bool) {
        if raised {
            ffi::lower(self.0.counter.as_fd());
        }
        // A packet can end the sleep after a waker has set the state, but before it has signaled the eventfd. The late
        // signal causes one spurious wake-up, which resets the eventfd.
        self.0.state.is_awake();
    }
}

#[cfg(test)]
mod tests {
    use core::sync::atomic::{AtomicU64, Ordering};
    use core::time::Duration;
    use std::thread;

    use super::*;
    use crate::udp::ffi::Readiness;

    const ENDLESS: Duration = Duration::from_secs(30);

    /// Whether the counter is readable.
    fn is_raised(waker: &Waker) -> bool {
        let counter = core::iter::once(waker.counter());
        ffi::wait_for(counter, Readiness::Readable, Duration::ZERO) == Some(1)
    }

    #[test]
    fn w2_a_thread_that_does_not_sleep_is_woken_without_the_kernel() {
        let waker = Waker::new().unwrap();
        waker.wake();
        waker.wake();
        assert!(!is_raised(&waker));
        assert!(!waker.sleeps(), "W1: woken before");
        assert!(waker.sleeps());
        waker.wake();
        assert!(is_raised(&waker));
        waker.is_awake(true);
        assert!(!is_raised(&waker));
    }

    #[test]
    fn a_late_raise_ends_one_sleep_more() {
        let waker = Waker::new().unwrap();
        assert!(waker.sleeps());
        waker.wake();
        // The thread polled the eventfd just before the signal.
        waker.is_awake(false);
        assert!(waker.sleeps() && is_raised(&waker));
        waker.is_awake(true);
        assert!(waker.sleeps() && !is_raised(&waker));
    }

    /// Two threads pass a number back and forth. A lost wake would leave both asleep.
    #[test]
    fn w1_no_wake_is_lost() {
        const TURNS: u64 = 20_000;
        let (mine, yours) = (Waker::new().unwrap(), Waker::new().unwrap());
        let value = AtomicU64::new(0);
        let play = |own: &Waker, other: &Waker, parity: u64| {
            loop {
                let seen = value.load(Ordering::Acquire);
                if seen >= TURNS {
                    other.wake();
                    return;
                }
                if seen % 2 == parity {
                    value.store(seen + 1, Ordering::Release);
                    other.wake();
                    continue;
                }
                if own.sleeps() {
                    let counter = core::iter::once(own.counter());
                    let ready = ffi::wait_for(counter, Readiness::Readable, ENDLESS);
                    assert_ne!(ready, Some(0), "the wake was lost");
                    own.is_awake(ready == Some(1));
                }
            }
        };
        thread::scope(|scope| {
            scope.spawn(|| play(&mine, &yours, 0));
            scope.spawn(|| play(&yours, &mine, 1));
        });
        assert!(value.load(Ordering::Acquire) >= TURNS);
    }
}
