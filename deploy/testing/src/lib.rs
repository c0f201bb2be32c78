//! Reports from a test to `deploy/test.sh`: a check was skipped, or a time limit was missed.
//!
//! The test run starts each test through `deploy/testing/runner.sh`. A test that panics or crashes fails the run and is never
//! repeated. A test is repeated only if it passed all its assertions and missed a time limit, which a stalled machine can
//! cause. [`timely!`] therefore records the miss and lets the test continue to its remaining assertions.
//!
//! Without the runner, a missed time limit panics. Plain `cargo test` only prints it, because that command runs other
//! tests beside one that measures time. It gets `HOVERCRAFT_TIME_LIMITS=warn` from `.cargo/config.toml`.
//!
//! The crate also has what the tests of several crates share: [`scripts`], [`Page`], [`Random`], [`reserve_port`] and
//! [`shared_library`].
#![forbid(unsafe_code)]

mod libraries;
mod page;
mod ports;
mod random;
pub mod scripts;

use core::fmt::Display;
use std::fs::File;
use std::io::Write as _;
use std::panic::Location;

pub use libraries::shared_library;
pub use page::Page;
pub use ports::reserve_port;
pub use random::Random;

/// Names the file that the runner reads after the test. Each line is a kind, a tab and a text.
const NOTES_VARIABLE: &str = "HOVERCRAFT_TEST_NOTES";

/// Reports that the test, or a part of it, does not run on this machine.
pub fn skip(reason: impl Display) {
    note("skipped", &reason);
}

/// Skips the rest of the test unless all these programs are installed.
#[macro_export]
macro_rules! needs {
    ($($program:expr),+) => {
        if !($($crate::has($program))&&+) {
            return;
        }
    };
}

/// Returns whether a program is on `PATH`. If it is not, this reports a skip.
#[must_use]
pub fn has(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).any(|directory| directory.join(program).is_file());
    if !found {
        skip(format_args!("{program} is not installed"));
    }
    found
}

/// Checks a condition that depends on the speed of the machine: a duration, a rate, or the absence of a timeout.
///
/// It takes the same arguments as `assert!`, and the message is required. Never use it for an answer, a state or an exit status.
#[macro_export]
macro_rules! timely {
    ($condition:expr, $($message:tt)+) => {
        match $condition {
            true => {}
            false => $crate::late(format_args!($($message)+)),
        }
    };
}

/// Reports a missed time limit. See [`timely!`].
///
/// # Panics
///
/// When the test was not started by the runner, unless `HOVERCRAFT_TIME_LIMITS` is `warn`.
#[track_caller]
pub fn late(what: impl Display) {
    let text = format!("{}: {what}", Location::caller());
    let only_warns = std::env::var_os("HOVERCRAFT_TIME_LIMITS").is_some_and(|mode| mode == "warn");
    assert!(note("late", &text) || only_warns, "missed a time limit at {text}");
}

/// Returns whether a runner received the note.
fn note(kind: &str, text: &dyn Display) -> bool {
    let line = format!("{kind}\t{}\n", text.to_string().replace(['\n', '\t'], " "));
    // `eprint!` would be captured by the test harness.
    let _closed = std::io::stderr().write_all(line.as_bytes());
    let Some(path) = std::env::var_os(NOTES_VARIABLE) else { return false };
    let written = File::options()
        .append(true)
        .open(&path)
        .and_then(|mut file| file.write_all(line.as_bytes()));
    assert!(written.is_ok(), "cannot append to {}: {written:?}", path.display());
    true
}
