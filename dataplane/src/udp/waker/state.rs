//! The state that a waker shares with a sleeping thread (W1 and W2 in [`super`]). It is one byte, changed only by
//! atomic exchanges.

use crate::sync::{AtomicU8, Ordering};

/// The thread is running, and has not been woken since it last checked for work.
const AWAKE: u8 = 0;
/// The thread is sleeping, or is about to.
const ASLEEP: u8 = 1;
/// The thread was woken, and has not checked for work yet.
const WOKEN: u8 = 2;

/// The state of one thread.
#[derive(Debug)]
pub(crate) struct State(AtomicU8);

impl State {
    /// The state of a running thread.
    pub(crate) fn awake() -> Self {
        Self(AtomicU8::new(AWAKE))
    }

    /// Marks the thread as woken. Returns true if it is sleeping, so that a system call is needed.
    pub(crate) fn wakes(&self) -> bool {
        // The thread that reads this exchange also sees the work that was published before it.
        self.0.swap(WOKEN, Ordering::AcqRel) == ASLEEP
    }

    /// Marks the thread as sleeping. Returns false if it was already woken, and must check for work instead.
    pub(crate) fn sleeps(&self) -> bool {
        let sleeps = self.0.compare_exchange(AWAKE, ASLEEP, Ordering::AcqRel, Ordering::Acquire);
        if sleeps.is_err() {
            self.is_awake();
        }
        sleeps.is_ok()
    }

    /// Marks the thread as running. It must then check all work that was published before.
    pub(crate) fn is_awake(&self) {
        self.0.swap(AWAKE, Ordering::AcqRel);
    }
}
