//! The error for a back end that could not start.

use core::net::SocketAddr;
use std::io;

use thiserror::Error;

/// The operating system refused an operation while a back end was starting.
#[derive(Debug, Error)]
#[error("{address}: cannot {operation}: {cause}; {remedy}")]
pub struct BackendError {
    /// The address concerned.
    pub address: SocketAddr,
    /// The operation that failed.
    pub operation: &'static str,
    /// The operating system's error.
    pub cause: io::Error,
    /// The suggested remedy.
    pub remedy: &'static str,
}
