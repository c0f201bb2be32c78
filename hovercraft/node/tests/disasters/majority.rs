//! A majority is down, or lost for good.

use super::in_both_modes;
use super::page::Step;
use super::site::Site;
use crate::support::*;

in_both_modes!(the_most_advanced_survivor_is_saved);

/// Five members. Node 1 is stale, and another survivor is the last leader, whose commit mark on disk is behind its log.
fn with_two_survivors(on_disk: bool) -> (Site, u8) {
    let mut site = Site::new(5, on_disk, "");
    site.start_all();
    site.write(2);
    site.healthy();
    site.pause(1);
    site.write(20);
    site.kill_each(&site.followers());
    let leader = site.running()[0];
    if on_disk {
        site.kill_all();
    } else {
        site.resume(1);
    }
    (site, leader)
}

fn the_most_advanced_survivor_is_saved(on_disk: bool) {
    let (mut site, leader) = with_two_survivors(on_disk);
    if on_disk {
        site.start_each(&[1, leader]);
    }
    wait_for("both survivors", || {
        site.report(1).zip(site.report(leader)).filter(|(_, it)| it.role != "leader")
    });
    site.advises(0, "quorum", "`hovercraft-ctl snapshot save FILE`");
    site.ctl("snapshot save nightly").exits(1).warns("was saved, but may lack");
    site.ctl("snapshot show nightly").succeeds();
    assert_eq!(site.ctl("snapshot save -").exits(1).warns("--allow-stale").stdout, "");
    site.run(Step::SaveSurvivors, 0, &[])
        .says("WRITES MAY BE MISSING: nodes")
        .says("form a majority");
    site.restore();
    site.assert_whole();
}

#[test]
fn stopped_directories_are_recovered_to_the_end_of_their_log() {
    let (mut site, leader) = with_two_survivors(true);
    site.run(Step::RecoverSurvivors, 0, &[("DIRS", "data/1 data/2 data/3 data/4")])
        .says("no acknowledged write is missing");
    let recover = |more| run(&mut site.command(NODE, &format!("recover --output x data/1 {more}")));
    recover("data/2 data/3 data/4").succeeds();
    recover("").exits(1).warns("was saved, but may lack");
    let recovered =
        site.run(Step::RecoverSurvivors, 0, &[("DIRS", &format!("data/1 data/{leader}"))]);
    recovered.says(&format!("executed the log of data/{leader}")).says("WRITES MAY BE MISSING");
    site.attempt(Step::RecoverSurvivors, 0, &[("DIRS", "data/1 .")])
        .exits(1)
        .warns("outside the data directories");
    site.restore();
    site.assert_whole();
    site.attempt(Step::RecoverSurvivors, 0, &[("DIRS", "data/1")])
        .exits(1)
        .warns("a node runs on this directory");
}

#[test]
fn voters_with_directories_are_started_again() {
    let mut site = Site::serving(true, &[]);
    site.kill_each(&[1, 2]);
    site.advises(0, "quorum", "start the voters again");
    site.kill(3);
    site.advises(0, "leader", "start its nodes");
    site.start_all();
    site.assert_whole();
}

#[test]
fn a_fatal_entry_in_the_last_survivors_log_does_not_cost_its_state() {
    // The request has to reach the leader before that notices its lost majority.
    let (mut site, leader) = wait_for("a survivor with an uncommitted entry", || {
        let site = Site::serving(false, &ALL);
        let (mut client, leader) = (site.client(), site.leader());
        ALL.into_iter().filter(|&id| id != leader).for_each(|id| site.kill(id));
        let abort = encoded(Request::Put { key: b"fault", value: b"abort" });
        let before = site.report(leader)?.last;
        client.submit(Kind::Write, &abort, 0).unwrap();
        assert_eq!(client.poll(Duration::from_millis(100)).count(), 0);
        let after = site.wait_for_report(leader, |it| it.role != "leader");
        (after.last > before).then_some((site, leader))
    });
    site.run(Step::SaveSurvivors, 0, &[]).says("was not saved").says("WRITES MAY BE MISSING");
    assert_eq!(site.exit_code(leader), None);
    site.restore();
    site.assert_whole();
}
