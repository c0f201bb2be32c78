//! Sets the timer slack of a waiting thread.

use core::cell::Cell;

thread_local! {
    static ASKED: Cell<bool> = const { Cell::new(false) };
}

/// Minimizes the calling thread's timer slack, which otherwise extends each sleep by up to 50 microseconds. Only the
/// first call on a thread makes a system call.
pub(super) fn wake_on_time() {
    if !ASKED.replace(true) {
        // SAFETY: the call takes no pointer, affects only this thread's timers, and cannot fail with these arguments.
        unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1_u64) };
    }
}
