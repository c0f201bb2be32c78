//! `virtual-time COMMAND...` runs a command and all its descendants on one virtual clock.
//!
//! The clock advances in two ways. While any thread is busy, it advances by the CPU time that those processes use.
//! While all threads sleep, it jumps in steps of 10 ms. A test therefore does not wait for timeouts, and
//! a stall of the machine or of a disk does not make them expire. The programs, sockets and files are the real ones, and
//! the kernel still chooses the order of the threads.
//!
//! | file | job |
//! |---|---|
//! | `clock.rs` | the shared time, and each thread's deadline |
//! | `supervisor.rs` | starts the command, and advances the clock |
//! | `threads.rs` | finds the command's threads and their states |
//! | `filter.rs` | selects the system calls that have a timeout |
//! | `lib.rs`, `ffi.rs` | the preloaded library, which performs those calls |
//!
//! The crate's README lists the limits.
#![deny(unsafe_code)]

use core::error::Error;
use core::fmt;
use std::env;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitCode, ExitStatus};

#[cfg(target_arch = "x86_64")]
mod clock;
#[cfg(target_arch = "x86_64")]
mod filter;
#[cfg(target_arch = "x86_64")]
mod os;
#[cfg(target_arch = "x86_64")]
mod supervisor;
#[cfg(target_arch = "x86_64")]
mod threads;

#[cfg(target_arch = "x86_64")]
use supervisor::run;

/// The exit status for a failure of this program, as with `env` and `timeout`.
const FAILED: u8 = 125;

/// The exit status on a machine that cannot run this program: `EX_UNAVAILABLE`.
const UNSUPPORTED: u8 = 69;

type Failure = Box<dyn Error + Send + Sync>;

/// What this machine lacks.
#[derive(Debug)]
struct Unsupported(String);

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for Unsupported {}

fn main() -> ExitCode {
    let mut arguments = env::args_os().skip(1);
    let Some(program) = arguments.next().filter(|it| it != "--help") else {
        eprintln!("usage: virtual-time COMMAND [ARGUMENT]...");
        return ExitCode::from(FAILED);
    };
    let mut command = Command::new(program);
    command.args(arguments);
    match run(command) {
        Ok(status) => ExitCode::from(code_of(status)),
        Err(error) => {
            eprintln!("virtual-time: {error}");
            ExitCode::from(if error.is::<Unsupported>() { UNSUPPORTED } else { FAILED })
        }
    }
}

/// A signal is reported as a shell does it.
fn code_of(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILED)
}

#[cfg(not(target_arch = "x86_64"))]
fn run(_: Command) -> Result<ExitStatus, Failure> {
    Err(Unsupported("it needs an x86-64 CPU".to_owned()).into())
}
