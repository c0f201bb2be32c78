//! docs/operations/machine.md.

use hovercraft_lab::wire::Wire;

use super::installing::{GUEST, assert_prints_commands};
use super::*;
use crate::support::real;

#[test]
fn a_node_moves_to_af_xdp_and_init_prints_the_steps_for_dpdk() {
    let Some(machines) = Machines::serving() else { return };
    let page = page("machine");
    // These commands are the same on any back end.
    let client = page.commands("Connect a client", 0);
    let move_to_xdp = page.commands("Run a node on AF_XDP", 0);
    if real("probe", Wire::Xdp).is_some() {
        machines.follow(1, move_to_xdp);
        assert!(machines.journal(1).contains("AF_XDP"), "{}", machines.journal(1));
    }
    machines.kvctl("del greeting");
    machines.follow(CLIENT, &substitute(client, "5s", "500ms")).prints("hello\n").prints("p99");

    let section = "Write the cluster's files";
    let install = page.commands(section, 1);
    machines.follow(SPARE, "rm cluster.ron *.key");
    let printed = machines.follow(SPARE, page.commands(section, 0));
    assert_prints_commands(&printed, install);
    assert_prints_commands(&printed, client);
    assert_prints_commands(&printed, page.commands("Start the nodes", 1));
    // This machine has the files of the first cluster, which must stay.
    let key = || machines.read(SPARE, "/etc/hovercraft/cluster.key");
    machines.attempt(SPARE, install);
    assert_eq!(key(), machines.read(1, "cluster.key"));
    machines.follow(SPARE, &format!("sudo rm /etc/hovercraft/*\n{install}"));
    assert_eq!(key(), machines.read(SPARE, "cluster.key"));

    for section in [
        "Install the packages",
        "Prepare each host",
        "Start the nodes",
        "Run a node without systemd",
        "Diagnose a node on DPDK",
        "Return the NIC to the kernel",
    ] {
        page.leave_out(section, 0, GUEST);
    }
    page.assert_covered();
}
