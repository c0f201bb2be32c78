//! Requests that hang, kill or split the service.

use core::time::Duration;

use hovercraft_node::ctl;

use super::in_both_modes;
use super::page::Step;
use super::site::{Site, value_of};
use crate::support::processes::log;
use crate::support::{PATIENCE, wait_for};

pub(super) const ALL: [u8; 3] = [1, 2, 3];
pub(super) const DIRS: (&str, &str) = ("DIRS", "data/1 data/2 data/3");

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
    wait_for("200 from /livez", || ctl::get(site.files.admin(id), "/livez", PATIENCE).ok());
}

#[test]
fn an_entry_that_hangs_every_replay_is_named_and_skipped() {
    let mut site = Site::serving(true, &ALL);
    let mut later = site.files.client_for(Duration::from_millis(500));
    site.trigger("hang");
    let index = index_in(&site.advises(0, "entry", "hovercraft-node recover --skip"));
    ALL.into_iter().for_each(|id| assert_live(&site, id));
    // Later entries move the commit mark on disk past the first, so the next start hangs in its replay.
    let put = super::site::encoded(kv::Request::Put { key: b"later", value: b"1" });
    let has_mark = |site: &Site| {
        let ends: Vec<_> = ALL
            .iter()
            .map(|&id| {
                serde_json::from_str::<serde_json::Value>(&site.files.get(id, "/noticed")).unwrap()
            })
            .collect();
        ends.iter().all(|noticed| {
            noticed["log_end"]["index"].as_u64().unwrap() > index.parse::<u64>().unwrap() + 3
        })
    };
    wait_for("later entries", || {
        let _ = later.call(hovercraft_client::Kind::Write, &put);
        has_mark(&site).then_some(())
    });
    site.stop(&ALL);
    site.start(&ALL);
    assert_eq!(index_in(&site.advises(1, "replay", "do not restart it")), index);
    assert_live(&site, 1);
    site.logs(1, &format!("has been executing entry {index}"));
    let replaying = site.nodes.get_mut(&1).unwrap();
    replaying.signal("-TERM");
    assert_eq!(replaying.end(), Some(0));
    site.stop(&ALL);
    let said = site.run(Step::Skip, 1, &[DIRS, ("INDEX", &index)]);
    assert!(said.contains(&format!("SKIPPED the request at index {index}")), "{said}");
    site.restore();
    site.assert_whole();
    let mut client = site.files.client();
    assert_eq!(value_of(&mut client, "fault"), None);
    assert!(value_of(&mut client, "later").is_some(), "later entries are executed");
}

#[test]
fn an_entry_that_kills_the_process_is_named_and_cut_off() {
    let mut site = Site::new(1, true, "");
    site.faulty = vec![1];
    site.start(&[1]);
    site.write(5);
    site.trigger("abort");
    assert_eq!(site.nodes.get_mut(&1).unwrap().end(), None);
    for _ in 0..2 {
        site.restart(1);
        assert_eq!(site.nodes.get_mut(&1).unwrap().end(), None);
    }
    let index = index_in(&site.run(Step::ShowInterrupted, 1, &[]));
    assert!(log(&site.files, 1).contains(&format!("recover --skip {index} ")));
    let (code, _, err) = site.attempt(Step::UpTo, 1, &[("DIRS", "data/1"), ("INDEX", "999")]);
    assert!(code == Some(1) && err.contains("--up-to 998: must be between"), "{err}");
    let said = site.run(Step::UpTo, 1, &[("DIRS", "data/1"), ("INDEX", &index)]);
    assert!(said.contains(&format!("LEFT OUT the entries {index} to")), "{said}");
    site.restore();
    site.assert_whole();
}

#[test]
fn a_service_that_panics_on_disk_is_fixed() {
    let mut site = Site::serving(true, &ALL);
    site.trigger("panic");
    site.advises(0, "quorum", "fix the service and restart the nodes");
    site.stop(&ALL);
    let (code, _, err) = site.attempt(Step::RecoverSurvivors, 1, &[DIRS]);
    assert!(code == Some(1) && err.contains("the service panics at entry"), "{err}");
    site.faulty.clear();
    site.start(&ALL);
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
    site.faulty.clear();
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
    site.files.equal_states(&ALL);
    site.faulty = vec![2];
    site.restart(2);
    site.advises(2, "replay", "move its data directory aside");
    site.faulty.clear();
    site.renew(2);
    site.assert_whole();
}

#[test]
fn a_skip_keeps_the_complete_backup_and_needs_an_entry_that_reaches_the_service() {
    let mut site = Site::new(1, true, "");
    site.start(&[1]);
    site.write(3);
    let last = site.files.equal_states(&[1]).to_string();
    site.stop(&[1]);
    let directories = ("DIRS", "data/1");
    site.run(Step::RecoverSurvivors, 1, &[directories]);
    let file = site.files.directory.join("rescue.snapshot");
    let complete = std::fs::read(&file).unwrap();

    let (code, _, err) = site.attempt(Step::Skip, 1, &[directories, ("INDEX", "1")]);
    assert!(code == Some(1) && err.contains("this entry has no write"), "{err}");
    assert_eq!(std::fs::read(&file).unwrap(), complete);

    let said = site.run(Step::Skip, 1, &[directories, ("INDEX", &last)]);
    assert!(said.contains("apart from that, no acknowledged write is missing"), "{said}");
    let kept = said.split_once("skipped. It is ").unwrap().1.split_once(" now").unwrap().0;
    assert_eq!(std::fs::read(site.files.directory.join(kept)).unwrap(), complete);
    assert_ne!(std::fs::read(&file).unwrap(), complete);
}

/// The last entry has another effect in the faulty program. `stop` must leave a record of the state.
fn a_different_replay_stops(stop: impl Fn(&mut Site)) {
    let mut site = Site::new(1, true, "");
    site.start(&[1]);
    site.write(3);
    let mut client = site.files.client();
    let put = super::site::encoded(kv::Request::Put { key: b"fault", value: b"skew" });
    client.call(hovercraft_client::Kind::Write, &put).unwrap();
    stop(&mut site);
    site.faulty = vec![1];
    for _ in 0..2 {
        site.restart(1);
        site.logs(1, "differs from its first execution");
        assert_eq!(site.nodes.get_mut(&1).unwrap().end(), Some(1));
    }
    let (code, _, err) = site.attempt(Step::RecoverHistory, 1, &[]);
    assert!(code == Some(1) && err.contains("differs from its first execution"), "{err}");

    site.faulty.clear();
    site.restart(1);
    site.logs(1, "has reached the recorded state");
    assert_eq!(value_of(&mut client, "fault").unwrap(), b"skew");

    site.stop(&[1]);
    site.faulty = vec![1];
    site.run(Step::AcceptReplay, 1, &[]);
    site.start(&[1]);
    assert_ne!(value_of(&mut client, "fault").unwrap(), b"skew");
}

#[test]
fn hc18e_a_replay_is_checked_against_a_clean_stop() {
    a_different_replay_stops(|site| {
        let node = site.nodes.get_mut(&1).unwrap();
        node.signal("-TERM");
        assert_eq!(node.end(), Some(0));
    });
}

#[test]
fn hc18e_a_replay_after_a_crash_is_checked_against_the_last_comparison() {
    a_different_replay_stops(|site| drop(site.attempt(Step::Compare, 0, &[])));
}

#[test]
fn a_stop_without_time_for_the_checksum_warns() {
    let mut site = Site::new(3, true, r#"stop_wait: "0s","#);
    site.serve();
    let node = site.nodes.get_mut(&1).unwrap();
    node.signal("-TERM");
    assert_eq!(node.end(), Some(0));
    site.logs(1, "the final state was not recorded");
}

#[test]
fn a_follower_that_replays_its_whole_log_gets_ready_without_a_new_entry() {
    let mut site = Site::serving(true, &[]);
    let follower = site.leader() % 3 + 1;
    site.files.equal_states(&[1, 2, 3]);
    let node = site.nodes.get_mut(&follower).unwrap();
    node.signal("-TERM");
    assert_eq!(node.end(), Some(0));
    site.start(&[follower]);
    site.logs(follower, "has reached the recorded state");
    site.ready(follower);
}

fn compare_finds_a_difference(site: &Site) {
    wait_for("a difference between all three", || {
        let (code, out, _) = site.attempt(Step::Compare, 0, &[]);
        (code == Some(1) && !out.contains("not compared")).then_some(())
    });
}

fn an_outvoted_node_is_silent_until_it_is_renewed(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[2]);
    site.trigger("skew");
    compare_finds_a_difference(&site);
    site.advises(2, "diverged", "");
    for id in ALL {
        wait_for("the gauge", || {
            site.files.get(id, "/metrics").contains("hovercraft_states_differ 1").then_some(())
        });
    }
    assert!(site.files.get(1, "/cluster").contains("nodes 1, 3 differ from node 2"));
    // The diverged node transfers leadership back, and the alarm survives both changes.
    site.ctl(&["transfer", "--to", "2"]);
    wait_for("another leader", || (site.leader() != 2).then_some(()));
    let mut client = site.files.client();
    for _ in 0..30 {
        assert_eq!(value_of(&mut client, "fault").unwrap(), b"skew");
    }
    let (code, _, err) = site.attempt(Step::SaveTrusted, 2, &[]);
    assert!(code == Some(1) && err.contains("differs from the majority"), "{err}");
    assert!(!site.run(Step::SaveSurvivors, 0, &[]).contains("from node 2"));
    site.advises(
        0,
        "states",
        if on_disk { "move its data directory aside" } else { "Restart that node alone" },
    );
    site.faulty.clear();
    site.renew(2);
    wait_for("equal states", || (site.attempt(Step::Compare, 0, &[]).0 == Some(0)).then_some(()));
    site.assert_whole();
    assert!(site.files.get(3, "/metrics").contains("hovercraft_states_differ 0"));
}

fn a_trusted_state_is_restored(on_disk: bool) {
    let mut site = Site::serving(on_disk, &ALL);
    site.trigger("skew");
    compare_finds_a_difference(&site);
    site.advises(0, "states", "--node N");
    let (code, _, err) = site.attempt(Step::SaveSurvivors, 0, &[]);
    assert!(code == Some(1) && err.contains("choose one with --node"), "{err}");
    site.run(Step::SaveTrusted, 3, &[]);
    site.restore();
    site.assert_whole();
}
