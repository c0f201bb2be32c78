//! The option `--version` of a node program.

use std::env;
use std::process::Command;

use hovercraft_testkit::os::run;

use crate::support::feed;

#[test]
#[ignore = "a process that the other test starts"]
fn program() {
    let _ = feed().args(["--version"]).run();
    let _ = feed().version("1.2.3").args(["--version"]).run();
}

#[test]
fn the_programs_own_version_precedes_that_of_hovercraft() {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", "version::program", "--ignored", "--nocapture"]);
    let ours = env!("CARGO_PKG_VERSION");
    run(&mut command).prints(&format!("feed {ours}\nfeed 1.2.3 (HovercRaft {ours})\n"));
}
