//! Process-level code in the server: the shared library's exports and its system calls.

#[allow(unsafe_code, reason = "the only FFI boundary to libc; see its header")]
mod ffi;

pub(crate) use ffi::{EARLY_US, end_with, in_copy, set_clock};
pub use ffi::{clock, fopen, fopen64, gettimeofday};

pub use crate::server::on_load;
