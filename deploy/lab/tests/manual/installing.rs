//! docs/operations/installing.md. deploy/tests/units.sh runs its commands with the real package and systemd.

use super::*;
use crate::support::Output;

pub(super) const GUEST: &str =
    "needs a NIC for DPDK. deploy/tests/package-dpdk.sh takes such steps in a guest";

/// Asserts that `init` has printed each of a page's commands.
#[track_caller]
pub(super) fn assert_prints_commands(printed: &Output, commands: &str) {
    for line in commands.lines() {
        let command = line.split(" #").next().unwrap().trim();
        assert!(printed.stdout.contains(command), "{command:?} is not in {printed}");
    }
}

#[test]
fn three_machines_serve_a_client() {
    let Some(machines) = Machines::new() else { return };
    let page = page("installing");
    let section = "Bootstrapping the first cluster";
    let printed = machines.init();
    assert_prints_commands(&printed, page.commands(section, 1));
    assert_prints_commands(&printed, page.commands(section, 3));
    assert_prints_commands(&printed, page.commands(section, 4));
    machines.bootstrap().prints("hello\n").prints("tolerates 1 more failure");
    page.leave_out("Installing the packages", 0, "`Machines::new` has run it");
    page.leave_out(section, 0, "`Machines::init` has run it");
    page.leave_out(section, 2, "`Machines::bootstrap` has run it");

    machines.ctl("status").prints("encryption required");
    machines.attempt(1, "kvctl get greeting").exits(2).warns("Permission denied");
    assert_eq!(machines.follow(CLIENT, page.commands("Connecting a client", 0)).stdout, "hello\n");

    machines.follow(SPARE, "rm cluster.ron *.key");
    let printed = machines.follow(SPARE, page.commands("DPDK", 2));
    assert_prints_commands(&printed, page.commands("DPDK", 3));
    assert_prints_commands(&printed, page.commands("DPDK", 4));
    page.leave_out("DPDK", 1, GUEST);
    page.leave_out("DPDK", 0, "takes hours. The long steps package-* run its stages");
    page.leave_out("Building the packages", 0, "as for DPDK");
    for place in [0, 1] {
        page.leave_out("Running in containers", place, "needs a Kubernetes cluster");
    }
    page.assert_covered();
}
