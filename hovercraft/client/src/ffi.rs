//! Detects a `fork` without a system call.

use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};

static FORKS: AtomicU64 = AtomicU64::new(0);

extern "C" fn in_child() {
    FORKS.fetch_add(1, Ordering::Relaxed);
}

/// The identity of a process across `fork`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process(u64);

impl Process {
    /// The current process.
    pub(crate) fn current() -> Self {
        static REGISTERED: Once = Once::new();
        REGISTERED.call_once(|| {
            // SAFETY: the handler only changes an atomic, which is allowed in the child of a threaded process.
            let status = unsafe { libc::pthread_atfork(None, None, Some(in_child)) };
            assert_eq!(status, 0, "no memory for a fork handler");
        });
        Self(FORKS.load(Ordering::Relaxed))
    }

    /// The number of forks between the first process that used this library and this one, modulo 256.
    pub(crate) fn generation(self) -> u8 {
        self.0.to_le_bytes()[0]
    }

    /// Whether the caller runs in a child of it.
    #[inline]
    pub(crate) fn has_forked(self) -> bool {
        FORKS.load(Ordering::Relaxed) != self.0
    }
}

/// Runs `test` in a child process. Returns whether it ended without a panic.
#[cfg(test)]
pub(crate) fn passes_in_child(test: impl FnOnce()) -> bool {
    // SAFETY: the child runs only `test`, and exits without the parent's exit handlers. `status` outlives the call.
    unsafe {
        let (child, mut status) = (libc::fork(), -1);
        if child == 0 {
            let result = std::panic::catch_unwind(core::panic::AssertUnwindSafe(test));
            libc::_exit(result.is_err().into());
        }
        child > 0 && libc::waitpid(child, &raw mut status, 0) == child && status == 0
    }
}
