//! The handler of `SIGABRT`, and a stack on which it can run after a stack overflow.

use core::ffi::{c_int, c_void};
use core::mem::zeroed;
use core::ptr::{null, null_mut};
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};

/// The process that has installed the handler. A forked child inherits the handler, but not the other threads.
static OWNER: AtomicI32 = AtomicI32::new(0);

/// Returns false if the program has its own action for `SIGABRT`. That action stays.
pub(super) fn install_handler() -> bool {
    // SAFETY: all zero is a valid `sigaction`, and it lives through both calls. The handler has the signature that
    // `SA_SIGINFO` asks for, and calls only functions that are safe in a signal handler.
    unsafe {
        let mut action = zeroed::<libc::sigaction>();
        libc::sigaction(libc::SIGABRT, null(), &raw mut action);
        if action.sa_sigaction != libc::SIG_DFL {
            return false;
        }
        OWNER.store(libc::getpid(), Relaxed);
        action.sa_sigaction = on_abort as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        libc::sigaction(libc::SIGABRT, &raw const action, null_mut()) == 0
    }
}

extern "C" fn on_abort(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: the kernel passes a valid `siginfo_t`. With `SI_TKILL`, it has the sender's process ID.
    let is_own =
        unsafe { (*info).si_code == libc::SI_TKILL && (*info).si_pid() == OWNER.load(Relaxed) };
    if is_own {
        super::hold_if_reading();
    }
    // SAFETY: no pointer is passed. The default action follows this handler's end.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

/// The calling thread's stack for signal handlers, until it is dropped.
///
/// Rust reports a stack overflow in a handler of its own, and aborts there. Its stack may lack room for a second one.
pub(crate) struct SignalStack {
    /// Its pointer keeps this value on its thread.
    previous: libc::stack_t,
    _memory: Vec<u8>,
}

impl SignalStack {
    pub(crate) fn install() -> Self {
        let mut memory = Vec::<u8>::with_capacity(256 << 10);
        let (ss_sp, ss_size) = (memory.as_mut_ptr().cast(), memory.capacity());
        let stack = libc::stack_t { ss_sp, ss_flags: 0, ss_size };
        let mut previous =
            libc::stack_t { ss_sp: null_mut(), ss_flags: libc::SS_DISABLE, ss_size: 0 };
        // SAFETY: both structs live through the call. `drop` takes the memory from the kernel before it is freed.
        unsafe { libc::sigaltstack(&raw const stack, &raw mut previous) };
        Self { previous, _memory: memory }
    }
}

impl Drop for SignalStack {
    fn drop(&mut self) {
        // SAFETY: this is the thread's earlier stack, which lives as long as the thread.
        unsafe { libc::sigaltstack(&raw const self.previous, null_mut()) };
    }
}
