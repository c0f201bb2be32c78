//! Keeps DPDK's file descriptors from child processes (E4).
//!
//! DPDK opens devices and memory without `O_CLOEXEC`. A VFIO group can be open only once, so a NIC could not return
//! from a reset while a child has its descriptor.

use std::fs;
use std::os::fd::RawFd;

use super::ffi;

/// Dropping this sets `FD_CLOEXEC` on the descriptors that were opened during its lifetime. A child that another thread
/// starts before that still inherits them.
pub(in crate::dpdk) struct CloseOnExec {
    earlier: Vec<RawFd>,
}

impl CloseOnExec {
    pub(in crate::dpdk) fn begin() -> Self {
        Self { earlier: inheritable().collect() }
    }
}

impl Drop for CloseOnExec {
    fn drop(&mut self) {
        inheritable().filter(|it| !self.earlier.contains(it)).for_each(ffi::close_on_exec);
    }
}

fn inheritable() -> impl Iterator<Item = RawFd> {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    open.filter(|&it| it > libc::STDERR_FILENO && ffi::is_inheritable(it))
}
