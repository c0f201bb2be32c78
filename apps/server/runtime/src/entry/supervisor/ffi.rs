//! Prepares the interception of system calls, and watches the children.

use crate::abi::{SIGCHLD, SIGKILL};
use crate::protocol::INTERRUPT;
use crate::sys::ffi::{RUNTIME_END, RUNTIME_START, exit, process_id, syscall};
use crate::sys::{fatal, must};

/// Makes `rdtsc` fault, and every system call outside the runtime's range raise `SIGSYS`. Children inherit both.
pub(crate) fn intercept() {
    #[repr(C)]
    struct Instruction(u16, u8, u8, u32);
    let filter = [
        // Load the high half of the instruction pointer, and allow the call if it is in the range.
        Instruction(0x20, 0, 0, 12),
        Instruction(0x35, 0, 2, (RUNTIME_START >> 32) as u32),
        Instruction(0x35, 1, 0, (RUNTIME_END >> 32) as u32),
        Instruction(0x06, 0, 0, 0x7fff_0000),
        Instruction(0x06, 0, 0, 0x0003_0000),
    ];
    let program = [filter.len() as u64, filter.as_ptr() as u64];
    // SAFETY: The calls read only the filter. They are PR_SET_TSC, PR_SET_NO_NEW_PRIVS, and `seccomp` without the
    // mitigation of speculative store bypass, which older kernels would turn on for a sandbox.
    unsafe {
        must("intercept rdtsc", syscall(157, [26, 2]));
        must("drop privileges", syscall(157, [38, 1]));
        must("install a seccomp filter", syscall(317, [1, 4, program.as_ptr() as u64]));
    }
}

/// Closes inherited files, chooses the descriptor for replies, and holds back `SIGCHLD` until [`supervise`] reads it.
pub(crate) fn prepare() {
    let (children, no_core) = (1_u64 << (SIGCHLD - 1), [0_u64; 2]);
    // SAFETY: The calls read only these values. They are `close_range`, `lseek`, `dup2`, `rt_sigaction`,
    // `rt_sigprocmask`, `setrlimit` and `umask`.
    unsafe {
        let _ = syscall(436, [3, u32::MAX.into(), 0]);
        // Seeking fails on a pipe. An earlier node passes /dev/null instead.
        if syscall(8, [1, 0, 1]).is_ok() {
            must("duplicate the socket", syscall(33, [0, 1]));
        }
        // An ignored `SIGCHLD` is inherited, and would hide the end of a child.
        must("handle a signal", syscall(13, [SIGCHLD.into(), [0_u64; 4].as_ptr() as u64, 0, 8]));
        must("block a signal", syscall(14, [2, &raw const children as u64, 0, 8]));
        let _ = syscall(160, [4, no_core.as_ptr() as u64]);
        let _ = syscall(95, [0o077]);
    }
}

/// Makes a new child end with the supervisor.
pub(crate) fn follow(supervisor: u64) {
    // SAFETY: PR_SET_PDEATHSIG and `getppid` touch no memory.
    if unsafe { syscall(157, [1, SIGKILL.into()]).and(syscall(110, [])) } != Ok(supervisor) {
        exit(0);
    }
}

/// Returns only by exiting, which ends the server's processes. Frozen copies have left the process group, and go on.
pub(crate) fn supervise() -> ! {
    let [children, interrupts] = [SIGCHLD, INTERRUPT].map(|signal| 1_u64 << (signal - 1));
    // SAFETY: `rt_sigprocmask` and `signalfd4` read their masks.
    let signals = must("watch processes", unsafe {
        must("block a signal", syscall(14, [0, &raw const interrupts as u64, 0, 8]));
        syscall(289, [u64::MAX, &raw const children as u64, 8, 0])
    });
    loop {
        // The node's socket waits for no event, so it reports only its end.
        let (mut watched, mut info) = ([0, signals | 1 << 32], [0_u32; 32]);
        // SAFETY: The calls write only to these arrays. They are `poll`, `read`, `waitid`, `getpgid` and `wait4`.
        unsafe {
            must("watch processes", syscall(7, [watched.as_mut_ptr() as u64, 2, u64::MAX]));
            if watched[0] != 0 {
                fatal(format_args!("it was interrupted"));
            }
            let _ = syscall(0, [signals, info.as_mut_ptr() as u64, 128]);
            while syscall(247, [0, 0, info.as_mut_ptr() as u64, 0x0100_0005, 0]).is_ok()
                && info[4] != 0
            {
                let (child, is_killed, status) = (u64::from(info[4]), info[2] != 1, info[6]);
                let is_ours = syscall(121, [child]) == Ok(process_id());
                if is_ours && is_killed {
                    fatal(format_args!(
                        "signal {status} from outside killed process {child}. Check for a lack of memory"
                    ));
                } else if is_ours && status != 0 {
                    exit(status.into());
                }
                let _ = syscall(61, [child, 0, 0, 0]);
            }
        }
    }
}
