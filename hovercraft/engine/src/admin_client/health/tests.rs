use super::*;
use crate::admin_client::fixtures::status;

/// The findings for a follower that received this many outdated snapshots.
fn findings(overtaken: u64, is_caught_up: bool) -> Vec<String> {
    let mut status = status(2, "follower", 10);
    status.counters.replica.insert("snapshots_overtaken".to_owned(), overtaken);
    let text = "[-]caught-up failed: 990 entries to apply\n".to_owned();
    let ready =
        if is_caught_up { Ok(Vec::new()) } else { Err(AdminError::Refused { status: 503, text }) };
    let said = Responses { live: Ok(Vec::new()), ready, status: Ok(status), noticed: None };
    let verdict = verdict(2, "10.0.0.2:9000".parse().unwrap(), said, None);
    verdict.findings.into_iter().map(|finding| finding.check).collect()
}

#[test]
fn a_full_table_of_sessions_is_told_with_its_setting() {
    let status = NodeStatus { sessions: 8, ..status(1, "leader", 10) };
    let said = Responses {
        live: Ok(Vec::new()),
        ready: Ok(Vec::new()),
        status: Ok(status),
        noticed: None,
    };
    let members = [verdict(1, "10.0.0.1:9000".parse().unwrap(), said, None)];
    assert_eq!(safety::full_sessions(&members, 9), None);
    let (trouble, remedy) = safety::full_sessions(&members, 8).unwrap();
    assert!(trouble.starts_with("8 sessions") && remedy.contains("limits.sessions_max"));
}

#[test]
fn outdated_snapshots_are_a_finding_about_the_log() {
    assert_eq!(findings(2, false), ["caught-up", "log"]);
    assert_eq!(findings(0, false), ["caught-up"]);
    assert!(findings(2, true).is_empty(), "it has caught up after all");
}

#[test]
fn a_node_whose_replay_has_just_ended_is_not_to_be_restarted() {
    let text = "starting for 10.7 s, replaying its log up to 10".to_owned();
    let status = Err(AdminError::Refused { status: 503, text });
    let said = Responses { live: Ok(Vec::new()), ready: Ok(Vec::new()), status, noticed: None };
    let verdict = verdict(1, "10.0.0.1:9000".parse().unwrap(), said, None);
    assert_eq!(verdict.findings[0].remedy, "It has just started. Check again");
}
