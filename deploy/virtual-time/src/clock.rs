//! The virtual clock, in a file that the supervisor and all processes of the command map. Times are in nanoseconds.

use core::sync::atomic::{AtomicU32, AtomicU64};

#[allow(unsafe_code, reason = "maps the file")]
mod ffi;

pub(crate) use ffi::map;

/// The environment variable with the path of the file.
pub(crate) const FILE_VARIABLE: &str = "VIRTUAL_TIME_FILE";

/// Ends the wait of a thread. Programs ignore this signal by default.
pub(crate) const WAKE_SIGNAL: i32 = libc::SIGURG;

/// The filter allows `rt_sigtimedwait` with this value in an unused argument, so that the library can make that call.
pub(crate) const EXEMPT: u64 = 0x7669_7274_7561_6c21;

/// Linux has no thread ID of this value or above.
const THREAD_IDS: usize = 1 << 22;

/// The contents of the file. It is sparse, so only the entries in use take memory.
#[repr(C)]
pub(crate) struct Clock {
    /// The value of `CLOCK_MONOTONIC`.
    pub(crate) now: AtomicU64,
    /// `CLOCK_REALTIME` is this much ahead.
    pub(crate) realtime_offset: AtomicU64,
    waits: [Wait; THREAD_IDS],
}

/// The timed wait of one thread.
#[repr(C)]
pub(crate) struct Wait {
    /// Its end, or 0 if the thread is in no timed wait.
    pub(crate) deadline: AtomicU64,
    /// How often the thread has handled [`WAKE_SIGNAL`].
    pub(crate) wake_ups: AtomicU32,
}

impl Clock {
    pub(crate) fn wait_of(&self, thread: u32) -> &Wait {
        &self.waits[thread as usize]
    }
}

/// A negative time counts as zero.
pub(crate) fn nanoseconds(time: libc::timespec) -> u64 {
    let [seconds, rest] = [time.tv_sec, time.tv_nsec].map(|it| u64::try_from(it).unwrap_or(0));
    seconds.saturating_mul(1_000_000_000).saturating_add(rest)
}
