//! All integration tests, in one binary. They may share a process, so a test plants a bug only on its own thread.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod model;
mod timer;
