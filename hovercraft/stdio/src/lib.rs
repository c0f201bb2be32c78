//! Console output for HovercRaft's programs.
//!
//! The standard `println!` panics if the reader has closed the pipe, as with `| head -1`, or if the disk is full.
//! Import this crate's macros instead, and wrap `main` in [`run`].
//!
//! ```
//! use stdio::println;
//!
//! println!("{} operations", 12);
//! ```
//!
//! Invariants:
//! - O1. A closed pipe is not an error. Further output is discarded, and the program continues with its other work,
//!   such as writing files and cleaning up.
//! - O2. Any other write error loses output. It is reported once on standard error, and the exit status is not 0.
//! - O3. If JSON was requested, a program that fails without any output prints
//!   `{"ok":false,"error":"failed","message":…}`. The message is the text that also went to standard error.
#![forbid(unsafe_code)]

pub mod help;

use core::fmt::{Arguments, Write as _};
use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;

/// Standard output is open, as far as is known.
const OPEN: u8 = 0;
/// The reader has closed the pipe.
const CLOSED: u8 = 1;
/// Output was lost.
const LOST: u8 = 2;

static OUT: AtomicU8 = AtomicU8::new(OPEN);

/// Something was printed.
static PRINTED: AtomicBool = AtomicBool::new(false);

/// The text written to standard error, if a failure must be reported as JSON (O3).
static ERROR_TEXT: Mutex<Option<String>> = Mutex::new(None);

/// `print!` that never panics.
#[macro_export]
macro_rules! print {
    ($($argument:tt)*) => { $crate::out(::core::format_args!($($argument)*)) };
}

/// `println!` that never panics.
#[macro_export]
macro_rules! println {
    () => { $crate::out(::core::format_args!("\n")) };
    ($($argument:tt)*) => { $crate::out(::core::format_args!("{}\n", ::core::format_args!($($argument)*))) };
}

/// `eprint!` that never panics.
#[macro_export]
macro_rules! eprint {
    ($($argument:tt)*) => { $crate::error(::core::format_args!($($argument)*)) };
}

/// `eprintln!` that never panics.
#[macro_export]
macro_rules! eprintln {
    () => { $crate::error(::core::format_args!("\n")) };
    ($($argument:tt)*) => { $crate::error(::core::format_args!("{}\n", ::core::format_args!($($argument)*))) };
}

/// Whether the command line contains `--json`. For programs in which that option has no value.
#[must_use]
pub fn is_json_typed() -> bool {
    std::env::args_os().take_while(|word| word != "--").any(|word| word == "--json")
}

/// Sets whether a failure is reported as JSON (O3).
pub fn fail_in_json(wanted: bool) {
    if let Ok(mut error_text) = ERROR_TEXT.lock() {
        *error_text = wanted.then(String::new);
    }
}

/// Writes text to standard output and flushes it.
pub fn out(text: Arguments<'_>) {
    write(|out| out.write_fmt(text));
}

/// Writes arbitrary bytes to standard output.
pub fn bytes(bytes: &[u8]) {
    write(|out| out.write_all(bytes));
}

fn write(what: impl FnOnce(&mut io::StdoutLock<'_>) -> io::Result<()>) {
    if !is_read() {
        return;
    }
    PRINTED.store(true, Ordering::Relaxed);
    let mut out = io::stdout().lock();
    let written = what(&mut out);
    drop(out);
    wrote(written);
}

/// Records the result of a write to standard output.
fn wrote(written: io::Result<()>) {
    match written.and_then(|()| io::stdout().flush()) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => OUT.store(CLOSED, Ordering::Relaxed),
        Err(why) => {
            OUT.store(LOST, Ordering::Relaxed);
            error(format_args!("standard output: {why}\n"));
        }
    }
}

/// Writes to standard error. A failure is ignored, because it cannot be reported.
pub fn error(text: Arguments<'_>) {
    save_error(text);
    let _ = io::stderr().lock().write_fmt(text);
}

/// Saves error text for the JSON report (O3).
fn save_error(text: Arguments<'_>) {
    if let Ok(mut error_text) = ERROR_TEXT.lock()
        && let Some(error_text) = &mut *error_text
    {
        let _ = error_text.write_fmt(text);
    }
}

/// Runs a program on its parsed command line and returns the exit status. `wrong` is the status for an invalid command
/// line. A request for help or the version prints it and succeeds.
pub fn run<T>(
    typed: Result<T, clap::Error>,
    wrong: u8,
    program: impl FnOnce(T) -> ExitCode,
) -> ExitCode {
    end(typed.map_or_else(|error| shown(&error, wrong), program))
}

/// Prints a clap error, help text or version, and returns the matching exit status.
pub fn shown(error: &clap::Error, wrong: u8) -> ExitCode {
    let words = error.to_string();
    // Without the usage that follows.
    let words = words.split("\n\n").next().unwrap_or_default();
    save_error(format_args!("{}", words.strip_prefix("error: ").unwrap_or(words)));
    wrote(error.print());
    if error.use_stderr() { ExitCode::from(wrong) } else { ExitCode::SUCCESS }
}

/// Checks at startup that a program's output files are writable, so that a wrong path cannot waste a long run.
///
/// The files are left unchanged. Pipes are skipped, because their readers would see end of file.
///
/// # Errors
///
/// The first file that is not writable, and the reason.
pub fn can_write<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> io::Result<()> {
    for file in files {
        let found = fs::metadata(file);
        if found.as_ref().is_ok_and(|found| !found.is_file()) {
            continue;
        }
        let tried = File::options().create(true).append(true).open(file);
        let left = tried.and_then(|_| if found.is_err() { fs::remove_file(file) } else { Ok(()) });
        left.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot write {}: {error}", file.display()))
        })?;
    }
    Ok(())
}

/// Whether further output can still be delivered.
#[must_use]
pub fn is_read() -> bool {
    OUT.load(Ordering::Relaxed) == OPEN
}

/// Returns the final exit status, which is `status` unless output was lost (O2). Reports a failure as JSON if that was
/// requested (O3).
pub fn end(status: ExitCode) -> ExitCode {
    let error_text = ERROR_TEXT.lock().ok().and_then(|mut error_text| error_text.take());
    if let Some(error_text) = error_text
        && status != ExitCode::SUCCESS
        && !PRINTED.load(Ordering::Relaxed)
    {
        let report =
            serde_json::json!({"ok": false, "error": "failed", "message": error_text.trim()});
        out(format_args!("{report}\n"));
    }
    let lost = OUT.load(Ordering::Relaxed) == LOST;
    if lost && status == ExitCode::SUCCESS { ExitCode::FAILURE } else { status }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_tried_is_left_as_it_is() {
        let directory = tempfile::tempdir().expect("a new directory");
        let [new, old, nowhere] =
            ["new", "old", "no/where"].map(|name| directory.path().join(name));
        fs::write(&old, "kept").expect("written");
        assert!(can_write([&new, &old]).is_ok() && !new.exists());
        assert_eq!(fs::read(&old).expect("read"), b"kept");
        let refused = can_write([&nowhere]).expect_err("no such directory").to_string();
        assert!(refused.starts_with("cannot write ") && refused.contains("no/where"), "{refused}");
        assert!(can_write([&PathBuf::from("/dev/null")]).is_ok());
    }
}
