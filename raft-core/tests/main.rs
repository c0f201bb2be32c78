//! One program, since building each file by itself takes longer than many a test.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod handed_over;
mod install;
mod paper;
mod protocol_state;
mod rollback;
mod scripts;
mod simulation;
mod support;
mod term_limit;
