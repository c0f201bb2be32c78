//! Differences that outvote no node, and the operator's ways to end them (design HC18d, HC18f).

use hovercraft_machine::Runtime;
use hovercraft_node::Services;
use hovercraft_testkit::processes::OBSERVER;
use r2p2::service::events::Event;
use r2p2::service::{Context, Service as _};

use super::checker::{Drift, assert_only_reported, assert_repaired, drifting, skew};
use super::{await_ctl, write};
use crate::support::*;

#[test]
#[ignore = "a node's process, which other tests start"]
fn unordered_node() {
    let services = Services::new().with("journal", |_| Runtime::<Drift>::default());
    // A service that is added later does not undo the declaration.
    let services = services.unordered_snapshot().with("other", |_| Runtime::<Drift>::default());
    run_as_node(|words| hovercraft_node::follow("test", &services, words));
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn broken_node() {
    super::run_as_node_of(|| Runtime::new(Drift::with_broken("takes_batches export_metrics")));
}

/// Writes more than [`SHORT_LOG`] holds, so that a node that lacks these entries needs a snapshot.
fn overrun_log(site: &TestCluster) {
    let (mut client, mut done) = (site.client(), 0);
    while done < 1_200 {
        while client.open() < 64 && client.submit(Kind::Write, b"nothing", 0).is_ok() {}
        for completion in client.poll(Duration::from_millis(100)) {
            completion.result.unwrap();
            done += 1;
        }
    }
}

#[test]
fn values_that_changed_places_are_a_finding_unless_the_service_declares_that() {
    let site = drifting().start();
    site.write("add").unwrap();
    site.write(format!("swap {}", site.pid(2))).unwrap();
    await_ctl(&site, 1, "compare", "DIFFERENT: nodes 1, 3 differ from node 2");
    await_ctl(&site, 1, "health", "the same bytes in another order");
    assert_only_reported(&site);
    await_ctl(&site, 0, "snapshot save backup", "the members' states may differ");

    site.set_program(3, Program::test("machines::disputes::unordered_node"));
    site.restart(3);
    await_ctl(&site, 0, "compare", "declares an unordered snapshot");
    await_ctl(&site, 0, "health", "comparison: the states of nodes 1, 2, 3 were compared");
    site.ctl_until("health --json", |it| it.json()["compared_seconds_ago"].is_u64());
}

#[test]
fn a_backup_from_an_observer_is_compared_with_the_members() {
    let site = drifting().nodes(1).observers(1).start();
    site.wait_until_ready(OBSERVER);
    site.write("add").unwrap();
    let save = format!("snapshot save backup --observer {}", site.admin(OBSERVER));
    await_ctl(&site, 0, &save, "equal on node 1");
    skew(&site, &[OBSERVER]);
    site.write("add").unwrap();
    await_ctl(&site, 1, &save, "its state differs from the members'");
    await_ctl(&site, 0, &format!("{save} --skip-compare"), "not compared");
    site.restart(OBSERVER);
    await_ctl(&site, 0, &save, "equal on node 1");
}

#[test]
fn a_diverged_observer_is_a_finding_until_it_starts_empty() {
    let site = drifting().on_disk().observers(1).start();
    let observer = format!("observer {}", site.admin(OBSERVER));
    site.wait_until_ready(OBSERVER);
    skew(&site, &[OBSERVER]);
    site.write("add").unwrap();
    // The leader's periodic comparison finds it, and the members keep serving.
    await_ctl(&site, 1, "health", "cluster: observer-diverged");
    await_ctl(&site, 1, "compare", &format!("nodes 1, 2, 3\nequal\n{observer}: DIFFERENT"));
    site.ctl_until("transfer", Output::is_success);
    await_ctl(&site, 1, "health", "move its data directory aside");

    site.kill(OBSERVER);
    await_ctl(&site, 3, "compare", &format!("{observer}: not compared"));
    fs::rename(site.path(format!("data/{OBSERVER}")), site.path("aside")).unwrap();
    site.start(OBSERVER);
    let compared = await_ctl(&site, 0, "compare --json", "equal").json();
    assert_eq!(compared["observers"][0]["equal"], true, "{compared}");
    await_ctl(&site, 0, "health", &format!("at {} was compared at index", site.admin(OBSERVER)));
}

#[test]
fn hc18d_a_diverged_node_stays_silent_after_a_restart_of_all_nodes() {
    let site = drifting().on_disk().start();
    // The node cannot save its state, so it is not repaired.
    fs::create_dir(site.path("data/2/diverged.new")).unwrap();
    skew(&site, &[2]);
    site.write("add").unwrap();
    let file = site.path("data/2/alarms.json");
    wait_until("a stored alarm", || {
        fs::read_to_string(&file).is_ok_and(|it| it.contains(r#""outvoted":[2]"#))
    });
    site.kill_all();
    site.start(2);
    site.wait_for_metric(2, "diverged", |it| it >= 1.0);

    // No new process is skewed, so a comparison ends the alarm.
    [1, 3].into_iter().for_each(|id| site.start(id));
    await_ctl(&site, 0, "compare", "nodes 1, 2, 3\nequal");
    wait_until("the end of the stored alarm", || !file.exists());
}

#[test]
fn hc18e_a_replay_in_another_order_is_a_finding_unless_the_service_declares_that() {
    let site = drifting().on_disk().start();
    site.write("add").unwrap();
    site.write(format!("swap {} {} {}", site.pid(1), site.pid(2), site.pid(3))).unwrap();
    // A node inside a test program cannot stop cleanly, so only a comparison records its state.
    wait_until("a record of the swapped state", || {
        let index = await_ctl(&site, 0, "compare --json", "equal").json()["index"].as_u64();
        let record = fs::read_to_string(site.path("data/1/state-hash")).unwrap_or_default();
        record.split(' ').nth(2) == Some(&format!("{:016x}", index.unwrap()))
    });
    site.kill_all();
    let declare = |id| site.set_program(id, Program::test("machines::disputes::unordered_node"));
    [2, 3].into_iter().for_each(declare);
    ALL.into_iter().for_each(|id| site.start(id));
    // No new process swaps, so the members still agree.
    await_ctl(&site, 0, "compare", "nodes 1, 2, 3\nequal");
    await_ctl(&site, 1, "health", "node 1: the replay of the log has reached the recorded bytes");
    declare(1);
    site.restart(1);
    await_ctl(&site, 0, "health", "");
}

#[test]
fn hc18f_a_copy_votes_only_after_a_comparison_has_confirmed_it() {
    let site = drifting().on_disk().config(SHORT_LOG).start();
    let (copy, skewed) = (2, 3);
    site.kill(copy);
    skew(&site, &[skewed]);
    overrun_log(&site);
    // The node crashes as soon as it has the copy.
    site.start(copy);
    wait_until("a copy", || site.log(copy).contains("loaded a received snapshot"));
    site.kill(copy);
    assert!(site.path(format!("data/{copy}/unconfirmed-copy")).exists());
    for _ in 0..2 {
        site.restart(copy);
        await_ctl(&site, 1, "compare", &format!("The state of node {copy} is a copy"));
    }
    assert_only_reported(&site);

    // The operator trusts the majority.
    let compared = site.ctl_until("compare --json", |it| it.json()["undecided"] == "copied").json();
    let alone = u8::try_from(compared["states"][1]["nodes"][0].as_u64().unwrap()).unwrap();
    site.kill(alone);
    fs::rename(site.path(format!("data/{alone}")), site.path("aside")).unwrap();
    site.start(alone);
    await_ctl(&site, 0, "compare", "nodes 1, 2, 3\nequal");
    await_ctl(&site, 0, "health", "");

    // The copy now helps to outvote a node. Its repair waits until the diverged state is saved.
    let obstacle = site.path(format!("data/{alone}/diverged.new"));
    fs::create_dir(&obstacle).unwrap();
    skew(&site, &[alone]);
    site.write("add").unwrap();
    await_ctl(&site, 1, "health", "Its repair waits until it can save its state");
    assert!(!site.log(alone).contains("restoring this node's state"));
    fs::remove_dir(obstacle).unwrap();
    assert_repaired(&site, alone);
}

#[test]
fn hc18f_a_node_saves_its_disputed_state_before_it_catches_up() {
    let site = drifting().on_disk().config(SHORT_LOG).start();
    let lagging = site.followers()[0];
    site.write(format!("hold {}", site.pid(lagging))).unwrap();
    skew(&site, &[1, 2]);
    await_ctl(&site, 1, "compare", "node 1 differs from node 2, which differs from node 3");
    site.wait_for_metric(lagging, "states_differ", |it| it > 0.0);
    let transfers = || site.log(lagging).matches("loaded a received snapshot").count();
    let lag = |earlier| {
        wait_until("a transfer", || {
            site.pause(lagging);
            // The socket of a paused node still takes the appends in flight, which can hold more than the log.
            (0..3).for_each(|_| overrun_log(&site));
            site.resume(lagging);
            await_ctl(&site, 1, "compare", "DIFFERENT");
            transfers() > earlier
        })
    };
    // A backup is still in progress when the snapshot arrives.
    let save = format!("--timeout 60s snapshot save backup --node {lagging}");
    let _backup = site.spawn("backup", &mut site.command(CTL, &save));
    wait_until("the backup's trial", || site.log(lagging).contains("a trial is held"));
    lag(0);
    let image = site.path(format!("data/{lagging}/diverged.snapshot"));
    run(site.command(CTL, "snapshot show").arg(&image)).succeeds().says("index");

    let own = fs::read(&image).unwrap();
    lag(transfers());
    assert_eq!(fs::read(&image).unwrap(), own);
    assert!(image.with_extension("copy.snapshot").exists());
}

#[test]
fn a_panic_of_the_output_hash_or_the_replay_floor_leaves_a_state_to_save() {
    for method in ["output_hash", "replay_floor"] {
        let site = drifting().start();
        site.write(format!("break {method}")).unwrap();
        await_ctl(&site, 1, "health", "panicked");
        await_ctl(&site, 0, "snapshot save backup --after-panic", "");
    }
}

#[test]
fn a_node_serves_although_takes_batches_and_export_metrics_panic() {
    let program = Program::test("machines::disputes::broken_node");
    let site = TestCluster::processes(program).service("journal").start();
    site.wait_for_metric(1, "service_version", |it| it > 0.0);
    assert_eq!(write(&mut site.client(), "add"), "1");
    let log = site.log(1);
    assert!(log.contains("gets no batches") && log.contains("export_metrics is broken"), "{log}");
}

#[test]
fn a_panic_of_on_skip_is_counted() {
    let mut runtime = Runtime::new(Drift::with_broken("on_skip"));
    let at = |index| Context { index, log_time_us: 0 };
    runtime.handle_event(&at(1), Event::Configure { version: 1, settings: None });
    runtime.handle_event(&at(2), Event::Skipped { is_request: true });
    let mut is_counted = false;
    runtime.export_metrics(&mut |it| is_counted |= it.name == "callback_panics" && it.value > 0.0);
    assert!(is_counted);
}

#[test]
fn hc18f_restored_nodes_do_not_outvote_the_one_that_executed_the_whole_log() {
    let site = drifting().config(SHORT_LOG).start();
    site.write("bonus").unwrap();
    overrun_log(&site);
    let original = site.leader();
    for id in ALL.into_iter().filter(|&id| id != original) {
        site.restart(id);
        await_ctl(&site, 0, "health", "");
    }
    await_ctl(&site, 0, "compare", "nodes 1, 2, 3\nequal");
    site.write("add").unwrap();
    await_ctl(&site, 1, "health", "snapshot may omit part of its state");
    assert_only_reported(&site);

    // The operator trusts the minority.
    site.ctl("snapshot save backup").exits(1).warns("choose one with --node");
    await_ctl(&site, 0, &format!("snapshot save backup --node {original}"), "");
    site.kill_all();
    ALL.into_iter().for_each(|id| site.start_with(id, "--restore backup"));
    let compared = await_ctl(&site, 0, "compare --json", "equal").json();
    assert!(compared["copies"].is_null(), "each node has read the backup itself: {compared}");
    assert_eq!(write(&mut site.client(), "add"), "12");
}
