//! The supervisor's system calls.

#[allow(unsafe_code, reason = "makes system calls")]
mod ffi;

pub(crate) use ffi::{adopt_orphans, cpu_clock_of, memory_file, read_clock, reap, signal_thread};
