//! Real nodes on simulated disks: power cuts under load, and disks that are full, stall or fail (HC15).

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use hovercraft_lab::cluster::{Lab, Plan, View};
use hovercraft_lab::disks::Disks;
use hovercraft_lab::wire::Wire;
use hovercraft_lab::{run, torment};

use crate::support::{alone, program, real};

fn up(test: &str) -> Option<(Lab, u8)> {
    let plan = Plan {
        disks: Disks::Simulated,
        small_log: Some(torment::LOG),
        idle: "sleep".to_owned(),
        ..real(test, Wire::Udp)?
    };
    let mut lab = Lab::up(&plan, &mut |line| eprintln!("{line}")).unwrap();
    if !lab.view.has_simulated_disks() {
        testing::skip(format_args!("{test}: no simulated disks"));
        lab.down().unwrap();
        return None;
    }
    let leader = lab.wait_for_leader(run::ELECTION, &|| false).unwrap().unwrap();
    Some((lab, leader))
}

/// Whether one of our programs succeeds, and all that it says.
fn ask(view: &View, name: &str, words: &[&str]) -> (bool, String) {
    let mut command = view.client_command(program(name).as_os_str(), true).unwrap();
    let output =
        command.arg("--config").arg(view.path.join("cluster.ron")).args(words).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(90), "{what}");
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn hc11d_a_run_cuts_the_power_of_all_and_nothing_is_lost() {
    let _alone = alone();
    let mut command = Command::new(program("hovercraft-lab"));
    command.args(["--name", &crate::support::lab_name("power")]);
    let output = command
        .args("run --durability disk --loopback --small-tables --seconds 4 --rate 500".split(' '))
        .output()
        .unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    for line in [
        "cut the power of nodes 1, 2, 3",
        "\npower cut: ",
        "linearizable: true",
        "acknowledged and lost: 0, executed twice: 0",
    ] {
        assert!(output.status.success() && said.contains(line), "{line}\n{said}");
    }
}

#[test]
fn hc15d_full_disks_refuse_writes_by_name_serve_reads_elect_and_heal() {
    let _alone = alone();
    let Some((mut lab, leader)) = up("full") else { return };
    assert!(ask(&lab.view, "kvctl", &["put", "k", "kept"]).0);
    lab.view.tell_disks("full", &[1, 2, 3]).unwrap();
    let put = |view: &View| ask(view, "kvctl", &["put", "long", &"x".repeat(30_000)]);
    until("writes are refused", || put(&lab.view).1.contains("disks are full"));
    // What a node publishes is somewhat behind what it does.
    let (mut well, mut health) = (true, String::new());
    until("health says so", || {
        (well, health) = ask(&lab.view, "hovercraft-ctl", &["health"]);
        health.contains("is full")
    });
    assert!(!well && health.contains("is full"), "{health}");
    assert!(health.contains("enlarge that file system"), "{health}");
    lab.restart(leader).unwrap();
    let get = || ask(&lab.view, "kvctl", &["--timeout", "1", "get", "k"]).1;
    until("reads go on", || get().contains("kept"));
    until("reads are refused", || get().contains("disks are full"));
    lab.view.tell_disks("room", &[1, 2, 3]).unwrap();
    until("it heals", || put(&lab.view).0);
    until("health agrees", || {
        let health = ask(&lab.view, "hovercraft-ctl", &["health"]).1;
        health.matches("(voter): well").count() == 3 && !health.contains("is full")
    });
    assert!(ask(&lab.view, "kvctl", &["get", "k"]).1.contains("kept"));
    lab.down().unwrap();
}

#[test]
fn hc15c_hc15e_a_silent_disk_costs_the_leadership_and_a_failed_sync_the_node() {
    let _alone = alone();
    let Some((mut lab, leader)) = up("syncs") else { return };
    lab.view.tell_disks("hold", &[leader]).unwrap();
    assert!(ask(&lab.view, "kvctl", &["put", "k", "kept"]).0);
    until("it hands over", || lab.view.latest_leader().is_some_and(|next| next != leader));
    let health = |view: &View| ask(view, "hovercraft-ctl", &["health"]);
    until("health says so", || health(&lab.view).1.contains("a disk of its own"));
    // The node starts again on a disk that works.
    lab.view.cut_power(&[leader], || ()).unwrap();
    lab.restart(leader).unwrap();
    // A stall during a sync makes a disk count as slow for a minute.
    until("the cluster is healthy, apart from slow disks", || {
        let said = ask(&lab.view, "hovercraft-ctl", &["health", "--json"]).1;
        let report: serde_json::Value = serde_json::from_str(&said).unwrap();
        let members = report["members"].as_array().unwrap();
        let lists = members.iter().map(|member| &member["findings"]).chain([&report["cluster"]]);
        lists
            .flat_map(|list| list.as_array().unwrap())
            .all(|finding| finding["check"] == "disk-speed")
            && health(&lab.view).1.matches("(voter): well").count() == 3
    });
    assert!(ask(&lab.view, "kvctl", &["get", "k"]).1.contains("kept"));
    lab.view.tell_disks("fail", &[leader]).unwrap();
    assert!(ask(&lab.view, "kvctl", &["get", "k"]).1.contains("kept"));
    until("it stops", || lab.view.dead() == [leader]);
    let log = lab.view.tail_of_log(leader);
    assert!(
        log.contains("cannot sync") && log.contains("The node stops") && !log.contains("invariant"),
        "{log}"
    );
    lab.down().unwrap();
}
