//! Takes over the socket that the watchdog has inherited.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::{FromRawFd as _, RawFd};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Fails unless the descriptor is a socket and no standard stream. It succeeds at most once.
pub(super) fn inherited_socket(descriptor: RawFd) -> io::Result<UnixStream> {
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    let is_socket = fs::metadata(format!("/proc/self/fd/{descriptor}"))?.file_type().is_socket();
    if descriptor <= 2 || !is_socket || IS_TAKEN.swap(true, Relaxed) {
        return Err(ErrorKind::InvalidInput.into());
    }
    // SAFETY: The descriptor is open. The watchdog creates no socket before this call, so nothing else owns it.
    Ok(unsafe { UnixStream::from_raw_fd(descriptor) })
}
