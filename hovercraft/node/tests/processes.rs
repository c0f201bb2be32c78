//! Nodes as processes: command lines, exit codes, signals and crashes.

use std::process::{Command, Stdio};

use hovercraft_node::report::NodeStatus;

use crate::support::*;

/// Runs the node program without `HOVERCRAFT_CONFIG`.
fn node(cluster: &TestCluster, line: &str) -> Output {
    run(cluster.command(NODE, line).env_remove("HOVERCRAFT_CONFIG"))
}

#[track_caller]
fn assert_usage_error(output: Output, beginning: &str) {
    assert!(output.code == Some(2) && output.stderr.starts_with(beginning), "{output}");
}

#[test]
fn check_config_prints_what_is_in_force_or_what_is_wrong() {
    let cluster = &nodes(3).mode("raft").create();
    let checked =
        node(cluster, "-- --config cluster.ron --check-config").succeeds().without_warning();
    assert_eq!(checked.stdout, cluster.config().to_ron());
    let typo =
        node(cluster, "-- --config cluster.ron --check-config --log hovercraft_egnine=debug");
    typo.succeeds().warns("Did you mean `hovercraft_engine`").warns("hides all other messages");
    let unknown = node(cluster, "-- --config cluster.ron --check-config --id 4");
    assert_usage_error(unknown, "--id 4: no member of the file has this ID. Known IDs: 1, 2, 3");
    let services = "service = chess: this program has kv, synthetic, redis, server";
    for (from, to, complaint) in [
        ("mode: raft", "bound: 0", ":1:"),
        ("mode: raft", "mode: raft, service: chess", services),
        ("cluster.key", "absent.key", "absent.key"),
    ] {
        cluster.variant("broken.ron", &[(from, to)]);
        for check in ["--check-config", "--id 1"] {
            let refused = node(cluster, &format!("--udp -- --config broken.ron {check}")).exits(2);
            assert_eq!(refused.warns(complaint).warns("broken.ron").stdout, "");
        }
    }
}

#[test]
fn wrong_command_lines_end_with_two_and_busy_ports_with_one() {
    let cluster = &unreplicated().start();
    assert_usage_error(node(cluster, "--modem -l 2-3 -- --config x"), "--modem: unknown back end");
    node(cluster, "-- --id 1").exits(2);
    node(cluster, "--help").succeeds().prints("--check-config");
    assert_usage_error(node(cluster, "-- --config cluster.ron --id 1 --log [,"), "--log [,: ");
    node(cluster, "-- --config cluster.ron --id 1").exits(1).warns("in use");
}

#[test]
fn a_node_serves_on_when_its_log_has_no_room() {
    let cluster = unreplicated().create();
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    cluster.adopt(1, Process::spawn(cluster.node_command(1, "").stderr(full)));
    increment(&mut cluster.client(), b"n", 10);
    // It reloads its keys and logs that.
    cluster.signal(1, Signal::HUP);
    thread::sleep(Duration::from_millis(200));
    increment(&mut cluster.client(), b"n", 10);
    cluster.stop(1);
}

#[test]
fn a_signal_ends_a_node_and_a_leader_hands_over_first() {
    // A leader transfers leadership only after it has led for the maximum election timeout. `stop_wait` is longer.
    let cluster = nodes(3).config(r#"stop_wait: "3s""#).steady().start();
    let (mut client, leader) = (cluster.client(), cluster.leader());
    increment(&mut client, b"n", 100);
    cluster.signal(leader, Signal::TERM);
    let begin = Instant::now();
    assert_eq!(increment_once(&mut client, b"n"), 101);
    let gap = begin.elapsed();
    assert_eq!(cluster.exit_code(leader), Some(0));
    assert!(cluster.log(leader).contains("leadership transferred"));
    testing::timely!(gap < Duration::from_secs(5), "the next write took {gap:?}");
    let next = cluster.leader();
    // Without a majority, no node can take over and none is allowed to stop. The timeouts end the wait.
    let follower = cluster.followers()[0];
    cluster.signal(follower, Signal::TERM);
    cluster.wait_for_log(follower, "waiting until that node is a voter again");
    cluster.kill(follower);
    cluster.signal(next, Signal::INT);
    assert_eq!(cluster.exit_code(next), Some(0));
    assert!(cluster.log(next).contains("`stop_wait` expired"));
}

#[test]
fn with_no_time_to_wait_a_node_ends_as_it_did() {
    let cluster = nodes(3).config(r#"stop_wait: "0s""#).steady().start();
    let leader = cluster.leader();
    cluster.stop(leader);
    let said = cluster.log(leader);
    assert!(said.contains("leadership transferred took_ms") && !said.contains("waiting until"));
}

#[test]
fn a_second_signal_ends_a_node_at_once() {
    let cluster = nodes(3).config(r#"stop_wait: "50s""#).start();
    // The suspended nodes do not respond and count as missing.
    cluster.followers().into_iter().for_each(|id| cluster.pause(id));
    let leader = cluster.running()[0];
    cluster.signal(leader, Signal::TERM);
    cluster.wait_for_log(leader, "A second signal stops it");
    cluster.ctl_until("--timeout 300ms health", |it| {
        it.stdout.contains("stays: this node is shutting down")
    });
    let refusal = cluster.try_get(leader, "/readyz").unwrap_err();
    assert!(refusal.starts_with("503: ") && refusal.contains("[-]stays failed"), "{refusal}");
    cluster.get(leader, "/livez");
    let begin = Instant::now();
    cluster.stop(leader);
    let took = begin.elapsed();
    testing::timely!(took < Duration::from_secs(5), "50 s would be its time; it took {took:?}");
    assert!(cluster.log(leader).contains("immediate shutdown requested"));
}

#[test]
fn a_killed_leader_costs_no_acknowledged_write_and_comes_back() {
    concurrently([("hovercraft", "split"), ("raft", "inline")], |(mode, threads)| {
        let cluster = nodes(3).mode(mode).config(format!("threads: {threads}")).start();
        let (mut client, leader) = (cluster.client(), cluster.leader());
        assert_eq!(increment(&mut client, b"n", 300), (1..=300).collect());
        cluster.kill(leader);
        assert_eq!(increment(&mut client, b"n", 300), (301..=600).collect(), "{mode}");
        assert_ne!(cluster.leader(), leader);
        equal_states(&cluster);
        // Its state is lost. A new incarnation receives the log, replaces the old one (HC11), and serves.
        cluster.start(leader);
        all_vote(&cluster, "", &ALL);
        assert_eq!(increment_once(&mut client, b"n"), 601);
        equal_states(&cluster);
    });
}

#[test]
fn ctl_shows_a_cluster_and_moves_its_leadership() {
    let cluster = nodes(3).steady().start();
    increment(&mut cluster.client(), b"n", 10);
    let leader = cluster.leader();
    let out = cluster.ctl("status").succeeds().without_warning().stdout;
    assert_eq!(out.lines().count(), 5, "{out}");
    assert_eq!(out.matches("leader ").count(), 2, "the heading and one node: {out}");
    let statuses: Vec<Option<NodeStatus>> =
        serde_json::from_value(cluster.ctl("status --json").json()).unwrap();
    assert_eq!(statuses[usize::from(leader) - 1].as_ref().unwrap().queue.len(), 3);
    let to = leader % 3 + 1;
    let moved = cluster.ctl(&format!("transfer --to {to}")).succeeds().without_warning();
    assert_eq!(moved.stdout, format!("node {to} leads now; it was node {leader}\n"));
    assert_eq!(cluster.leader(), to);
    cluster.ctl("transfer --to 9").exits(2).warns("no such member");
    let shown = cluster.ctl("config").succeeds().stdout;
    assert_eq!(shown, format!("// nodes 1, 2, 3\n{}", cluster.config().to_ron()));
    let mut watch = Process::spawn(cluster.command(CTL, "status --watch").stdout(Stdio::piped()));
    drop(watch.stdout.take());
    assert_eq!(watch.exit_code(), Some(0), "it ends when nobody reads any more");

    cluster.kill(leader);
    cluster.ctl("status").exits(3).prints("no answer");
    cluster.kill_all();
    assert_eq!(cluster.ctl("status --json").exits(4).stdout, "[null,null,null]\n");
    cluster.ctl("transfer").exits(4);
    run(Command::new(CTL).args(["--config", "/nowhere.ron", "status"])).exits(2);
    cluster.ctl("dance").exits(2);
    for line in ["transfer --json", "--json compare", "dance --json"] {
        let output = cluster.ctl(line);
        let json = output.json();
        assert!(json["error"].is_string(), "{output}");
        output.warns(json["message"].as_str().unwrap());
    }
}

#[test]
fn a_transfer_to_a_stopped_node_is_refused_before_it_begins() {
    let cluster = nodes(3).steady().start();
    let (leader, stopped) = (cluster.leader(), cluster.followers()[0]);
    cluster.kill(stopped);
    cluster.wait_for_metric(leader, "voters_counted", |it| it == 2.0);
    let transfer = format!("transfer --to {stopped}");
    cluster.ctl(&transfer).exits(1).warns(&format!("node {stopped} does not answer"));
    assert!(!cluster.log(leader).contains("requested a leadership transfer"));

    cluster.start(stopped);
    cluster.ctl_until(&transfer, Output::is_success);
}

#[test]
fn another_key_is_another_cluster() {
    let cluster = nodes(3).create();
    write_other_key(&cluster, &[]);
    for (id, config) in [(1, ""), (2, ""), (3, "--config other.ron")] {
        cluster.start_with(id, config);
    }
    ALL.into_iter()
        .for_each(|id| drop(cluster.wait_for_report(id, |it| it.counters.replica["bad_mac"] > 0)));
    // A bootstrap needs all listed members (HC11c), and no node was tricked into one.
    thread::sleep(Duration::from_secs(1));
    ALL.into_iter().for_each(|id| assert_eq!(cluster.report(id).unwrap().role, "joining"));
    let health = cluster.ctl("health").prints("node 3 (no member): key: wrong key");
    assert_eq!(health.stdout.matches("wrong key").count(), 1, "{health}");
    cluster.ctl("--config other.ron transfer").exits(4);
}

/// M1: a second node never replaces the running member, and the operator is shown why.
#[test]
fn a_second_node_with_a_members_number_is_named_with_both_addresses() {
    let cluster = nodes(3).steady().start();
    let (leader, id) = (cluster.leader(), cluster.followers()[0]);
    let [own, elsewhere] = [id, 77].map(|host| cluster.data(host).to_string());
    let [admin, other_admin] = [id, 77].map(|host| cluster.admin(host).to_string());
    cluster.variant("other.ron", &[(&own, &elsewhere), (&admin, &other_admin)]);
    let _second = cluster.spawn_node(id, "--config other.ron");
    health_says(&cluster, "two nodes have the ID").prints(&own).prints(&elsewhere);
    let line = cluster.wait_for_log(leader, "two nodes have the ID");
    assert!(line.contains("WARN") && line.contains(&own) && line.contains(&elsewhere));
}

/// A process's CPU time, from `/proc`.
fn processor_time(pid: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    let ticks: u64 = [11, 12].iter().map(|&place| fields[place].parse::<u64>().unwrap()).sum();
    // USER_HZ is 100 on every Linux of today.
    Duration::from_millis(10 * ticks)
}

#[test]
fn a_cluster_that_sleeps_costs_little_and_answers_at_once() {
    let cluster = nodes(3).start();
    let mut client = cluster.client();
    increment(&mut client, b"n", 10);
    let busy = || ALL.iter().map(|&id| processor_time(cluster.pid(id))).sum::<Duration>();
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
