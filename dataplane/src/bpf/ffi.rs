//! A BPF array in this process' memory. The kernel writes it at any time, so it is seen as atomics only.

use core::ops::Deref;
use core::sync::atomic::AtomicU64;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// The words of an array; it lives as long as they do.
#[derive(Debug)]
pub(super) struct Mapped {
    first: *mut AtomicU64,
    words: usize,
}

// SAFETY: the mapping belongs to this value as a box would, and holds atomics.
unsafe impl Send for Mapped {}
// SAFETY: as above.
unsafe impl Sync for Mapped {}

impl Mapped {
    /// The kernel refuses more than the array has.
    pub(super) fn new(array: BorrowedFd<'_>, words: usize) -> io::Result<Self> {
        let (anywhere, access) = (core::ptr::null_mut(), libc::PROT_READ | libc::PROT_WRITE);
        // SAFETY: a new mapping where the kernel chooses: no memory of ours changes.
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
        // SAFETY: so many words are mapped from the beginning of a page on until the drop, and any bits are a value.
        unsafe { core::slice::from_raw_parts(self.first, self.words) }
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        // SAFETY: mapped by `new` with this length, and borrowed by nobody.
        unsafe { libc::munmap(self.first.cast(), self.words * 8) };
    }
}
