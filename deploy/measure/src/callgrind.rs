//! Runs a program under valgrind's callgrind and reads its instruction counts.
//!
//! There are two ways to exclude setup and teardown. Run the program with two amounts of work and subtract
//! ([`Counts::minus`]). Or count only while one function is on the stack (`toggle`). That function must not be inlined.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Output};
use std::{fs, io};

use thiserror::Error;

mod parse;
mod sources;

/// Instructions executed in user space by one run, all threads together.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    /// The total number of instructions.
    pub total: u64,
    /// Counts by function name: demangled, with its path and without a hash. Inlined functions count for their callers.
    /// Deeper levels of a recursion are separate entries whose names end in `'2`.
    pub functions: BTreeMap<String, Function>,
    /// Counts by source file of the workspace, wherever its lines were inlined. External code (the standard library,
    /// libc) counts for the file that called it. The remainder has the empty name.
    pub sources: BTreeMap<String, u64>,
}

/// One function's share of [`Counts`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Function {
    /// Times it was called while counting.
    pub calls: u64,
    /// Instructions in its own code.
    pub own: u64,
    /// Instructions including its callees. The figure is too high for functions in an indirect recursion.
    pub inclusive: u64,
}

/// The key in [`Counts::sources`] for DPDK's libraries, and for code that its headers inline into C files.
pub const DPDK: &str = "DPDK";

/// A failure to count instructions.
#[derive(Debug, Error)]
pub enum Error {
    /// Valgrind is not installed.
    #[error(
        "valgrind is missing, and is needed to count instructions. On Debian: apt-get install valgrind"
    )]
    Missing,
    /// Callgrind could not be started, or its output could not be read.
    #[error("running {} under callgrind: {error}", .program.display())]
    Io {
        /// The program to run.
        program: PathBuf,
        /// The I/O error.
        error: io::Error,
    },
    /// The program failed under callgrind.
    #[error("{} under callgrind: {status}: {stderr}", .program.display())]
    Failed {
        /// The program that was run.
        program: PathBuf,
        /// Its exit status.
        status: process::ExitStatus,
        /// Its standard output and standard error.
        stderr: String,
    },
    /// Callgrind's output cannot be parsed, or no function matching `toggle` was called.
    #[error("callgrind's counts of {}: {what}", .program.display())]
    Unreadable {
        /// The program that was run.
        program: PathBuf,
        /// The invalid line, or what is missing.
        what: String,
    },
}

impl Counts {
    /// Subtracts the counts of a shorter run. Functions without a difference are omitted.
    ///
    /// # Panics
    ///
    /// If the other run has more instructions.
    #[must_use]
    pub fn minus(&self, shorter: &Self) -> Self {
        assert!(self.total >= shorter.total, "{} is more than {}", shorter.total, self.total);
        let mut functions = self.functions.clone();
        for (name, less) in &shorter.functions {
            if let Some(function) = functions.get_mut(name) {
                function.calls = function.calls.saturating_sub(less.calls);
                function.own = function.own.saturating_sub(less.own);
                function.inclusive = function.inclusive.saturating_sub(less.inclusive);
            }
        }
        functions.retain(|_, function| *function != Function::default());
        let mut sources = self.sources.clone();
        for (name, less) in &shorter.sources {
            if let Some(source) = sources.get_mut(name) {
                *source = source.saturating_sub(*less);
            }
        }
        Self { total: self.total - shorter.total, functions, sources }
    }

    /// The counts of the function whose name, without generic arguments, is `path` or ends with `::` and `path`.
    ///
    /// Several matches, such as instances of a generic function, are summed. No match gives zeros.
    #[must_use]
    pub fn function(&self, path: &str) -> Function {
        let mut sum = Function::default();
        for (name, function) in &self.functions {
            let name = parse::without_generics(name);
            if name.strip_suffix(path).is_some_and(|rest| rest.is_empty() || rest.ends_with("::")) {
                sum.calls += function.calls;
                sum.own += function.own;
                sum.inclusive += function.inclusive;
            }
        }
        sum
    }
}

/// Whether this machine has callgrind.
#[must_use]
pub fn available() -> bool {
    let version = Command::new("valgrind").args(["--tool=callgrind", "--version"]).output();
    version.is_ok_and(|output| output.status.success())
}

/// The reason why instructions cannot be counted on this machine, or `None` if they can.
#[must_use]
pub fn missing() -> Option<String> {
    (!available()).then(|| Error::Missing.to_string())
}

/// Runs `program` with `args` under callgrind, in the caller's environment. It runs about 50 times slower.
///
/// `toggle` is a callgrind pattern for function names, in which `*` matches anything. If it is given, instructions are
/// counted only while a matching function is on the stack. A nested match turns counting off again. Names include
/// generic arguments, so a pattern that ends in `*` can also match the users of the function's closures.
///
/// # Errors
///
/// See [`enum@Error`]. A program that fails is also an error.
pub fn instructions(program: &Path, args: &[&str], toggle: Option<&str>) -> Result<Counts, Error> {
    let text = run(program, args, toggle, &[])?;
    let unreadable = |what| Error::Unreadable { program: program.into(), what };
    let counts = parse::counts(&text).map_err(unreadable)?;
    if counts.total == 0 {
        let what = format!("nothing was counted: no function {} was called", toggle.unwrap_or("*"));
        return Err(unreadable(what));
    }
    Ok(counts)
}

/// Like [`instructions`], but counts the reads and writes of data that miss a simulated first-level cache of 32 kB, and
/// a last-level cache of 1 MB. The simulation ignores prefetching.
///
/// # Errors
///
/// As for [`instructions`].
pub fn data_cache_misses(program: &Path, args: &[&str], toggle: &str) -> Result<[u64; 2], Error> {
    let caches = ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=1048576,16,64"];
    let text = run(program, args, Some(toggle), &caches)?;
    let words =
        |key| text.lines().find_map(|line| line.strip_prefix(key)).map(str::split_whitespace);
    let (Some(events), Some(totals)) = (words("events:"), words("totals:")) else {
        return Err(Error::Unreadable { program: program.into(), what: "no totals".to_owned() });
    };
    let sum = |level| {
        let misses =
            events.clone().zip(totals.clone()).filter(|(event, _)| event.starts_with(level));
        misses.filter_map(|(_, count)| count.parse::<u64>().ok()).sum()
    };
    Ok([sum("D1m"), sum("DLm")])
}

/// Returns the text of callgrind's output file.
fn run(
    program: &Path,
    args: &[&str],
    toggle: Option<&str>,
    options: &[&str],
) -> Result<String, Error> {
    if !available() {
        return Err(Error::Missing);
    }
    let io = |error| Error::Io { program: program.into(), error };
    let directory = tempfile::tempdir().map_err(io)?;
    let counts = directory.path().join("callgrind.out");
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--quiet"]).args(options);
    command.arg(format!("--callgrind-out-file={}", counts.display()));
    if let Some(function) = toggle {
        command.arg(format!("--toggle-collect={function}"));
    }
    let output = command.arg(program).args(args).output().map_err(io)?;
    if !output.status.success() {
        let stderr = said(&output);
        return Err(Error::Failed { program: program.into(), status: output.status, stderr });
    }
    fs::read_to_string(counts).map_err(io)
}

fn said(output: &Output) -> String {
    let both = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    both.join("\n").trim().to_owned()
}
