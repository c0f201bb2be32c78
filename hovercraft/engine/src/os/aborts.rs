//! Delays the end of a process that aborts in a read, such as by a stack overflow (design HC5b).
//!
//! The client would otherwise retry that read on one node after another. The handler of `SIGABRT` holds the service's
//! thread, so the other threads treat the read as one that hangs.
//!
//! Invariants:
//! - B1. Only an abort that a read raises on its own thread is held.
//! - B2. The hold ends unless another thread keeps renewing it. The read may own a lock that all other threads need.
//! - B3. The process then ends by `SIGABRT`, with the read's stack in its core dump.

#[allow(unsafe_code, reason = "installs a signal handler and its stack")]
mod ffi;

use core::cell::Cell;
use core::time::Duration;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

pub(crate) use self::ffi::{SignalStack, install_handler};

const STEP: Duration = Duration::from_millis(100);

/// The hold lasts 3 s after a renewal. That covers six retries at the client's default `retry_max`.
const STEPS: u32 = 30;

/// 0 unless a thread is held.
static STEPS_LEFT: AtomicU32 = AtomicU32::new(0);

thread_local! {
    static IS_READING: Cell<bool> = const { Cell::new(false) };
}

/// Marks the start or the end of a read on the calling thread (B1).
#[inline]
pub(crate) fn set_reading(is_reading: bool) {
    IS_READING.set(is_reading);
}

/// Whether a read has aborted, and its thread is held.
pub(crate) fn is_held() -> bool {
    STEPS_LEFT.load(Relaxed) > 0
}

/// B2.
pub(crate) fn renew() {
    let _ = STEPS_LEFT.fetch_update(Relaxed, Relaxed, |left| (left > 0).then_some(STEPS));
}

/// Runs in the signal handler, so it must not allocate or lock.
fn hold_if_reading() {
    if !IS_READING.get() {
        return;
    }
    STEPS_LEFT.store(STEPS, Relaxed);
    while STEPS_LEFT.fetch_sub(1, Relaxed) > 1 {
        std::thread::sleep(STEP);
    }
}
