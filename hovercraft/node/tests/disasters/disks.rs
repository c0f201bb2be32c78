//! Data directories that were rolled back, were not mounted, or lost files.

use hovercraft::disk::{Record, Write};
use hovercraft::wire::entries;
use hovercraft_storage::{Folder, Opened, survey};
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{Incarnation, Member, Seq};

use super::page::Step;
use super::site::{Site, value_of};
use crate::support::*;

/// Puts the directory `name` in the place of a stopped node's.
fn put_back(site: &Site, id: u8, name: &str) {
    fs::remove_dir_all(site.directory(id)).unwrap();
    fs::rename(site.path(name), site.directory(id)).unwrap();
}

fn term(site: &Site, id: u8) -> u64 {
    wait_for("a status", || site.report(id)).term
}

#[test]
fn a_follower_that_was_rolled_back_is_named_and_repaired() {
    let mut site = Site::serving(true, &[]);
    // A new leader would let the follower catch up. Then the rollback is made again.
    wait_until("a rollback within one term", || {
        let id = site.leader() % 3 + 1;
        site.kill(id);
        site.copy_directory(id, "older");
        site.start(id);
        site.write(10);
        equal_states(&site);
        let other = id % 3 + 1;
        let before = term(&site, other);
        site.kill(id);
        put_back(&site, id, "older");
        site.start(id);
        let is_named =
            || ALL.iter().any(|id| site.log(id).contains("Sending it the entries again"));
        wait_until("a verdict or an election", || is_named() || term(&site, other) > before);
        is_named()
    });
    site.assert_whole();
}

/// Stores the record of a node that has been told of its rollback. A real repair ends too soon to be observed.
fn store_abstention(site: &Site, id: u8) {
    let files = Folder::take(&site.directory(id)).unwrap();
    let survey = survey(&files).unwrap();
    let incarnation = Incarnation::from_wire(survey.identity.incarnation.to_wire() + 1_000_000);
    let vote = Some(Member { id: survey.identity.owner.member, incarnation });
    let what = Record::Vote { term: survey.standing.term, vote };
    let mut writer = Opened { files, survey }.start(1 << 20).unwrap().writer;
    writer.push(&Write { seq: Seq::ZERO, what });
    writer.seal();
    writer.flush().unwrap();
}

#[test]
fn a_follower_that_knows_of_its_rollback_is_not_counted_until_it_is_repaired() {
    let mut site = Site::serving(true, &[]);
    let id = site.leader() % 3 + 1;
    site.kill(id);
    store_abstention(&site, id);
    site.start(id);
    let drain = site.ctl(&format!("drain --node {}", id % 3 + 1));
    let is_still_named = site.findings().iter().any(|(_, one)| one["check"] == "rolled-back");
    assert!(!drain.is_success() || !is_still_named, "{drain}");

    site.kill(id);
    site.write(2);
    let [second, third] = [id % 3 + 1, (id + 1) % 3 + 1];
    site.kill_each(&[second, third]);
    store_abstention(&site, id);
    site.start_each(&[id, second]);
    site.advises(id, "rolled-back", "Start all other voters");
    site.wait_for_log(id, "this node does not vote");
    site.run(Step::SaveSurvivors, 0, &[]);
    site.start(third);
    site.assert_whole();
    // The backup has not come from the rolled-back node.
    site.written.pop();
    site.restore();
    site.assert_whole();
}

#[test]
fn a_node_whose_history_was_overwritten_stops_and_keeps_it() {
    let mut site = Site::serving(true, &[]);
    equal_states(&site);
    site.kill_each(&[2, 3]);
    site.copy_directory(2, "older");
    site.start(2);
    site.write(40);
    equal_states(&site);
    let lost_term = term(&site, 1);
    site.kill_each(&[1, 2]);
    put_back(&site, 2, "older");
    site.start_each(&[2, 3]);
    // Otherwise node 1 could win an election, and the other two would stop instead.
    wait_for("a higher term", || {
        let has_come = term(&site, site.leader()) > lost_term;
        has_come.then_some(()).or_else(|| site.ctl("transfer").code.and(None))
    });
    let first_history = site.written.clone();
    site.written.truncate(5);
    site.write(1);
    site.start(1);
    site.advises(1, "history", "hovercraft-node recover");
    site.advises(1, "history", "bootstrap a new cluster from FILE");
    site.wait_for_log(1, "THIS NODE HAS STOPPED");
    assert_eq!(value_of(&mut site.client(), "key-30"), None);
    site.kill(1);
    site.start(1);
    site.wait_for_log(1, "a leader's log has contradicted entries that this node has committed");
    assert_eq!(site.exit_code(1), Some(1));
    site.run(Step::RecoverHistory, 1, &[]);
    site.renew(1);
    site.assert_whole();
    site.written = first_history;
    let file = |name| site.path(name);
    fs::rename(file("history.snapshot"), file("rescue.snapshot")).unwrap();
    site.restore();
    site.assert_whole();
}

/// Appends a committed request with each of these hashes to the log of a stopped node.
fn append_requests(directory: &std::path::Path, hashes: [u64; 2]) {
    let files = Folder::take(directory).unwrap();
    let (survey, mut template) = (survey(&files).unwrap(), None);
    let found = survey.replay(&files, |one| {
        if let Payload::Command(request) = entries::read(one.entry).unwrap().payload {
            template = Some(request);
        }
        Ok::<(), String>(())
    });
    found.unwrap();
    let (mut request, last) = (template.unwrap(), survey.last());
    let mut writer = Opened { files, survey }.start(1 << 20).unwrap().writer;
    for (offset, hash) in (1..).zip(hashes) {
        request.hash = hash;
        let entry = entries::write(&Entry { term: last.term, payload: Payload::Command(request) });
        let (index, bytes) = (last.index.plus(offset), r2p2::buffer::Body::default());
        for what in [Record::Entry { index, entry, bytes }, Record::Committed(index)] {
            writer.push(&Write { seq: Seq::ZERO, what });
        }
    }
    writer.seal();
    writer.flush().unwrap();
}

#[test]
fn recover_refuses_logs_that_differ_before_their_last_entry() {
    let site = Site::serving(true, &[]);
    equal_states(&site);
    site.kill_all();
    for (name, hashes) in [("one", [1, 3]), ("other", [2, 3])] {
        site.copy_directory(1, name);
        append_requests(&site.path(name), hashes);
    }
    let output = run(&mut site.command(NODE, "recover --output backup one other"));
    assert!(!output.is_success() && !site.path("backup").exists(), "{output}");
    output.says("have committed different entries");
}

/// The node runs once on an empty mount point. Its volume is `volume-ID` meanwhile.
fn start_unmounted(site: &mut Site, id: u8) {
    site.kill(id);
    fs::rename(site.directory(id), site.path(format!("volume-{id}"))).unwrap();
    site.start(id);
    site.healthy();
    site.write(2);
}

#[test]
fn a_replaced_incarnation_is_told_so() {
    let mut site = Site::serving(true, &[]);
    start_unmounted(&mut site, 2);
    site.kill(2);
    put_back(&site, 2, "volume-2");
    site.start(2);
    site.advises(2, "replaced", "move its data directory aside");
    site.wait_for_log(2, "an incarnation that was replaced");
    site.renew(2);
    site.assert_whole();
}

#[test]
fn a_retired_machine_is_told_to_stay_stopped() {
    let mut site = Site::serving(true, &[]);
    site.kill(2);
    site.variant("retired.ron", &[("data/", "retired/")]);
    site.copy_directory(2, "retired/2");
    site.edit(".2:8200", ".4:8200");
    site.edit(".2:9200", ".4:9200");
    site.renew(2);
    let (data, admin) = (site.data(2), site.admin(2));
    site.ctl(&format!("members replace --id 2 --data {data} --admin {admin} --timeout 60s"))
        .succeeds();

    let retired = site.spawn_node(2, "--config retired.ron");
    let line = site.wait_for_log(2, "an incarnation that was replaced");
    assert!(line.contains(&format!("now runs at {data}. Stop this node")), "{line}");
    drop(retired);
    site.assert_whole();
}

#[test]
fn two_volumes_that_were_not_mounted_in_turn_are_a_lost_majority() {
    let mut site = Site::serving(true, &[]);
    start_unmounted(&mut site, 1);
    start_unmounted(&mut site, 2);
    equal_states(&site);
    site.kill_each(&[1, 2]);
    put_back(&site, 1, "volume-1");
    put_back(&site, 2, "volume-2");
    site.start_each(&[1, 2]);
    site.advises(1, "replaced", "See the cluster's finding `quorum`");
    site.advises(0, "quorum", "`hovercraft-ctl snapshot save FILE`");
    site.run(Step::SaveSurvivors, 0, &[]);
    site.restore();
    site.assert_whole();
}

#[test]
fn missing_newest_files_are_named() {
    let mut site = Site::serving(true, &[]);
    // Each sync takes a block, and a file has 32. Without node 2, each write waits for its own sync on node 3.
    site.kill(2);
    site.write(80);
    site.start(2);
    equal_states(&site);
    site.kill(3);
    site.run(Step::Verify, 3, &[]);
    let names = fs::read_dir(site.directory(3)).unwrap().map(|file| file.unwrap().path());
    let mut logs: Vec<_> =
        names.filter(|name| name.extension().is_some_and(|it| it == "log")).collect();
    logs.sort();
    fs::write(&logs[1], "truncated").unwrap();
    site.run(Step::RecoverSurvivors, 3, &[("DIRS", "data/3")])
        .says("READ ONLY IN PART")
        .says("has 9 bytes");
    logs[1..].iter().for_each(|name| fs::remove_file(name).unwrap());
    site.attempt(Step::Verify, 3, &[])
        .exits(1)
        .prints("000000000001.log is corrupt at offset 0: the file is missing");
    site.start(3);
    assert_eq!(site.exit_code(3), Some(1));
    site.run(Step::RecoverSurvivors, 3, &[("DIRS", "data/3")])
        .says("READ ONLY IN PART")
        .says("WRITES MAY BE MISSING");
    site.renew(3);
    site.assert_whole();
}

#[test]
fn a_cluster_gets_a_key_through_a_backup() {
    let mut site = Site::new(1, true, "");
    site.edit(r#"key_file: "cluster.key", "#, "");
    site.start(1);
    site.write(3);
    site.run(Step::SaveForNewCluster, 0, &[]);
    site.edit("groups", r#"key_file: "cluster.key", groups"#);
    site.restart(1);
    assert_eq!(site.exit_code(1), Some(1));
    assert!(site.log(1).contains("its cluster has no cluster key"));
    site.restore();
    site.assert_whole();
}
