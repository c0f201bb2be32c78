//! `hovercraft-ctl members`, `health`, `drain` and `top` on processes: a fourth node is added, promoted and removed.

mod add_host;

use std::io::{Read as _, Write as _};
use std::process::Stdio;

use hovercraft_config::Encryption;

use crate::support::*;

/// Runs a change that reaches its `--timeout`. The last membership query has only 100 ms, so a stall makes it report no
/// leader. The command is then repeated.
fn until_timeout(cluster: &TestCluster, line: &str) -> Output {
    cluster.ctl_until(line, |it| it.code != Some(4))
}

/// Three voters, and the options that name the addresses of a fourth node.
fn three_voters() -> (TestCluster, String) {
    let cluster = nodes(3).steady().start();
    all_vote(&cluster, "", &ALL);
    let fourth = format!("--data {} --admin {}", cluster.data(4), cluster.admin(4));
    (cluster, fourth)
}

#[test]
fn a_fourth_node_comes_votes_and_goes() {
    let (cluster, fourth) = &three_voters();
    let (leader, mut client) = (cluster.leader(), cluster.client());
    let (follower, three) = (cluster.followers()[0], cluster.entries(&ALL));
    increment(&mut client, b"n", 200);
    let add = format!("members add --id 4 {fourth}");

    // The node is not running yet. The change stays pending, and the output explains why.
    let late = until_timeout(cluster, &format!("{add} --timeout 600ms")).exits(1);
    late.warns("start it at").warns(&cluster.data(4).to_string()).warns("again");
    assert_eq!(cluster.ctl("health --json").exits(1).json()["cluster"][0]["check"], "change");

    cluster.variant("four.ron", &[(&three, &cluster.entries(&[1, 2, 3, 4]))]);
    cluster.start_with(4, "--config four.ron");
    cluster.ctl(&add).succeeds().prints("node 4 is a learner").prints("members promote");
    assert_eq!(cluster.ctl(&add).succeeds().stdout.matches("is a learner").count(), 1);
    let learner = &cluster.ctl("members list --json").json()["members"][3];
    assert!(learner["id"] == 4 && learner["standing"] == "learner", "{learner}");
    // A file with one member is enough to find all members, including the leader.
    cluster.variant("one.ron", &[(&three, &cluster.entries(&[follower]))]);
    let promoted = cluster.ctl("--config one.ron members promote --id 4").succeeds();
    promoted.prints(&format!("node {leader} leads")).prints("node 4 votes");
    all_vote(cluster, "--config one.ron", &[1, 2, 3, 4]);
    cluster.ctl("members list").succeeds().prints(&cluster.admin(4).to_string());
    // The new voter may still hear of what was committed last.
    cluster.ctl_until("health", |it| it.is_success() && it.stdout.matches("well").count() == 5);
    increment(&mut client, b"n", 200);

    // Remove the leader. Another node then leads and reports the result.
    let said = cluster.ctl(&format!("members remove --id {leader} --json")).succeeds().json();
    assert!(said["done"] == true && said["exit"] == 0, "{said}");
    all_vote(cluster, "", &Vec::from_iter((1..=4).filter(|&id| id != leader)));
    cluster.ctl("members list").succeeds().prints("is not a member");
    increment(&mut client, b"n", 200);
}

#[test]
fn a_mistyped_addition_is_cancelled_or_corrected() {
    // The leader keeps a pending change for 30 election timeouts, which is longer than these commands wait.
    let cluster = &nodes(3).steady().on_disk().encryption(Encryption::Required).start();
    cluster.variant("four.ron", &[(&cluster.entries(&ALL), &cluster.entries(&[1, 2, 3, 4]))]);
    cluster.start_with(4, "--config four.ron");
    let (data, admin) = (cluster.data(4), cluster.admin(4));
    let mistype = || {
        let line = format!("members add --id 4 --data {}:8201 --admin {admin}", data.ip());
        cluster.ctl_until(&format!("{line} --no-wait"), Output::is_success);
    };
    let pending = || cluster.ctl("members list --json").json()["wish"].clone();

    mistype();
    assert_eq!(pending()["id"], 4);
    health_says(cluster, "`hovercraft-ctl members remove --id 4`");
    let cancelled = cluster.ctl("members remove --id 4").succeeds().prints("is cancelled");
    assert!(!cancelled.text().contains("in progress") && pending().is_null(), "{cancelled}");

    mistype();
    let added = cluster.ctl(&format!("members add --id 4 --data {data} --admin {admin}"));
    let added = added.succeeds().prints("node 4 is a learner");
    assert!(!added.text().contains("in progress"), "{added}");
    assert_eq!(added.stdout.matches("was asked").count(), 1, "{added}");
}

#[test]
fn a_replacement_that_took_too_long_is_asked_for_again() {
    let (cluster, fourth) = &three_voters();
    // The previous leader is also found at its current address.
    cluster.ctl("transfer --to 2").succeeds();
    cluster.kill(2);
    let replace = format!("members replace --id 2 {fourth}");
    // The change begins after an election and a silence of the old node, which can outlast the command.
    let late = wait_for("a change that has begun", || {
        Some(until_timeout(cluster, &format!("{replace} --timeout 2s")))
            .filter(|it| !(it.code == Some(1) && it.stderr.contains("not done")))
    });
    late.exits(5).warns("start it at").warns(&cluster.data(4).to_string());
    cluster.variant("elsewhere.ron", &[(".2:8200", ".4:8200"), (".2:9200", ".4:9200")]);
    cluster.start_with(2, "--config elsewhere.ron");
    // Check both while it joins and after it votes.
    cluster.ctl(&replace).succeeds().prints("takes its old place");
    cluster.ctl(&replace).succeeds().prints("takes its old place");
    all_vote(cluster, "", &ALL);
}

#[test]
fn refusals_say_what_to_do() {
    let (cluster, free) = &three_voters();
    let (taken, admin) = (cluster.data(2), cluster.admin(4));
    for (change, code, words) in [
        (&*format!("add --id 1 {free}"), 1, "already a member"),
        (&format!("add --id 4 --data {taken} --admin {admin}"), 1, "node 2 is at"),
        (&format!("add --id 4 --data 0.0.0.0:1 --admin {admin}"), 1, "data must be"),
        ("promote --id 2", 1, "already a voter"),
        ("promote --id 9", 1, "`members add` adds one"),
        ("remove --id 9", 1, "is not a member"),
        (&format!("replace --id 2 {free}"), 1, "stop that process"),
        ("promote --id 16", 2, "1..=15"),
    ] {
        until_timeout(cluster, &format!("members {change} --timeout 2s")).exits(code).warns(words);
    }
    cluster.variant("keyless.ron", &[("key_file: \"cluster.key\", ", "")]);
    cluster
        .ctl("--config keyless.ron members remove --id 2")
        .exits(1)
        .warns("needs the cluster key");
    all_vote(cluster, "", &ALL);
    cluster.kill_all();
    cluster.ctl("members remove --id 2 --timeout 300ms").exits(4).warns("are its nodes running");
    for line in ["members list", "health", "drain --node 1"] {
        cluster.ctl(line).exits(4);
    }
}

#[test]
fn a_drained_node_may_be_stopped_and_one_that_is_needed_is_not_drained() {
    let (cluster, _) = &three_voters();
    let (leader, other) = (cluster.leader(), cluster.followers()[0]);
    cluster.ctl(&format!("drain --node {leader}")).succeeds().prints("it may be stopped now");
    assert_ne!(cluster.leader(), leader);
    cluster.kill(leader);
    cluster.leader();
    // One more, and no majority would be left.
    let said = cluster.ctl(&format!("drain --node {other} --json")).exits(1).json();
    assert!(
        said["drained"] == false && said["said"].as_str().unwrap().contains("no majority"),
        "{said}"
    );
    let health = cluster.ctl("health").exits(3);
    health.prints(&format!("node {leader} (voter): answers")).prints("members replace --id");
    cluster.ctl("drain --node 9").exits(2);
    // It rejoins automatically, and is then needed as much as the others.
    cluster.start(leader);
    cluster.ctl_until("health", Output::is_success);
    all_vote(cluster, "", &ALL);
}

#[test]
fn top_draws_on_a_terminal_until_q_and_prints_one_frame_elsewhere() {
    let (cluster, _) = &three_voters();
    let leader = cluster.leader();
    let frame = cluster.ctl("top --every 100ms").succeeds().prints("answers/s");
    assert_eq!(frame.stdout.lines().count(), 4, "{frame}");
    let rows = cluster.ctl("top --json --every 100ms").succeeds().json();
    assert_eq!(rows.as_array().unwrap().len(), 3, "{rows}");
    assert_eq!(rows[usize::from(leader) - 1]["role"], "leader");

    // `script` of util-linux gives a command a pseudo-terminal.
    let line =
        format!("{CTL} top --every 100ms; echo left $?; stty -a | grep -o '.icanon'; echo over");
    let mut script = cluster.command("script", "-qec");
    script.args([&line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = Process::spawn(&mut script);
    let (mut keys, mut screen) = (script.stdin.take().unwrap(), script.stdout.take().unwrap());
    let mut shown = String::new();
    let mut read = |until: &str| {
        let mut piece = [0; 4_096];
        while !shown.contains(until) {
            let len = screen.read(&mut piece).unwrap();
            assert!(len > 0, "no {until:?} in {shown:?}");
            shown.push_str(&String::from_utf8_lossy(&piece[..len]));
        }
        shown.clone()
    };
    read("\x1b[?1049h");
    read(&format!("node {leader} leads"));
    keys.write_all(b"x").unwrap();
    // Another key does not quit, and a later refresh shows rates.
    let drawn = read("\x1b[H").matches("\x1b[H").count();
    assert!(drawn > 0);
    keys.write_all(b"q").unwrap();
    let all = read("over");
    assert!(all.contains("left 0") && all.contains("q quits"), "{all:?}");
    assert!(all.contains("\x1b[?25h\x1b[?1049l"), "page and cursor are given back: {all:?}");
    assert!(all.contains("icanon") && !all.contains("-icanon"), "and the mode: {all:?}");
}
