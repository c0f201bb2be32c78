//! What a node needs from the operating system: threads, signals, standard error, the allocator and the service manager.

pub(crate) mod aborts;
pub(crate) mod allocator;
pub(crate) mod cgroups;
#[allow(unsafe_code, reason = "calls libc: see the header of the module")]
pub mod ffi;
pub(crate) mod memory;
pub mod notify;
pub mod predecessor;
pub(crate) mod stderr;
pub mod threads;
pub(crate) mod wall_clock;
