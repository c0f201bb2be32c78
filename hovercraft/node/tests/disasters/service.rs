//! Requests that hang, kill or split the service.

use super::in_both_modes;
use super::page::Step;
use super::site::{DIRS, Site, value_of};
use crate::support::*;

in_both_modes!(
    one_hung_node_is_restarted,
    one_panicked_node_is_restarted,
    an_outvoted_node_is_silent_until_it_is_renewed,
    a_trusted_state_is_restored
);

pub(super) fn index_in(text: &str) -> String {
    let (_, rest) = text.split_once("executing entry ").unwrap_or_else(|| panic!("{text}"));
    rest.chars().take_while(char::is_ascii_digit).collect()
}

/// Whether `/livez` passes. A stalled machine can fail one probe.
fn assert_live(site: &Site, id: u8) {
    wait_for("200 from /livez", || site.try_get(id, "/livez").ok());
}

#[test]
fn an_entry_that_hangs_every_replay_is_named_and_skipped() {
    let mut site = Site::serving(true, &ALL);
    let mut later = client_for(&site, Duration::from_millis(500));
    site.trigger("hang");
    let index = index_in(&site.advises(0, "entry", "hovercraft-node recover --skip"));
    ALL.into_iter().for_each(|id| assert_live(&site, id));
    // Later entries move the commit mark on disk past the first, so the next start hangs in its replay.
    let put = encoded(Request::Put { key: b"later", value: b"1" });
    let has_mark = |id| {
        let noticed: Value = serde_json::from_str(&site.get(id, "/noticed")).unwrap();
        noticed["log_end"]["index"].as_u64().unwrap() > index.parse::<u64>().unwrap() + 3
    };
    wait_until("later entries", || {
        let _ = later.call(Kind::Write, &put);
        ALL.into_iter().all(has_mark)
    });
    site.kill_all();
    site.start_all();
    assert_eq!(index_in(&site.advises(1, "replay", "do not restart it")), index);
    assert_live(&site, 1);
    site.wait_for_log(1, &format!("has been executing entry {index}"));
    site.stop(1);
    site.kill_all();
    site.run(Step::Skip, 1, &[DIRS, ("INDEX", &index)])
        .says(&format!("SKIPPED the request at index {index}"));
    site.restore();
    site.assert_whole();
    let mut client = site.client();
    assert_eq!(value_of(&mut client, "fault"), None);
    assert!(value_of(&mut client, "later").is_some(), "later entries are executed");
}

#[test]
fn an_entry_that_kills_the_process_is_named_and_cut_off() {
    let mut site = Site::new(1, true, "");
    site.set_faulty(&[1]);
    site.start(1);
    site.write(5);
    site.trigger("abort");
    assert_eq!(site.exit_code(1), None);
    for _ in 0..2 {
        site.restart(1);
        assert_eq!(site.exit_code(1), None);
    }
    let index = index_in(&site.run(Step::ShowInterrupted, 1, &[]).text());
    assert!(site.log(1).contains(&format!("recover --skip {index} ")));
    site.attempt(Step::UpTo, 1, &[("DIRS", "data/1"), ("INDEX", "999")])
        .exits(1)
        .warns("--until 998: must be between");
    site.run(Step::UpTo, 1, &[("DIRS", "data/1"), ("INDEX", &index)])
        .says(&format!("LEFT OUT the entries {index} to"));
    site.restore();
    site.assert_whole();
}

#[test]
fn a_service_that_panics_on_disk_is_fixed() {
    let mut site = Site::serving(true, &ALL);
    site.trigger("panic");
    site.advises(0, "quorum", "fix the service and restart the nodes");
    site.advises(1, "service", "See the cluster's finding `quorum`");
    site.kill_all();
    site.attempt(Step::RecoverSurvivors, 1, &[DIRS]).exits(1).warns("the service panics at entry");
    site.set_faulty(&[]);
    site.start_all();
    site.assert_whole();
}

#[test]
fn a_service_that_panics_in_memory_is_saved() {
    let mut site = Site::serving(false, &ALL);
    site.trigger("panic");
    site.advises(0, "quorum", "--after-panic");
    site.run(Step::SaveAfterPanic, 0, &[]);
    site.restore();
    site.assert_whole();
}

#[test]
fn a_service_that_hangs_in_memory_is_restored_from_a_backup() {
    let mut site = Site::serving(false, &ALL);
    site.run(Step::SaveSurvivors, 0, &[]);
    site.trigger("hang");
    site.advises(0, "entry", "the last backup");
    site.advises(1, "application-thread", "do not restart it");
    site.restore();
    site.assert_whole();
}

fn one_node_fails(on_disk: bool, fault: &str, check: &str, advice: &str) {
    let mut site = Site::serving(on_disk, &[2]);
    site.trigger(fault);
    site.advises(2, check, advice);
    site.write(3);
    site.set_faulty(&[]);
    site.restart(2);
    site.assert_whole();
}

fn one_hung_node_is_restarted(on_disk: bool) {
    one_node_fails(on_disk, "hang", "application-thread", "restart it");
}

fn one_panicked_node_is_restarted(on_disk: bool) {
    one_node_fails(on_disk, "panic", "service", "so restart this node");
}

#[test]
fn one_node_whose_replay_hangs_gets_an_empty_directory() {
    let mut site = Site::serving(true, &[]);
    site.trigger("hang");
    site.write(3);
    equal_states(&site);
    site.set_faulty(&[2]);
    site.restart(2);
    site.advises(2, "replay", "move its data directory aside");
    site.set_faulty(&[]);
    site.renew(2);
    site.assert_whole();
}

#[test]
fn a_skip_keeps_the_complete_backup_and_needs_an_entry_that_reaches_the_service() {
    let mut site = Site::new(1, true, "");
    site.start(1);
    site.write(3);
    let last = equal_states(&site).to_string();
    site.kill(1);
    let directories = ("DIRS", "data/1");
    site.run(Step::RecoverSurvivors, 1, &[directories]);
    let file = site.path("rescue.snapshot");
    let complete = fs::read(&file).unwrap();

    site.attempt(Step::Skip, 1, &[directories, ("INDEX", "1")])
        .exits(1)
        .warns("this entry has no write");
    assert_eq!(fs::read(&file).unwrap(), complete);

    let skipped = site.run(Step::Skip, 1, &[directories, ("INDEX", &last)]);
    let said = skipped.says("apart from that, no acknowledged write is missing").text();
    let kept = said.split_once("skipped. It is ").unwrap().1.split_once(" now").unwrap().0;
    assert_eq!(fs::read(site.path(kept)).unwrap(), complete);
    assert_ne!(fs::read(&file).unwrap(), complete);
}

/// The last entry has another effect in the faulty program. `stop` must leave a record of the state.
fn a_different_replay_stops(stop: impl Fn(&Site)) {
    let mut site = Site::new(1, true, "");
    site.start(1);
    site.write(3);
    let mut client = site.client();
    put(&mut client, b"fault", b"skew");
    stop(&site);
    site.set_faulty(&[1]);
    for _ in 0..2 {
        site.restart(1);
        site.wait_for_log(1, "differs from its first execution");
        assert_eq!(site.exit_code(1), Some(1));
    }
    site.attempt(Step::RecoverHistory, 1, &[]).exits(1).warns("differs from its first execution");

    site.set_faulty(&[]);
    site.restart(1);
    site.wait_for_log(1, "has reached the recorded state");
    assert_eq!(value_of(&mut client, "fault").unwrap(), b"skew");

    site.kill(1);
    site.set_faulty(&[1]);
    site.run(Step::AcceptReplay, 1, &[]);
    site.start(1);
    assert_ne!(value_of(&mut client, "fault").unwrap(), b"skew");
}

#[test]
fn hc18e_a_replay_is_checked_against_a_clean_stop() {
    a_different_replay_stops(|site| site.stop(1));
}

#[test]
fn hc18e_a_replay_after_a_crash_is_checked_against_the_last_comparison() {
    a_different_replay_stops(|site| drop(site.attempt(Step::Compare, 0, &[])));
}

#[test]
fn a_stop_without_time_for_the_checksum_warns() {
    let mut site = Site::new(3, true, r#"stop_wait: "0s","#);
    site.serve();
    site.stop(1);
    site.wait_for_log(1, "the final state was not recorded");
}

#[test]
fn a_follower_that_replays_its_whole_log_gets_ready_without_a_new_entry() {
    let site = Site::serving(true, &[]);
    let follower = site.leader() % 3 + 1;
    equal_states(&site);
    site.stop(follower);
    site.start(follower);
    site.wait_for_log(follower, "has reached the recorded state");
    site.wait_until_ready(follower);
}

fn compare_finds_a_difference(site: &Site) {
    let differs = |it: Output| it.code == Some(1) && !it.stdout.contains("not compared");
    wait_until("a difference between all three", || differs(site.attempt(Step::Compare, 0, &[])));
}

#[test]
fn a_backup_does_not_come_from_a_node_that_has_just_diverged() {
    let site = Site::serving(false, &[1]);
    // Node 1 is now the first choice.
    site.ctl_until("transfer --to 3", Output::is_success);
    site.ctl_until("snapshot save backup", |it| it.stdout.contains("equal on nodes 1, 2, 3"));
    site.trigger("skew");
    site.ctl("snapshot save other --skip-compare").succeeds().prints("not compared: --skip");
    // The command refuses if the third member misses the comparison.
    let saved = site.ctl_until("snapshot save backup --json", Output::is_success).json();
    assert!(saved["node"] != 1 && saved["states_equal"] == false, "{saved}");
    let backup = fs::read(site.path("backup")).unwrap();
    assert!(backup.windows(4).any(|it| it == b"skew"));

    // The diverged state is better than none.
    site.wait_for_metric(1, "diverged", |it| it == 1.0);
    [2, 3].into_iter().for_each(|id| site.kill(id));
    site.advises(0, "states", "--allow-diverged");
    site.ctl("snapshot save last").exits(1).warns("--allow-diverged");
    let save = "snapshot save last --node 1 --allow-diverged --allow-stale";
    site.ctl(save).succeeds().warns("may be wrong");
}

fn an_outvoted_node_is_silent_until_it_is_renewed(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[2]);
    site.trigger("skew");
    compare_finds_a_difference(&site);
    site.advises(2, "diverged", "");
    for id in ALL {
        site.wait_for_metric(id, "states_differ", |it| it == 1.0);
    }
    assert!(site.get(1, "/cluster").contains("nodes 1, 3 differ from node 2"));
    // The diverged node transfers leadership back, and the alarm survives both changes.
    let transfer = site.ctl("transfer --to 2");
    assert!(transfer.is_success() || transfer.stderr.contains("Run `hovercraft-ctl"), "{transfer}");
    wait_until("another leader", || site.leader() != 2);
    let mut client = site.client();
    for _ in 0..30 {
        assert_eq!(value_of(&mut client, "fault").unwrap(), b"skew");
    }
    site.attempt(Step::SaveTrusted, 2, &[]).exits(1).warns("differs from the majority");
    assert!(!site.run(Step::SaveSurvivors, 0, &[]).text().contains("saved from node 2"));
    site.advises(
        0,
        "states",
        if on_disk { "move its data directory aside" } else { "Restart that node alone" },
    );
    site.set_faulty(&[]);
    site.renew(2);
    wait_until("equal states", || site.attempt(Step::Compare, 0, &[]).is_success());
    site.assert_whole();
    assert_eq!(site.metric(3, "states_differ"), Some(0.0));
}

fn a_trusted_state_is_restored(on_disk: bool) {
    let mut site = Site::serving(on_disk, &ALL);
    site.trigger("skew");
    compare_finds_a_difference(&site);
    site.advises(0, "states", "--node N");
    site.advises(0, "states", "Before you restart a node, save");
    site.attempt(Step::SaveSurvivors, 0, &[]).exits(1).warns("choose one with --node");
    site.run(Step::SaveTrusted, 3, &[]);
    site.restore();
    site.assert_whole();
}
