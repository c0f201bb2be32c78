//! Lets a bundled program without DPDK run `--dpdk` by executing its DPDK build.
//!
//! The package `hovercraft-dpdk` installs that build beside the program, with the suffix `-dpdk`. Only the `main`
//! functions of the bundled programs call this module, so a program with a user's service is never replaced.

use std::env;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Replaces this process with the DPDK build if the first argument is `--dpdk`. The process ID, the arguments and the
/// environment stay the same. If that build is missing or cannot be executed, the caller continues and refuses `--dpdk`.
pub fn exec_if_requested() {
    let words = Vec::from_iter(env::args_os());
    if words.get(1).is_some_and(|word| word == "--dpdk")
        && let Some(build) = env::current_exe().ok().and_then(|program| beside(&program))
    {
        let error = Command::new(&build).arg0(&words[0]).args(&words[1..]).exec();
        let _ = writeln!(io::stderr(), "--dpdk: cannot execute {}: {error}", build.display());
    }
}

/// The DPDK build of the program at this canonical path. A link back to the program would be executed for ever.
fn beside(program: &Path) -> Option<PathBuf> {
    let mut build = program.as_os_str().to_owned();
    build.push("-dpdk");
    Path::new(&build).canonicalize().ok().filter(|build| build != program)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_programs_own_build_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name| directory.path().canonicalize().unwrap().join(name);
        for name in ["hovercraft-node", "hovercraft-node-dpdk", "counter", "lancet"] {
            fs::write(at(name), "").unwrap();
        }
        std::os::unix::fs::symlink("lancet", at("lancet-dpdk")).unwrap();
        assert_eq!(beside(&at("hovercraft-node")), Some(at("hovercraft-node-dpdk")));
        for name in ["hovercraft-node-dpdk", "counter", "lancet"] {
            assert_eq!(beside(&at(name)), None, "{name}");
        }
    }
}
