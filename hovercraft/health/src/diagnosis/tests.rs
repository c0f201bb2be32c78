use hovercraft::wire::keys::Encryption;
use hovercraft_integrity::alarms::Divergence;
use hovercraft_integrity::comparison::fixtures::{compared, outputs};

use super::*;
use crate::facts::{Denial, FailureKind};
use crate::noticed::{Compared, DiskReport, MachineReport};
use crate::readiness::{Fault, Work};
use crate::remedy::Action;
use crate::report::{KeysStatus, RulesStatus};
use crate::testing::*;

mod risks;

fn health(facts: &Facts) -> Health {
    let health = diagnose(facts, |_, _| ServiceHealth::default());
    // Every finding has a text, and refers only to a finding of the report.
    for finding in health.cluster.iter().chain(health.members.iter().flat_map(|it| &it.findings)) {
        assert!(!finding.cause.to_string().is_empty() && !finding.remedy.to_string().is_empty());
        if let Remedy::SeeCluster(check) | Remedy::KeepRunning(Some(check)) = finding.remedy {
            assert!(health.cluster.iter().any(|it| it.check() == check), "{finding:?}");
        }
    }
    health
}

/// The findings of a member, or of the cluster for the ID 0.
fn findings(facts: &Facts, id: u8) -> Vec<Finding> {
    let mut health = health(facts);
    if id == 0 { health.cluster } else { health.members.remove(usize::from(id - 1)).findings }
}

fn checks(facts: &Facts, id: u8) -> Vec<Check> {
    findings(facts, id).iter().map(Finding::check).collect()
}

fn remedies(facts: &Facts, id: u8) -> Vec<Remedy> {
    findings(facts, id).into_iter().map(|finding| finding.remedy).collect()
}

fn notes(facts: &Facts) -> String {
    health(facts).notes.join("\n")
}

fn hang(facts: &mut Facts, id: u8, work: Option<Work>) {
    let member = member(facts, id);
    member.status = Err(crate::facts::Failure::new(FailureKind::Unavailable, "no reply"));
    member.faults.push(Fault::ApplicationThreadStuck { stalled_ms: 2_000, work });
}

fn keys(sends: &str) -> KeysStatus {
    KeysStatus { sends: sends.to_owned(), accepts: None, wraps: None, lacks: None }
}

fn with_encryption(mut facts: Facts, settings: [&str; 3]) -> Facts {
    for (id, setting) in ALL.into_iter().zip(settings) {
        noticed(&mut facts, id).encryption = Some(setting.to_owned());
    }
    facts
}

#[test]
fn a_sound_cluster_has_no_finding() {
    let health = health(&probed(cluster(), &ALL));
    assert!(health.healthy && health.notes.is_empty(), "{health:?}");
    assert_eq!((health.leader, health.tolerated_failures), (Some(1), Some(1)));
}

#[test]
fn a_stuck_node_is_restarted_only_if_its_state_survives() {
    let restart = [Remedy::Restart(Check::ApplicationThread)];
    let mut facts = cluster();
    hang(&mut facts, 3, None);
    assert_eq!(remedies(&facts, 3), restart);
    stop(&mut facts, 2);
    assert_eq!(remedies(&facts, 3), [Remedy::KeepRunning(Some(Check::Quorum))]);
    facts.file.is_on_disk = true;
    assert_eq!(remedies(&facts, 3), restart);
}

#[test]
fn a_node_that_the_majority_needs_is_not_restarted_for_a_past_stall() {
    let mut facts = cluster();
    stop(&mut facts, 2);
    member(&mut facts, 3).faults.push(Fault::NetworkThreadStuck { stalled_ms: 2_000 });
    assert_eq!(remedies(&probed(facts, &[1, 3]), 3), [Remedy::KeepRunning(None)]);
}

#[test]
fn an_entry_that_blocks_the_majority_is_the_only_cause() {
    let mut facts = cluster();
    facts.file.is_on_disk = true;
    ALL.into_iter().for_each(|id| hang(&mut facts, id, Some(Work::Entry(u64::from(id)))));
    assert_eq!(remedies(&facts, 0), [Remedy::EndEntry { index: 3, is_on_disk: true, slow: None }]);
    assert_eq!(remedies(&facts, 1), [Remedy::AwaitEntry]);
}

#[test]
fn a_blocking_entry_is_found_although_the_members_report_their_status() {
    let mut facts = cluster();
    let stuck = Fault::ApplicationThreadStuck { stalled_ms: 2_000, work: Some(Work::Entry(7)) };
    ALL.into_iter().for_each(|id| member(&mut facts, id).faults.push(stuck.clone()));
    assert_eq!(checks(&facts, 0), [Check::Entry]);
}

#[test]
fn a_node_whose_replay_has_just_ended_is_not_restarted() {
    let mut facts = cluster();
    fail(&mut facts, 2, FailureKind::Starting);
    assert_eq!(remedies(&facts, 2), [Remedy::CheckAgain]);
}

#[test]
fn a_lone_node_is_not_said_to_catch_up() {
    let mut facts = led_by(None);
    [2, 3].into_iter().for_each(|id| stop(&mut facts, id));
    member(&mut facts, 1).faults = vec![Fault::NoLeader, Fault::CommitUnknown];
    assert_eq!(checks(&facts, 0), [Check::ClusterLeader, Check::Quorum]);
    assert_eq!(remedies(&facts, 1), [Remedy::SeeCluster(Check::Quorum)]);
}

#[test]
fn the_probe_overrides_what_a_voter_has_reported() {
    let mut facts = probed(cluster(), &[1, 2]);
    for id in [2, 3] {
        member(&mut facts, id).faults =
            vec![Fault::NoLeader, Fault::LacksEntries { stalled_ms: 1 }];
    }
    assert_eq!(checks(&facts, 2), []);
    assert_eq!(checks(&facts, 3), [Check::Leader, Check::Counted]);
    assert_eq!(remedies(&facts, 3)[0], Remedy::Standard(Check::Counted));
    member(&mut facts, 3).faults.push(Fault::NotVoter);
    assert_eq!(
        remedies(&facts, 3),
        [Remedy::SeeOwn(Check::Member), Remedy::Standard(Check::Member)]
    );
}

#[test]
fn a_moved_member_has_one_remedy() {
    let mut facts = probed(cluster(), &[1, 2]);
    noticed(&mut facts, 1).wrong_address = Some((3, data(33)));
    member(&mut facts, 3).faults.push(Fault::NoLeader);
    assert_eq!(
        remedies(&facts, 0),
        [Remedy::Readdress { id: 3, data: data(33), admin: Some(admin(3)) }]
    );
    assert_eq!(remedies(&facts, 3), vec![Remedy::SeeCluster(Check::Address); 2]);
    assert_eq!(remedies(&probed(facts, &ALL), 0), [Remedy::Standard(Check::Address)], "a copy");
}

#[test]
fn a_member_on_another_host_gets_the_admin_address_of_the_file() {
    let mut facts = probed(cluster(), &[1, 2]);
    noticed(&mut facts, 1).wrong_address = Some((3, data(33)));
    stop(&mut facts, 3);
    assert_eq!(remedies(&facts, 0), [Remedy::Readdress { id: 3, data: data(33), admin: None }]);
    assert_eq!(remedies(&facts, 3), [Remedy::SeeCluster(Check::Address)]);
    (facts.file.members[2].data, facts.file.members[2].admin) = (data(33), admin(33));
    assert_eq!(
        remedies(&facts, 0),
        [Remedy::Readdress { id: 3, data: data(33), admin: Some(admin(33)) }]
    );
}

#[test]
fn a_member_of_another_cluster_is_named_and_not_told_to_wait() {
    let mut facts = probed(cluster(), &[1, 2]);
    status_of(&mut facts, 3).cluster_id = "01".to_owned();
    let trouble = findings(&facts, 0)[0].cause.to_string();
    assert!(trouble.ends_with("01 (node 3), 02 (nodes 1, 2)"), "{trouble}");
    assert_eq!(remedies(&facts, 3), [Remedy::SeeCluster(Check::Cluster)]);
    // A node without state belongs to no cluster yet.
    status_of(&mut facts, 3).cluster_id = "00".to_owned();
    assert_eq!(checks(&facts, 0), []);
    assert_eq!(remedies(&facts, 3), [Remedy::Standard(Check::Counted)]);
}

#[test]
fn slow_disks_explain_a_missing_leader_only_if_a_majority_runs() {
    let mut facts = led_by(None);
    let check_network = Remedy::Standard(Check::ClusterLeader);
    assert_eq!(remedies(&facts, 0)[0], check_network);
    noticed(&mut facts, 1).disk = Some(DiskReport { slow_ms: Some(500), ..DiskReport::default() });
    assert_eq!(remedies(&facts, 0), [Remedy::SpeedUpSyncs, Remedy::Standard(Check::DiskSpeed)]);
    [2, 3].into_iter().for_each(|id| stop(&mut facts, id));
    assert_eq!(remedies(&facts, 0)[0], check_network);
}

#[test]
fn a_replaced_directory_is_emptied_only_under_a_leader() {
    for (leader, action) in [(Some(1), Some(Action::RestartEmpty)), (None, None)] {
        let mut facts = led_by(leader);
        status_of(&mut facts, 2).incarnation = "earlier".to_owned();
        noticed(&mut facts, 2).disk = Some(DiskReport::default());
        member(&mut facts, 2).faults = vec![Fault::NoLeader, Fault::CommitUnknown];
        assert_eq!(checks(&facts, 2), [Check::Replaced]);
        assert_eq!(remedies(&facts, 2)[0].action(), action);
    }
}

#[test]
fn a_full_table_of_sessions_is_reported() {
    for (open, expected) in [(7, &[][..]), (8, &[Check::Sessions])] {
        let mut facts = cluster();
        status_of(&mut facts, 1).sessions = open;
        assert_eq!(checks(&facts, 0), expected);
    }
}

#[test]
fn outdated_snapshots_are_a_finding_only_while_the_node_lags() {
    let mut facts = cluster();
    member(&mut facts, 2).faults.push(Fault::CatchingUp { unapplied: 990 });
    assert_eq!(checks(&facts, 2), [Check::CaughtUp]);
    status_of(&mut facts, 2).counters.replica.insert("snapshots_overtaken".to_owned(), 2);
    assert_eq!(checks(&facts, 2), [Check::CaughtUp, Check::Log]);
    member(&mut facts, 2).faults.clear();
    assert_eq!(checks(&facts, 2), []);
}

#[test]
fn a_disk_is_named_before_it_is_full() {
    let troubles = |free_bytes, slow_ms| {
        let mut facts = cluster();
        let folder = "/d".to_owned();
        noticed(&mut facts, 2).disk = Some(DiskReport {
            folder,
            free_bytes,
            wanted_bytes: 1 << 30,
            slow_ms,
            ..DiskReport::default()
        });
        Vec::from_iter(findings(&facts, 0).iter().map(|finding| finding.cause.to_string()))
    };
    assert!(troubles(Some(3 << 30), None).is_empty());
    assert_eq!(
        troubles(Some(2 << 30), Some(80)),
        [
            "the disk of node 2 (/d) is filling: 2.0 GiB are free, and the next snapshot with its log needs 1.0 GiB. \
             Keep three times that free",
            "the disk of node 2 (/d) is slow: syncs took up to 80 ms in the last minute"
        ]
    );
}

#[test]
fn a_wrong_or_silent_multicast_address_and_a_small_mtu_are_reported() {
    let mut facts = cluster();
    [1, 2].into_iter().for_each(|id| status_of(&mut facts, id).multicast = Some(data(100)));
    assert_eq!(checks(&facts, 3), [], "an earlier release reports no address");
    status_of(&mut facts, 3).multicast = Some(data(101));
    assert_eq!(remedies(&facts, 3), [Remedy::SetMulticast { address: data(100) }]);
    assert_eq!(checks(&facts, 2), []);
    status_of(&mut facts, 2).deaf = true;
    status_of(&mut facts, 2).narrow = true;
    let expected = [Remedy::Standard(Check::Multicast), Remedy::RaiseMtu { is_on_disk: false }];
    assert_eq!(remedies(&facts, 2), expected);
}

#[test]
fn a_narrow_path_names_its_sender_if_that_node_says_so() {
    let mut facts = cluster();
    status_of(&mut facts, 2).narrow = true;
    let text = |facts: &Facts| findings(facts, 2)[0].cause.to_string();
    assert!(text(&facts).contains("from another node but"), "{}", text(&facts));
    noticed(&mut facts, 3).narrow_paths = vec![2];
    assert!(text(&facts).contains("from node 3 but"), "{}", text(&facts));
}

#[test]
fn snapshots_are_noted_only_while_a_node_catches_up() {
    let mut facts = cluster();
    status_of(&mut facts, 2).counters.replica.insert("snapshot_chunks_received".to_owned(), 8_192);
    assert_eq!(notes(&facts), "");
    member(&mut facts, 2).faults.push(Fault::CatchingUp { unapplied: 0 });
    assert!(notes(&facts).starts_with("node 2 has received about 10"), "{}", notes(&facts));
}

#[test]
fn unicast_and_foreign_requests_are_noted_only_with_a_multicast_address() {
    let mut facts = cluster();
    status_of(&mut facts, 1).fan_out = Some("unicast".to_owned());
    status_of(&mut facts, 1).counters.replica.insert("strangers".to_owned(), 3);
    assert_eq!(notes(&facts), "");
    status_of(&mut facts, 1).multicast = Some(data(100));
    let text = notes(&facts);
    assert!(
        text.contains("ignored 3 requests") && text.contains("instead of to 10.0.0.100"),
        "{text}"
    );
    status_of(&mut facts, 1).fan_out = Some("multicast".to_owned());
    assert!(!notes(&facts).contains("instead of to"));
}

#[test]
fn only_the_node_with_a_retired_key_is_blamed() {
    let mut facts = led_by(None);
    for (id, key) in [(1, "old"), (2, "new"), (3, "old")] {
        status_of(&mut facts, id).keys = Some(keys(key));
    }
    assert!(!remedies(&facts, 2).is_empty());
    noticed(&mut facts, 2).rotation.retired = vec!["old".to_owned()];
    assert_eq!(remedies(&facts, 1), [Remedy::FinishRotation]);
    assert_eq!(remedies(&facts, 2), []);
}

#[test]
fn a_wrong_key_costs_neither_the_data_nor_the_quorum() {
    let remedy = |role: &str, others: Option<&str>| {
        let mut facts = led_by(None);
        for id in ALL {
            let status = status_of(&mut facts, id);
            status.role = if id == 1 { role } else { "joining" }.to_owned();
            status.keys = if id == 1 { Some("a") } else { others }.map(keys);
        }
        remedies(&facts, 1).remove(0)
    };
    assert_eq!(remedy("joining", Some("b")), Remedy::CopyKeys);
    assert_eq!(remedy("joining", None), Remedy::AddFirstKey);
    assert_eq!(remedy("follower", Some("b")), Remedy::KeepRunning(None));
}

#[test]
fn members_that_refuse_the_program_may_have_a_leader() {
    for (denial, have_none) in [(Denial::NoKey, true), (Denial::OtherKey, false)] {
        let mut facts = led_by(None);
        [2, 3].into_iter().for_each(|id| fail(&mut facts, id, FailureKind::Denied(denial)));
        let cause = Cause::LeaderHidden { refusing: vec![2, 3], denial };
        assert_eq!(
            findings(&facts, 0),
            [Finding { cause, remedy: Remedy::UseTheirKeys { have_none } }]
        );
        assert_eq!(remedies(&facts, 2), [Remedy::CompareKeys]);
    }
}

#[test]
fn a_member_that_lacks_the_leaders_key_has_the_wrong_one() {
    for (counted, check) in [(&[1, 3][..], Check::Key), (&ALL, Check::Status)] {
        let mut facts = probed(cluster(), counted);
        fail(&mut facts, 2, FailureKind::Denied(Denial::OtherKey));
        assert_eq!(checks(&facts, 2), [check]);
    }
}

#[test]
fn the_side_without_the_leader_is_shut_out_by_encryption() {
    let shut_out = |settings| {
        let facts = with_encryption(cluster(), settings);
        Vec::from_iter(ALL.into_iter().filter(|&id| checks(&facts, id) == [Check::Encryption]))
    };
    assert_eq!(shut_out(["required", "off", "required"]), [2]);
    assert_eq!(shut_out(["off", "off", "required"]), [3]);
    assert!(shut_out(["off", "preferred", "off"]).is_empty());
    assert!(shut_out(["required", "preferred", "required"]).is_empty());
}

#[test]
fn the_only_node_with_data_is_not_restarted_for_encryption() {
    let mut facts = with_encryption(led_by(None), ["required", "required", "off"]);
    [1, 2].into_iter().for_each(|id| status_of(&mut facts, id).role = "joining".to_owned());
    let expected = [Remedy::PreferEncryption, Remedy::PreferEncryption, Remedy::KeepRunning(None)];
    assert_eq!(ALL.map(|id| remedies(&facts, id).remove(0)), expected);
}

#[test]
fn a_silent_node_is_suspected_only_after_refused_clear_text() {
    let (mut facts, start) = (cluster(), Remedy::Start { id: 3 });
    stop(&mut facts, 3);
    assert_eq!(remedies(&facts, 3)[0], start);
    status_of(&mut facts, 1).counters.replica.insert("peers_not_encrypted".to_owned(), 7);
    let suspected = Remedy::SuspectClearText { first: Box::new(start), refusing: vec![1] };
    assert_eq!(remedies(&facts, 3), [suspected]);
}

#[test]
fn encryption_settings_that_differ_or_are_not_in_force_get_notes() {
    let said = |settings| notes(&with_encryption(cluster(), settings));
    assert_eq!(said(["required"; 3]) + &said(["off"; 3]), "");
    let mixed =
        "the nodes have different settings: encryption off on nodes 1, 3; preferred on node 2";
    assert_eq!(said(["off", "preferred", "off"]), mixed);
    let mut facts = with_encryption(cluster(), ["required", "preferred", "required"]);
    assert_eq!(encryption::awaits_restart(Encryption::Preferred, &facts), None);
    assert!(
        encryption::awaits_restart(Encryption::Required, &facts).unwrap().contains("on node 2.")
    );
    status_of(&mut facts, 2).keys = Some(keys("none"));
    assert!(notes(&facts).contains("not in effect on node 2"));
}

#[test]
fn an_old_release_is_reported_instead_of_its_service_version() {
    let mut facts = cluster();
    noticed(&mut facts, 1).machine = Some(MachineReport { version: 1, ..MachineReport::default() });
    noticed(&mut facts, 1).service_versions = Some((0, 1));
    status_of(&mut facts, 3).protocol = 1;
    [2, 3].into_iter().for_each(|id| member(&mut facts, id).faults.push(Fault::NoLeader));
    let expected = [vec![], vec![Check::ServiceVersion], vec![Check::Release]];
    assert_eq!(ALL.map(|id| checks(&facts, id)), expected);
}

#[test]
fn hc14_an_upgrade_is_told_step_by_step() {
    let told = |protocols: [u16; 3], in_force| {
        let mut facts = cluster();
        for (id, protocol) in ALL.into_iter().zip(protocols) {
            let status = status_of(&mut facts, id);
            status.protocol = protocol;
            status.rules = (protocol > 1).then_some(RulesStatus { in_force, wanted: 2 });
        }
        (notes(&facts), health(&facts).healthy)
    };
    assert_eq!(told([1, 1, 1], 1), (String::new(), true));
    let (text, healthy) = told([1, 2, 1], 1);
    assert!(text.contains("nodes 1, 3 to go") && healthy, "{text}");
    let (text, healthy) = told([2, 2, 2], 1);
    assert!(text.contains("`hovercraft-ctl upgrade`") && healthy, "{text}");
    assert_eq!(told([2, 2, 2], 2), (String::new(), true));
    assert_eq!(told([2, 1, 2], 2), (String::new(), false));
}

#[test]
fn states_without_a_majority_do_not_hide_whose_output_differs() {
    let mut facts = cluster();
    member(&mut facts, 2).faults.push(Fault::Diverged);
    assert_eq!(remedies(&facts, 2), [Remedy::CompareStates]);
    let leader = noticed(&mut facts, 1);
    leader.states = Some(Compared::new(1, compared(9, &[&[1], &[2], &[3]], &[])));
    leader.output_divergence = Some(Divergence::new(&outputs(12, &[&[1, 3], &[2]], &[]), &ALL));
    let Finding { cause, remedy } = findings(&facts, 0).remove(0);
    assert!(
        cause.to_string().ends_with("output at index 12, nodes 1, 3 differ from node 2"),
        "{cause}"
    );
    assert!(remedy.to_string().contains("not deterministic"), "no node is repaired: {remedy}");
    assert_eq!(remedies(&facts, 2), [Remedy::SeeCluster(Check::States)]);
}

#[test]
fn only_a_comparison_of_states_resets_the_age() {
    let mut facts = cluster();
    assert_eq!(health(&facts).comparison.unwrap(), "the states have not been compared yet");
    noticed(&mut facts, 1).states = Some(Compared::new(1, outputs(9, &[&[1], &[2]], &[])));
    noticed(&mut facts, 1).comparison_failure = Some("node 2: busy".to_owned());
    noticed(&mut facts, 2).last_comparison =
        Some(Compared::new(420, compared(7, &[&[1, 2]], &[3])));
    assert_eq!(
        health(&facts).comparison.unwrap(),
        "the states of nodes 1, 2 were compared 7 min ago, at index 7. The last attempt failed, and will be retried: \
         node 2: busy"
    );
    [2, 3].into_iter().for_each(|id| stop(&mut facts, id));
    assert_eq!(health(&facts).comparison, None);
}
