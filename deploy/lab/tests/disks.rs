//! Real nodes on simulated disks: power cuts under load, and disks that are full, stall or fail (HC15).

use hovercraft_lab::cluster::{Lab, Plan, View};
use hovercraft_lab::disks::Disks;
use hovercraft_lab::torment;
use hovercraft_lab::wire::Wire;

use crate::support::{
    Output, alone, client, lab_name, real, run_lab, wait_for, wait_until, with_leader,
};

fn up(test: &str) -> Option<(Lab, u8)> {
    let plan = Plan {
        disks: Disks::Simulated,
        small_log: Some(torment::LOG),
        idle: "sleep".to_owned(),
        ..real(test, Wire::Udp)?
    };
    let (lab, leader) = with_leader(&plan);
    if !lab.view.has_simulated_disks() {
        testing::skip(format_args!("{test}: no simulated disks"));
        lab.down().unwrap();
        return None;
    }
    Some((lab, leader))
}

fn kvctl(view: &View, line: &str) -> Output {
    client(view, "kvctl", line)
}

fn health(view: &View) -> Output {
    client(view, "hovercraft-ctl", "health")
}

#[test]
fn hc11d_a_run_cuts_the_power_of_all_and_nothing_is_lost() {
    let _alone = alone();
    let line = "run --durability disk --loopback --small-tables --seconds 4 --rate 500";
    let output = run_lab(&format!("--name {} {line}", lab_name("power"))).succeeds();
    let output = output.says("started nodes 1, 2, 3 again").says("they recovered from disk");
    output.says("linearizable: true").says("acknowledged and lost: 0, executed twice: 0");
}

#[test]
fn hc15d_full_disks_refuse_writes_by_name_serve_reads_elect_and_heal() {
    let _alone = alone();
    let Some((mut lab, leader)) = up("full") else { return };
    kvctl(&lab.view, "put k kept").succeeds();
    lab.view.tell_disks("full", &[1, 2, 3]).unwrap();
    let put = |view: &View| kvctl(view, &format!("put long {}", "x".repeat(30_000)));
    wait_until("writes are refused", || put(&lab.view).text().contains("disks are full"));
    // What a node publishes is somewhat behind what it does.
    let full = wait_for("health says so", || {
        Some(health(&lab.view)).filter(|it| it.text().contains("is full"))
    });
    assert!(!full.says("enlarge that file system").is_success());
    lab.restart(leader).unwrap();
    let get = || kvctl(&lab.view, "--timeout 1 get k").text();
    wait_until("reads go on", || get().contains("kept"));
    wait_until("reads are refused", || get().contains("disks are full"));
    lab.view.tell_disks("room", &[1, 2, 3]).unwrap();
    wait_until("it heals", || put(&lab.view).is_success());
    wait_until("health agrees", || {
        let health = health(&lab.view).text();
        health.matches("(voter): well").count() == 3 && !health.contains("is full")
    });
    kvctl(&lab.view, "get k").says("kept");
    lab.down().unwrap();
}

#[test]
fn hc15c_hc15e_a_silent_disk_costs_the_leadership_and_a_failed_sync_the_node() {
    let _alone = alone();
    let Some((mut lab, leader)) = up("syncs") else { return };
    lab.view.tell_disks("hold", &[leader]).unwrap();
    kvctl(&lab.view, "put k kept").succeeds();
    wait_until("it hands over", || lab.view.latest_leader().is_some_and(|next| next != leader));
    wait_until("health says so", || health(&lab.view).text().contains("a disk of its own"));
    // The node starts again on a disk that works.
    lab.view.cut_power(&[leader], || ()).unwrap();
    lab.restart(leader).unwrap();
    // A stall during a sync makes a disk count as slow for a minute.
    wait_until("the cluster is healthy, apart from slow disks", || {
        let report = client(&lab.view, "hovercraft-ctl", "health --json").json();
        let members = report["members"].as_array().unwrap();
        let lists = members.iter().map(|member| &member["findings"]).chain([&report["cluster"]]);
        lists
            .flat_map(|list| list.as_array().unwrap())
            .all(|finding| finding["check"] == "disk-speed")
            && health(&lab.view).text().matches("(voter): well").count() == 3
    });
    kvctl(&lab.view, "get k").says("kept");
    lab.view.tell_disks("fail", &[leader]).unwrap();
    kvctl(&lab.view, "get k").says("kept");
    wait_until("it stops", || lab.view.dead() == [leader]);
    let log = lab.view.tail_of_log(leader);
    assert!(
        log.contains("cannot sync") && log.contains("The node stops") && !log.contains("invariant"),
        "{log}"
    );
    lab.down().unwrap();
}
