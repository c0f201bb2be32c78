//! Nodes as processes: command lines, exit codes, signals and crashes.

use crate::support;

use core::time::Duration;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Instant;

use support::processes::{CTL, NODE, Process, ctl, log, said, start};
use support::{
    Files, PATIENT_LIMITS, STEADY_TIMING, TIMING, concurrently, increment, increment_once, wait_for,
};

fn run(args: &[&str]) -> (Option<i32>, String, String) {
    said(&Command::new(NODE).args(args).output().unwrap())
}

#[test]
fn check_config_prints_what_is_in_force_or_what_is_wrong() {
    let files = Files::new(3, "mode: raft");
    let config = files.config.to_str().unwrap();
    let (code, out, err) = run(&["--", "--config", config, "--check-config"]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert_eq!(out, files.cluster.to_ron());
    let (code, _, err) = run(&["--", "--config", config, "--check-config", "--id", "4"]);
    assert_eq!(code, Some(2));
    assert!(
        err.starts_with("--id 4: no member of the file has this ID. Known IDs: 1, 2, 3"),
        "{err}"
    );

    let text = std::fs::read_to_string(&files.config).unwrap();
    for (from, to, complaint) in [
        ("mode: raft", "bound: 0", ":1:"),
        (
            "mode: raft",
            "mode: raft, service: chess",
            "service = chess: this program has kv, synthetic, redis, server",
        ),
        ("cluster.key", "absent.key", "absent.key"),
    ] {
        let broken = files.directory.join("broken.ron");
        std::fs::write(&broken, text.replace(from, to)).unwrap();
        for check in [&["--check-config"][..], &["--id", "1"]] {
            let args = [&["--udp", "--", "--config", broken.to_str().unwrap()], check].concat();
            let (code, out, err) = run(&args);
            assert_eq!((code, out.as_str()), (Some(2), ""), "{err}");
            assert!(err.contains(complaint) && err.contains("broken.ron"), "{err}");
        }
    }
}

#[test]
fn wrong_command_lines_end_with_two_and_busy_ports_with_one() {
    let (code, _, err) = run(&["--modem", "-l", "2-3", "--", "--config", "x"]);
    assert!(code == Some(2) && err.starts_with("--modem: unknown back end"), "{err}");
    assert_eq!(run(&["--", "--id", "1"]).0, Some(2));
    let (code, out, _) = run(&["--help"]);
    assert!(code == Some(0) && out.contains("--check-config"), "{out}");
    let files = Files::new(1, "mode: unreplicated, idle: sleep");
    let config = files.config.to_str().unwrap();
    let (code, _, err) = run(&["--", "--config", config, "--id", "1", "--log", "[,"]);
    assert!(code == Some(2) && err.starts_with("--log [,: "), "{err}");
    let _node = Process::start(&files, 1);
    wait_for("first node", || files.status(1));
    let (code, _, err) = run(&["--", "--config", config, "--id", "1"]);
    assert!(code == Some(1) && err.contains("in use"), "{err}");
}

#[test]
fn a_node_serves_on_when_its_log_has_no_room() {
    let files = Files::new(1, &format!("mode: unreplicated, idle: sleep, {PATIENT_LIMITS}"));
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let mut command = Command::new(NODE);
    command.args(["--udp", "--", "--id", "1", "--config"]).arg(&files.config).stderr(full);
    let mut node = Process(command.stdin(Stdio::null()).spawn().unwrap());
    increment(&mut files.client(), b"n", 10);
    // It reloads its keys and logs that.
    node.signal("-HUP");
    thread::sleep(Duration::from_millis(200));
    increment(&mut files.client(), b"n", 10);
    node.signal("-TERM");
    assert_eq!(node.end(), Some(0));
}

#[test]
fn a_signal_ends_a_node_and_a_leader_hands_over_first() {
    // A leader transfers leadership only after it has led for the maximum election timeout. `stop_wait` is longer.
    let files = Files::new(3, &format!("idle: sleep, stop_wait: \"3s\", {STEADY_TIMING}"));
    let mut nodes = start(&files, &[1, 2, 3]);
    let mut client = files.client();
    let leader = files.leader(&[1, 2, 3]);
    assert_eq!(increment(&mut client, b"n", 100).len(), 100);
    let ended = &mut nodes[usize::from(leader) - 1];
    ended.signal("-TERM");
    let begin = Instant::now();
    assert_eq!(increment_once(&mut client, b"n"), 101);
    let gap = begin.elapsed();
    assert_eq!(ended.end(), Some(0));
    let said = log(&files, leader);
    assert!(said.contains("leadership transferred"), "{said}");
    testing::timely!(gap < Duration::from_secs(5), "the next write took {gap:?}");
    let others: Vec<u8> = [1, 2, 3].into_iter().filter(|&id| id != leader).collect();
    let next = files.leader(&others);
    // Without a majority, no node can take over and none is allowed to stop. The timeouts end the wait.
    let last = others.iter().copied().find(|&id| id != next).unwrap();
    nodes[usize::from(last) - 1].signal("-KILL");
    let ended = &mut nodes[usize::from(next) - 1];
    ended.signal("-INT");
    assert_eq!(ended.end(), Some(0));
    let said = log(&files, next);
    assert!(said.contains("`stop_wait` expired"), "{said}");
}

#[test]
fn with_no_time_to_wait_a_node_ends_as_it_did() {
    let files = Files::new(3, &format!("idle: sleep, stop_wait: \"0s\", {STEADY_TIMING}"));
    let mut nodes = start(&files, &[1, 2, 3]);
    let leader = files.leader(&[1, 2, 3]);
    nodes[usize::from(leader) - 1].signal("-TERM");
    assert_eq!(nodes[usize::from(leader) - 1].end(), Some(0));
    let said = log(&files, leader);
    assert!(said.contains("leadership transferred took_ms"), "{said}");
    assert!(!said.contains("waiting until"), "{said}");
}

#[test]
fn a_second_signal_ends_a_node_at_once() {
    let files = Files::new(3, &format!("idle: sleep, stop_wait: \"50s\", {TIMING}"));
    let mut nodes = start(&files, &[1, 2, 3]);
    let leader = files.leader(&[1, 2, 3]);
    // The suspended nodes do not respond and count as missing.
    for id in [1, 2, 3].into_iter().filter(|&id| id != leader) {
        nodes[usize::from(id) - 1].signal("-STOP");
    }
    let ended = &mut nodes[usize::from(leader) - 1];
    ended.signal("-TERM");
    wait_for("the wait", || log(&files, leader).contains("A second signal stops it").then_some(()));
    wait_for("word of it from health", || {
        let (_, health, _) = said(&ctl(&files.config, &["--timeout", "300ms", "health"]));
        health.contains("stays: this node is shutting down").then_some(())
    });
    let begin = Instant::now();
    ended.signal("-TERM");
    assert_eq!(ended.end(), Some(0));
    let took = begin.elapsed();
    testing::timely!(took < Duration::from_secs(5), "50 s would be its time; it took {took:?}");
    let said = log(&files, leader);
    assert!(said.contains("immediate shutdown requested"), "{said}");
}

#[test]
fn a_killed_leader_costs_no_acknowledged_write_and_comes_back() {
    concurrently([("hovercraft", "split"), ("raft", "inline")], |(mode, threads)| {
        let fields = format!("mode: {mode}, threads: {threads}, idle: sleep, {TIMING}");
        let files = Files::new(3, &fields);
        let mut nodes = start(&files, &[1, 2, 3]);
        let mut client = files.client();
        let leader = files.leader(&[1, 2, 3]);
        assert_eq!(increment(&mut client, b"n", 300), (1..=300).collect());
        nodes[usize::from(leader) - 1].signal("-KILL");
        assert_eq!(increment(&mut client, b"n", 300), (301..=600).collect(), "{mode}");
        let others: Vec<u8> = [1, 2, 3].into_iter().filter(|&id| id != leader).collect();
        assert_ne!(files.leader(&others), leader);
        files.equal_states(&others);
        // Its state is lost. A new incarnation receives the log, replaces the old one (HC11), and serves.
        let place = usize::from(leader) - 1;
        // A killed process holds its ports until its memory is freed, which takes time on a busy machine.
        nodes[place].end();
        nodes[place] = Process::start(&files, leader);
        wait_for("a fresh life that votes", || {
            let list: serde_json::Value =
                serde_json::from_slice(&ctl(&files.config, &["members", "list", "--json"]).stdout)
                    .ok()?;
            let members = list["members"].as_array()?;
            let votes =
                |one: &serde_json::Value| one["standing"] == "voter" && one["answers"] == true;
            (members.len() == 3 && members.iter().all(votes)).then_some(())
        });
        assert_eq!(increment_once(&mut client, b"n"), 601);
        files.equal_states(&[1, 2, 3]);
    });
}

#[test]
fn ctl_shows_a_cluster_and_moves_its_leadership() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let mut nodes = start(&files, &[1, 2, 3]);
    increment(&mut files.client(), b"n", 10);
    let leader = files.leader(&[1, 2, 3]);
    let (code, out, err) = said(&ctl(&files.config, &["status"]));
    assert_eq!((code, err.as_str(), out.lines().count()), (Some(0), "", 5), "{out}");
    assert_eq!(out.matches("leader ").count(), 2, "the heading and one node: {out}");
    let (_, out, _) = said(&ctl(&files.config, &["status", "--json"]));
    let statuses: Vec<Option<hovercraft_node::report::NodeStatus>> =
        serde_json::from_str(&out).unwrap();
    let of_leader = statuses[usize::from(leader) - 1].as_ref().unwrap();
    assert_eq!(of_leader.queue.len(), 3);
    let to = leader % 3 + 1;
    let (code, out, err) = said(&ctl(&files.config, &["transfer", "--to", &to.to_string()]));
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert_eq!(out, format!("node {to} leads now; it was node {leader}\n"));
    assert_eq!(files.leader(&[1, 2, 3]), to);
    let (code, _, err) = said(&ctl(&files.config, &["transfer", "--to", "9"]));
    assert!(code == Some(2) && err.contains("no such member"), "{err}");
    let (code, out, _) = said(&ctl(&files.config, &["config"]));
    assert_eq!((code, out), (Some(0), format!("// nodes 1, 2, 3\n{}", files.cluster.to_ron())));
    let mut watch = Command::new(CTL);
    watch.arg("--config").arg(&files.config).args(["status", "--watch"]).stdout(Stdio::piped());
    let mut watch = Process(watch.spawn().unwrap());
    drop(watch.0.stdout.take());
    assert_eq!(watch.end(), Some(0), "it ends when nobody reads any more");

    nodes[usize::from(leader) - 1].signal("-KILL");
    nodes[usize::from(leader) - 1].end();
    let (code, out, _) = said(&ctl(&files.config, &["status"]));
    assert!(code == Some(3) && out.contains("no answer"), "{out}");
    drop(nodes);
    let (code, out, _) = said(&ctl(&files.config, &["status", "--json"]));
    assert_eq!((code, out.as_str()), (Some(4), "[null,null,null]\n"));
    assert_eq!(said(&ctl(&files.config, &["transfer"])).0, Some(4));
    assert_eq!(said(&ctl(Path::new("/nowhere.ron"), &["status"])).0, Some(2));
    assert_eq!(said(&ctl(&files.config, &["dance"])).0, Some(2));
    for words in [&["transfer", "--json"][..], &["--json", "compare"], &["dance", "--json"]] {
        let (_, out, err) = said(&ctl(&files.config, words));
        let json: serde_json::Value = serde_json::from_str(&out).unwrap();
        let message = json["message"].as_str().unwrap();
        assert!(json["error"].is_string() && err.contains(message), "{out}{err}");
    }
}

#[test]
fn another_key_is_another_cluster() {
    let files = Files::new(3, &format!("idle: sleep, {TIMING}"));
    let _nodes = start(&files, &[1, 2]);
    let other = files.directory.join("other.ron");
    let text = std::fs::read_to_string(&files.config).unwrap();
    std::fs::write(&other, text.replace("cluster.key", "other.key")).unwrap();
    let key = hovercraft_config::ClusterKey::new([8; 32]);
    key.save_new(&files.directory.join("other.key")).unwrap();
    let mut stranger = Command::new(NODE);
    stranger.args(["--", "--id", "3", "--config"]).arg(&other).stderr(Stdio::null());
    let _stranger = Process(stranger.spawn().unwrap());
    wait_for("refused messages", || {
        let refused = |id| files.status(id).map_or(0, |s| s.counters.replica["bad_mac"]);
        [1, 2, 3].iter().all(|&id| refused(id) > 0).then_some(())
    });
    // A bootstrap needs all listed members (HC11c), and no node was tricked into one.
    thread::sleep(Duration::from_secs(1));
    for id in [1, 2, 3] {
        assert_eq!(files.status(id).unwrap().role, "joining");
    }
    let (_, out, _) = said(&ctl(&files.config, &["health"]));
    assert!(out.contains("node 3 (no member): key: wrong key"), "{out}");
    assert_eq!(out.matches("wrong key").count(), 1, "{out}");
    let (code, _, err) = said(&ctl(&other, &["transfer"]));
    assert_eq!(code, Some(4), "{err}");
}

/// M1: a second node never replaces the running member, and the operator is shown why.
#[test]
fn a_second_node_with_a_members_number_is_named_with_both_addresses() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let _nodes = start(&files, &[1, 2, 3]);
    let leader = files.leader(&[1, 2, 3]);
    let (id, member) =
        (leader % 3 + 1, |id: u8| files.cluster.groups[0].members[usize::from(id) - 1]);
    let elsewhere = member(id).data.to_string().replace(&format!(".{id}:"), ".77:");
    let text = std::fs::read_to_string(&files.config).unwrap();
    let (of_data, of_admin) = (member(id).data.to_string(), member(id).admin.to_string());
    let text = text.replace(&of_data, &elsewhere);
    let text = text.replace(&of_admin, &of_admin.replace(&format!(".{id}:"), ".77:"));
    let other = files.directory.join("other.ron");
    std::fs::write(&other, text).unwrap();
    let _second = Process::start_with(&files, &other, id);
    let health = wait_for("the word of health", || {
        let (_, out, _) = said(&ctl(&files.config, &["health"]));
        out.contains("two nodes have the ID").then_some(out)
    });
    assert!(health.contains(&of_data) && health.contains(&elsewhere), "{health}");
    let line = wait_for("the leader's log", || {
        let log = log(&files, leader);
        log.lines().find(|line| line.contains("two nodes have the ID")).map(str::to_owned)
    });
    assert!(line.contains("WARN") && line.contains(&of_data) && line.contains(&elsewhere));
}

#[test]
fn a_cluster_that_sleeps_costs_little_and_answers_at_once() {
    let files = Files::new(3, &format!("idle: sleep, {TIMING}"));
    let nodes = start(&files, &[1, 2, 3]);
    let mut client = files.client();
    increment(&mut client, b"n", 10);
    let busy = || nodes.iter().map(Process::processor_time).sum::<Duration>();
    let (begin, before) = (Instant::now(), busy());
    thread::sleep(Duration::from_secs(2));
    let share = busy().saturating_sub(before).as_secs_f64() / begin.elapsed().as_secs_f64();
    testing::timely!(share < 0.2, "three idle nodes take {share:.2} of a core");
    // Each handoff between the threads needs a wake-up. If those were lost, requests would wait for 50 ms sleeps.
    let mut times: Vec<Duration> = (0..100)
        .map(|_| {
            let begin = Instant::now();
            increment_once(&mut client, b"n");
            begin.elapsed()
        })
        .collect();
    times.sort();
    testing::timely!(
        times[50] < Duration::from_millis(25),
        "half of the requests took {:?}",
        times[50]
    );
}
