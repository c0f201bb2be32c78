//! Safe wrappers of the supervisor's system calls.

use std::fs::File;
use std::io;
use std::os::fd::FromRawFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use crate::clock::nanoseconds;

/// A file in memory, which ends with its last descriptor and mapping.
pub(crate) fn memory_file() -> io::Result<File> {
    // SAFETY: the name is a C string, and nothing else owns the new descriptor.
    unsafe {
        match libc::memfd_create(c"virtual-time".as_ptr(), libc::MFD_CLOEXEC) {
            ..0 => Err(io::Error::last_os_error()),
            descriptor => Ok(File::from_raw_fd(descriptor)),
        }
    }
}

/// Makes this process the parent of each descendant whose own parent ends.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    // SAFETY: the option takes a number.
    match unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1_u64) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The ID and status of a child that has ended, if there is one.
pub(crate) fn reap() -> Option<(u32, ExitStatus)> {
    let mut status = 0;
    // SAFETY: the status lives through the call.
    let child = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG | libc::__WALL) };
    (child > 0).then(|| (child.unsigned_abs(), ExitStatus::from_raw(status)))
}

/// The clock of a process's CPU time. `None` if the ID is not that of a main thread.
pub(crate) fn cpu_clock_of(process: u32) -> Option<libc::clockid_t> {
    let mut clock = 0;
    // SAFETY: the clock's ID lives through the call.
    (unsafe { libc::clock_getcpuclockid(process.cast_signed(), &raw mut clock) } == 0)
        .then_some(clock)
}

/// In nanoseconds. `None` for the clock of a process that has ended.
pub(crate) fn read_clock(clock: libc::clockid_t) -> Option<u64> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the time lives through the call.
    (unsafe { libc::clock_gettime(clock, &raw mut time) } == 0).then(|| nanoseconds(time))
}

/// Does nothing if the thread has ended.
pub(crate) fn signal_thread(thread: u32, signal: i32) {
    // SAFETY: the call takes two numbers.
    unsafe { libc::syscall(libc::SYS_tkill, thread, signal) };
}
