use std::io;

use super::status::{Row, exit_code, json_of, table};
use super::*;
use crate::report::{NodeStatus, QueueStatus};
use crate::testing::cluster;
use hovercraft_engine::admin_client::observers::Observers;
use hovercraft_health::fixtures::status;

fn refused() -> AdminError {
    AdminError::Silent(io::Error::other("connection refused"))
}

#[test]
fn the_table_shows_each_member_and_who_does_not_answer() {
    let cluster = cluster(3, "");
    let members = &cluster.groups[0].members;
    let queue = |id, depth| QueueStatus { id, depth, applied: 1, matched: 2, lag: 3 };
    let leader =
        NodeStatus { queue: vec![queue(1, 0), queue(2, 17)], ..status(1, "leader", 1_000) };
    let follower = NodeStatus { serving: false, ..status(2, "follower", 990) };
    let answers = [Ok(leader), Ok(follower), Err(refused())];
    let rows: Vec<Row<'_>> = members.iter().zip(answers).collect();
    let shown = table(&rows, &Observers::default());
    let lines: Vec<Vec<&str>> =
        shown.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0][..4], ["node", "role", "term", "leader"]);
    assert_eq!(lines[1][..9], ["1", "leader", "3", "1", "1000", "1000", "0", "4", "0"]);
    assert_eq!(lines[2][..9], ["2", "follower", "3", "1", "1000", "990", "10", "4", "17"]);
    assert_eq!(lines[3][..5], ["3", "no", "answer", "-", "-"]);
    assert!(shown.contains("node 2: it has stopped"), "{shown}");
    assert!(shown.contains("node 3: no answer: connection refused"), "{shown}");
    let column = shown.lines().next().unwrap().find("address").unwrap();
    for (line, member) in shown.lines().skip(1).zip(members) {
        assert_eq!(&line[column..], member.admin.to_string(), "columns stand in line");
    }
    let json: Vec<Option<NodeStatus>> = serde_json::from_str(&json_of(&rows)).unwrap();
    assert_eq!((json.len(), &json[2]), (3, &None));
}

#[test]
fn a_refusal_is_not_shown_as_silence() {
    let cluster = cluster(1, "");
    let refusal = AdminError::Refused { status: 403, text: "clear text".to_owned() };
    let shown = table(&[(&cluster.groups[0].members[0], Err(refusal))], &Observers::default());
    assert!(shown.contains(" refuses ") && !shown.contains("no answer"), "{shown}");
}

#[test]
fn exit_codes_say_who_leads_and_who_is_silent() {
    let cluster = cluster(2, "");
    let members = &cluster.groups[0].members;
    let code = |answers: [Result<NodeStatus, AdminError>; 2]| {
        exit_code(&members.iter().zip(answers).collect::<Vec<_>>())
    };
    assert_eq!(code([Ok(status(1, "leader", 0)), Ok(status(2, "follower", 0))]), 0);
    assert_eq!(code([Ok(status(1, "alone", 0)), Ok(status(2, "alone", 0))]), 0);
    assert_eq!(code([Ok(status(1, "leader", 0)), Err(refused())]), SOME_SILENT);
    assert_eq!(code([Ok(status(1, "candidate", 0)), Ok(status(2, "follower", 0))]), NO_LEADER);
    assert_eq!(code([Err(refused()), Err(refused())]), NO_LEADER);
}

#[test]
fn times_have_units() {
    assert_eq!(span("500ms"), Ok(Duration::from_millis(500)));
    assert!(span("0s").is_err());
    assert_eq!(span("5"), Ok(Duration::from_secs(5)));
    assert!(span("5 weeks").unwrap_err().contains("write it as 500ms"));
}

#[test]
fn options_stand_before_a_command_and_behind_it() {
    <Args as clap::CommandFactory>::command().debug_assert();
    let read = |line: &str| Args::try_parse_from(line.split_whitespace()).unwrap();
    let seconds = Duration::from_secs;
    for line in
        ["ctl --timeout 5 --json --config c health", "ctl health --timeout 5s --json --config c"]
    {
        let args = read(line);
        assert_eq!((args.timeout, args.json), (seconds(5), true), "{line}");
        assert!(matches!(args.command, Command::Health { json: true }) && args.config.is_some());
    }
    // After a command that waits for the cluster, it is the timeout of the whole command.
    for (line, each, all) in [
        ("ctl compare", 2, 60),
        ("ctl --timeout 5 compare", 5, 60),
        ("ctl --timeout 2m compare", 120, 120),
        ("ctl compare --timeout 1", 2, 1),
        ("ctl --timeout 5 compare --timeout 1min", 5, 60),
        ("ctl compare --member-timeout 5", 5, 60),
    ] {
        let args = read(line);
        let Command::Compare(compare) = args.command else { panic!("{line}") };
        assert_eq!((args.timeout, compare.time()), (seconds(each), seconds(all)), "{line}");
    }
}
