//! A majority is down, or lost for good.

use core::time::Duration;

use hovercraft_client::Kind;
use kv::Request;

use super::in_both_modes;
use super::page::Step;
use super::site::{Site, encoded};
use crate::support::wait_for;

in_both_modes!(the_most_advanced_survivor_is_saved);

/// Five members. Node 1 is stale, and another survivor is the last leader, whose commit mark on disk is behind its log.
fn with_two_survivors(on_disk: bool) -> (Site, u8) {
    let mut site = Site::new(5, on_disk, "");
    site.start(&[1, 2, 3, 4, 5]);
    site.write(2);
    site.healthy();
    let stale = site.nodes.remove(&1).unwrap();
    stale.signal("-STOP");
    site.write(20);
    let leader = site.leader();
    site.nodes.retain(|&id, _| id == leader);
    if on_disk {
        site.nodes.clear();
    } else {
        stale.signal("-CONT");
        site.nodes.insert(1, stale);
    }
    (site, leader)
}

fn the_most_advanced_survivor_is_saved(on_disk: bool) {
    let (mut site, leader) = with_two_survivors(on_disk);
    if on_disk {
        site.start(&[1, leader]);
    }
    wait_for("both survivors", || {
        site.files.status(1).zip(site.files.status(leader)).filter(|(_, it)| it.role != "leader")
    });
    site.advises(0, "quorum", "`hovercraft-ctl snapshot save FILE`");
    let said = site.run(Step::SaveSurvivors, 0, &[]);
    assert!(
        said.contains("WRITES MAY BE MISSING: nodes") && said.contains("form a majority"),
        "{said}"
    );
    site.restore();
    site.assert_whole();
}

#[test]
fn stopped_directories_are_recovered_to_the_end_of_their_log() {
    let (mut site, leader) = with_two_survivors(true);
    let said = site.run(Step::RecoverSurvivors, 0, &[("DIRS", "data/1 data/2 data/3 data/4")]);
    assert!(said.contains("no acknowledged write is missing"), "{said}");
    let said = site.run(Step::RecoverSurvivors, 0, &[("DIRS", &format!("data/1 data/{leader}"))]);
    assert!(said.contains(&format!("executed the log of data/{leader}")), "{said}");
    assert!(said.contains("WRITES MAY BE MISSING"), "{said}");
    let (code, _, err) = site.attempt(Step::RecoverSurvivors, 0, &[("DIRS", "data/1 .")]);
    assert!(code == Some(1) && err.contains("outside the data directories"), "{err}");
    site.restore();
    site.assert_whole();
    let (code, _, err) = site.attempt(Step::RecoverSurvivors, 0, &[("DIRS", "data/1")]);
    assert!(code == Some(1) && err.contains("a node runs on this directory"), "{err}");
}

#[test]
fn voters_with_directories_are_started_again() {
    let mut site = Site::serving(true, &[]);
    site.stop(&[1, 2]);
    site.advises(0, "quorum", "start the voters again");
    site.stop(&[3]);
    site.advises(0, "leader", "start its nodes");
    site.start(&[1, 2, 3]);
    site.assert_whole();
    let notes = site.health()["notes"].to_string();
    assert!(notes.contains("was bootstrapped EMPTY"), "the note outlasts a restart: {notes}");
}

#[test]
fn a_fatal_entry_in_the_last_survivors_log_does_not_cost_its_state() {
    // The request has to reach the leader before that notices its lost majority.
    let (mut site, leader) = wait_for("a survivor with an uncommitted entry", || {
        let mut site = Site::serving(false, &[1, 2, 3]);
        let (mut client, leader) = (site.files.client(), site.leader());
        site.nodes.retain(|&id, _| id == leader);
        let abort = encoded(Request::Put { key: b"fault", value: b"abort" });
        let before = site.files.status(leader)?.last;
        client.submit(Kind::Write, &abort, 0).unwrap();
        assert_eq!(client.poll(Duration::from_millis(100)).count(), 0);
        let after =
            wait_for("no leader", || site.files.status(leader).filter(|it| it.role != "leader"));
        (after.last > before).then_some((site, leader))
    });
    let said = site.run(Step::SaveSurvivors, 0, &[]);
    assert!(said.contains("was not saved") && said.contains("WRITES MAY BE MISSING"), "{said}");
    assert_eq!(site.nodes.get_mut(&leader).unwrap().end(), None);
    site.restore();
    site.assert_whole();
}
