//! Certificate files.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod files;
