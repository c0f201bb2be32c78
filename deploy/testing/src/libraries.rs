//! Finds the shared libraries that `cargo test` has built. Cargo does not copy them to the profile's directory.

use std::path::PathBuf;
use std::{env, fs, io};

/// The path of a package's shared library, in the build that this program belongs to.
///
/// Cargo keeps one copy for each set of features. The newest one was built from the current source.
///
/// # Errors
///
/// Fails if the library has not been built.
pub fn shared_library(package: &str) -> io::Result<PathBuf> {
    let name = format!("lib{}.so", package.replace('-', "_"));
    let program = env::current_exe()?;
    let builds =
        program.ancestors().find_map(|it| fs::read_dir(it.join("build").join(package)).ok());
    let copies = builds.into_iter().flatten().flatten().map(|it| it.path().join("out").join(&name));
    let newest =
        copies.filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path))).max();
    let missing = || io::Error::other(format!("{name} is missing. Run `cargo build -p {package}`"));
    newest.map(|(_, path)| path).ok_or_else(missing)
}
