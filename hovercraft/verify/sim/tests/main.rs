//! All integration tests, in one binary. They may share a process, so a test plants a bug only on its own thread.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod any_bytes;
mod cluster;
mod congestion;
mod faulty;
mod figures;
mod machines;
mod planted_hints;
mod planted_order;
mod planted_progress;
mod planted_refusal;
mod read_index;
mod store;
