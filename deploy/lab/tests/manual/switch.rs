//! docs/operations/switch.md.

use hovercraft_lab::wire::Wire;

use super::*;
use crate::support::real;

const AGGREGATOR: &str = "Run an aggregator";
const MIDDLEBOX: &str = "Run a middlebox";

fn start_switch(machines: &Machines, page: &Page) {
    machines.follow(SPARE, "sudo ip address add 10.0.0.9/24 dev eth0");
    machines.follow(SPARE, page.commands(AGGREGATOR, 0));
}

#[test]
fn a_leader_uses_an_aggregator_and_survives_it() {
    let Some(machines) = Machines::new() else { return };
    let page = page("switch");
    machines.init();
    machines.add_to_group(&[1, 2, 3, SPARE, CLIENT], page.settings(AGGREGATOR, 0));
    start_switch(&machines, &page);
    machines.bootstrap();
    wait_until("the aggregator", || {
        // After a stall of the machine, an idle leader keeps replicating directly.
        machines.kvctl("incr writes");
        machines.ctl("status").stdout.contains("uses aggregator 1")
    });

    machines.follow(SPARE, "sudo systemctl stop hovercraft-switch@1");
    wait_until("the finding", || {
        machines.attempt(1, "sudo hovercraft-ctl health").stdout.contains(": aggregator:")
    });
    machines.assert_greeting();
}

#[test]
fn a_running_cluster_gets_a_middlebox_and_an_offload() {
    let Some(machines) = Machines::serving() else { return };
    let page = page("switch");
    add_a_middlebox(&machines, &page);
    if real("probe", Wire::Xdp).is_some() {
        enable_an_offload(&machines, &page);
    }

    // The machines have no RDMA device, so `doctor` must keep the node from a restart that would fail.
    // deploy/tests/rdma.sh runs nodes on Soft-RoCE.
    let rdma = page.commands("Use RDMA between nodes", 0);
    let starts = || machines.journal(1).matches("node starts").count();
    let before = starts();
    let (_libraries, switch_over) = rdma.split_once('\n').unwrap();
    machines.attempt(1, switch_over).prints("must be fixed for hovercraft-node --rdma");
    assert_eq!(starts(), before);

    machines.assert_greeting();
    page.leave_out(MIDDLEBOX, 1, "documented::a_lab_starts_with_both_roles_of_a_switch");
    page.assert_covered();
}

fn add_a_middlebox(machines: &Machines, page: &Page) {
    let settings = page.settings(MIDDLEBOX, 0);
    machines.add_to_group(&[1, 2, 3, SPARE], settings);
    machines.restart_members();
    start_switch(machines, page);
    // This client still has the old file.
    machines.assert_greeting();
    machines.add_to_group(&[CLIENT], settings);

    // The middlebox forwards a request with the client's IP address, but with its own MAC address.
    let network = machines.kit.network();
    let link = machines.follow(CLIENT, "ip -json link show eth0").json();
    let direct = format!("ether saddr {} udp dport 8000", link[0]["address"].as_str().unwrap());
    MEMBERS.into_iter().for_each(|id| network.drop_packets(id, &direct));
    machines.kvctl("put path middlebox");
    MEMBERS.into_iter().for_each(|id| network.stop_dropping(id));

    machines.follow(1, page.commands(MIDDLEBOX, 0));
    assert_eq!(machines.follow(1, "sudo kvctl get path").stdout, "middlebox\n");
}

/// deploy/tests/units.sh repeats this within systemd's sandbox.
fn enable_an_offload(machines: &Machines, page: &Page) {
    let drop_in = page.settings("Enable a BPF offload", 0);
    machines.add_to_group(&[2], "fan_out: tc,");
    machines
        .attempt(2, &format!("sudo systemctl edit hovercraft-node@ <<END\n{drop_in}END"))
        .succeeds();
    machines.follow(2, super::page("operating").commands("Restarting nodes", 0));
    wait_until("the offload", || {
        machines.ctl("status").stdout.contains("node 2: in the kernel: tc")
    });
}
