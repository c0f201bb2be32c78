//! `libhovercraft_c`: the C API of the client. `hovercraft.h` documents it.
//!
//! Invariants:
//! - C1. The memory that an outcome points to belongs to its client. It is valid until the next call that returns
//!   outcomes. The same holds for listeners and readers.
//! - C2. NULL pointers and impossible lengths are rejected. Any other misuse is the caller's responsibility.
#![deny(unsafe_code)]

mod calls;
#[allow(unsafe_code, reason = "pointers of C programs; see its header")]
mod ffi;
mod options;
mod streams;
