//! The library that `virtual-time` preloads into each process of its command. `main.rs` describes the whole.
//!
//! It replaces `clock_gettime`. It also handles the `SIGSYS` that the supervisor's filter raises for a system call with a
//! timeout. The handler publishes the deadline, and repeats the call without a timeout. The supervisor interrupts that
//! call when the virtual clock has reached the deadline.
#![doc = include_str!("../README.md")]
#![cfg(target_arch = "x86_64")]
#![deny(unsafe_code)]

mod clock;
#[allow(unsafe_code, reason = "replaces functions of the C library, and makes system calls")]
mod ffi;
