//! The program's start, the way from the server into the kernel, and the turn that passes between processes.

#[expect(unsafe_code, reason = "assembly, signal handlers and shared memory")]
mod ffi;
mod heap;
mod supervisor;

pub(crate) use ffi::{
    GATE, TURNS, dismiss, features, fork_frozen, fork_process, is_turn_free, save_heap,
    take_bus_error,
};
