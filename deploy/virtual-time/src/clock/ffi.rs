//! Maps the file of the clock.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

use super::Clock;

/// Maps the file until the process ends. An empty file gets its full length first.
pub(crate) fn map(file: &File) -> io::Result<&'static Clock> {
    let len = size_of::<Clock>();
    if file.metadata()?.len() < len as u64 {
        file.set_len(len as u64)?;
    }
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so no existing mapping changes.
    let address = unsafe {
        libc::mmap(core::ptr::null_mut(), len, access, libc::MAP_SHARED, file.as_raw_fd(), 0)
    };
    if address == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the mapping is aligned to a page, has the size of a `Clock`, and is never removed. A `Clock` has only
    // atomic integers, so any contents are valid and other processes may write them.
    Ok(unsafe { &*address.cast::<Clock>() })
}
