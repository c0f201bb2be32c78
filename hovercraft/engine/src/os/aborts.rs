//! Delays the end of a process that aborts in a read, such as by a stack overflow (design HC5b).
//!
//! The client would otherwise retry that read on one node after another. The handler of `SIGABRT` holds the aborting
//! thread, so the other threads treat the read as one that hangs.
//!
//! Invariants:
//! - B1. An abort is held only while the service is in a read, which may use threads of its own. A signal from another
//!   process is not held.
//! - B2. The hold ends unless another thread keeps renewing it. The read may own a lock that all other threads need.
//! - B3. The process then ends by `SIGABRT`, with the read's stack in its core dump.

#[allow(unsafe_code, reason = "installs a signal handler and its stack")]
mod ffi;

use core::time::Duration;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread;

pub(crate) use self::ffi::SignalStack;

const STEP: Duration = Duration::from_millis(100);

/// The hold lasts 3 s after a renewal. That covers six retries at the client's default `retry_max`.
const STEPS: u32 = 30;

/// 0 unless a thread is held.
static STEPS_LEFT: AtomicU32 = AtomicU32::new(0);

static IS_READING: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Holds aborts while this flag is set. Returns false if the program has its own action for `SIGABRT`.
pub(crate) fn watch(is_reading: &Arc<AtomicBool>) -> bool {
    IS_READING.get_or_init(|| Arc::clone(is_reading));
    ffi::install_handler()
}

/// Whether a read has aborted, and its thread is held.
pub(crate) fn is_held() -> bool {
    STEPS_LEFT.load(Relaxed) > 0
}

/// B2.
pub(crate) fn renew() {
    let _ = STEPS_LEFT.try_update(Relaxed, Relaxed, |left| (left > 0).then_some(STEPS));
}

/// Runs in the signal handler, so it must not allocate or lock.
fn hold_if_reading() {
    let is_reading = || IS_READING.get().is_some_and(|it| it.load(Relaxed));
    if !is_reading() {
        return;
    }
    // Of several threads that abort, the first one counts the time.
    let is_first = STEPS_LEFT.compare_exchange(0, STEPS, Relaxed, Relaxed).is_ok();
    while is_reading() && STEPS_LEFT.fetch_sub(is_first.into(), Relaxed) > 1 {
        thread::sleep(STEP);
    }
}
