//! Finds the programs that a test starts.

use std::env;
use std::io::{self, Write as _};
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use crate::os::{must, run};

/// The path of a program or example of the build that this test belongs to, or in `$HOVERCRAFT_PROGRAMS` if that is set.
///
/// `cargo test -p CRATE` builds only that crate's programs. If another program of the workspace is missing, this function
/// builds it. It does not rebuild a program that exists.
#[must_use]
#[track_caller]
pub fn built(name: &str) -> PathBuf {
    let directory = if let Some(given) = env::var_os("HOVERCRAFT_PROGRAMS") {
        PathBuf::from(given)
    } else {
        let directory = profile_directory(must("find this program", env::current_exe()));
        build_if_missing(&directory, name);
        directory
    };
    let path = must("find the programs", path::absolute(directory.join(name)));
    let remedy = "Build it, or set HOVERCRAFT_PROGRAMS to the directory of the programs";
    assert!(path.exists(), "{} is missing. {remedy}", path.display());
    path
}

/// A test is in `PROFILE/build/PACKAGE/HASH/out`, and an example in `PROFILE/examples`.
fn profile_directory(mut program: PathBuf) -> PathBuf {
    program.pop();
    let depth = if program.ends_with("out") { 4 } else { 1 };
    for _ in 0..depth {
        program.pop();
    }
    program
}

/// Does nothing unless Cargo has started this test. `directory` is that of a profile, such as `target/debug`.
fn build_if_missing(directory: &Path, name: &str) {
    // A second build would replace the program while the first caller starts it.
    static BUILDING: Mutex<()> = Mutex::new(());

    let is_missing = || !directory.join(name).exists();
    let Some(cargo) = env::var_os("CARGO").filter(|_| is_missing()) else { return };
    let _building = BUILDING.lock().unwrap_or_else(PoisonError::into_inner);
    if !is_missing() {
        return;
    }
    let mut command = Command::new(cargo);
    command.args(["build", "--workspace", "--target-dir"]).args(directory.parent());
    if !directory.ends_with("debug") {
        command.arg("--profile").args(directory.file_name());
    }
    match name.strip_prefix("examples/") {
        Some(example) => command.args(["--example", example]),
        None => command.args(["--bin", name]),
    };
    // Cargo sets these for the test. Build scripts watch some, so they would cause rebuilds.
    for (variable, _) in env::vars_os() {
        let text = variable.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&variable);
        }
    }
    // The test harness would capture `eprintln!`, and the build can take minutes.
    let _closed = writeln!(io::stderr(), "building {name}, which a test needs");
    let output = run(&mut command);
    if !output.is_success() {
        eprintln!("{output}");
    }
}
