//! The receive and transmit queues of a port.

#[allow(unsafe_code, reason = "calls DPDK; see its header")]
mod ffi;

pub(super) use ffi::{Counts, Source, queues};
pub use ffi::{RxQueue, TxQueue};
