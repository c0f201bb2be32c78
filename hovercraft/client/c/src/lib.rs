//! `libhovercraft_c`: the client behind the functions of `hovercraft.h`, which says how they are used.
//!
//! Invariants:
//! - C1. What an outcome points to belongs to its client, until the next call that gives outcomes.
//! - C2. NULL and lengths that cannot be are refused, not followed; everything else that a C program may do wrong is its own.
#![deny(unsafe_code)]

mod calls;
#[allow(unsafe_code, reason = "pointers of C programs; see its header")]
mod ffi;
mod options;
