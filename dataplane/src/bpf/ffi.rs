//! A BPF array that is mapped into this process. The kernel may write it at any time, so all accesses are atomic.

use core::ops::Deref;
use core::sync::atomic::AtomicU64;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// The 64-bit words of a BPF array. The mapping keeps the array alive.
#[derive(Debug)]
pub(super) struct Mapped {
    first: *mut AtomicU64,
    words: usize,
}

// SAFETY: this value owns the mapping as a `Box` would, and the mapping contains only atomics.
unsafe impl Send for Mapped {}
// SAFETY: as above.
unsafe impl Sync for Mapped {}

impl Mapped {
    /// Maps the array. The kernel refuses if `words` exceeds the array's size.
    pub(super) fn new(array: BorrowedFd<'_>, words: usize) -> io::Result<Self> {
        let (anywhere, access) = (core::ptr::null_mut(), libc::PROT_READ | libc::PROT_WRITE);
        // SAFETY: the kernel chooses the address of the new mapping, so no existing memory changes.
        let first = unsafe {
            libc::mmap(anywhere, words * 8, access, libc::MAP_SHARED, array.as_raw_fd(), 0)
        };
        if first == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { first: first.cast(), words })
    }
}

impl Deref for Mapped {
    type Target = [AtomicU64];

    fn deref(&self) -> &[AtomicU64] {
        // SAFETY: the mapping is page-aligned, has `self.words` words and exists until the drop. Every bit pattern is
        // valid.
        unsafe { core::slice::from_raw_parts(self.first, self.words) }
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        // SAFETY: `new` created the mapping with this length, and it is no longer borrowed.
        unsafe { libc::munmap(self.first.cast(), self.words * 8) };
    }
}
