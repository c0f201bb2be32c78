//! Timers, session events, versions and settings on node processes (design HC23), as state-machines.md describes them.
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use core::time::Duration;
use std::time::Instant;
use std::{fs, thread};

use hovercraft_client::{Client, Kind, Options, SessionOptions};

use crate::support::processes::{Process, assert_compares_equal, ctl, interrupt_ctl, log, said};
use crate::support::{Files, PATIENCE, STEADY_TIMING, concurrently, wait_for};

mod checker;
mod feed;
mod journal;
mod streams;

const DISK: &str = r#"durability: disk, data_dir: "data/{id}""#;

/// A cluster whose nodes can run different releases.
struct Site {
    nodes: Vec<Option<Process>>,
    files: Files,
}

impl Site {
    fn new(nodes: u8, release: u8, fields: &str) -> Self {
        let files =
            Files::new(nodes, &format!("service: journal, idle: sleep, {STEADY_TIMING}, {fields}"));
        let mut site = Self { nodes: (0..nodes).map(|_| None).collect(), files };
        (1..=nodes).for_each(|id| site.start(id, release, &[]));
        site
    }

    fn kill(&mut self, id: u8) {
        self.nodes[usize::from(id) - 1] = None;
    }

    fn start(&mut self, id: u8, release: u8, more: &[&str]) {
        self.kill(id);
        let test = match release {
            checker::DRIFT => "machines::checker::node".to_owned(),
            feed::FEED => "machines::feed::node".to_owned(),
            release => format!("machines::journal::release_{release}"),
        };
        let files = &self.files;
        self.nodes[usize::from(id) - 1] =
            Some(Process::start_test(&test, files, &files.config, id, more));
    }

    /// Restarts a node, and waits until the cluster is healthy.
    fn roll(&mut self, id: u8, release: u8) -> String {
        self.start(id, release, &[]);
        self.wait_for_ctl(0, "health", "")
    }

    /// Asserts the exit code of `hovercraft-ctl`, and that its output contains `text`.
    #[track_caller]
    fn ctl(&self, code: i32, line: &str, text: &str) {
        let (found, output) = self.try_ctl(line);
        assert!(found == Some(code) && output.contains(text), "{line}: {found:?}: {output}");
    }

    fn try_ctl(&self, line: &str) -> (Option<i32>, String) {
        let (code, out, err) = said(&ctl(&self.files.config, &line.split(' ').collect::<Vec<_>>()));
        (code, out + &err)
    }

    fn wait_for_ctl(&self, code: i32, line: &str, text: &str) -> String {
        let is_right =
            |(found, output): &(_, String)| *found == Some(code) && output.contains(text);
        wait_for(&format!("{line}: {text}"), || Some(self.try_ctl(line)).filter(is_right)).1
    }

    fn edit(&self, from: &str, to: &str) {
        let text = fs::read_to_string(&self.files.config).unwrap();
        assert!(text.contains(from));
        fs::write(&self.files.config, text.replace(from, to)).unwrap();
    }

    fn metric(&self, id: u8, name: &str) -> f64 {
        let (text, name) = (self.files.get(id, "/metrics"), format!("hovercraft_{name} "));
        text.lines()
            .find_map(|line| line.strip_prefix(&name))
            .map_or(f64::NAN, |it| it.parse().unwrap())
    }
}

fn call(client: &mut Client, kind: Kind, request: &str) -> String {
    String::from_utf8(client.call(kind, request.as_bytes()).unwrap().body.to_vec()).unwrap()
}

fn write(client: &mut Client, request: &str) -> String {
    call(client, Kind::Write, request)
}

/// The journal's lines that begin with this text, without it.
fn lines(client: &mut Client, front: &str) -> Vec<String> {
    let journal = call(client, Kind::Read, "");
    journal.lines().filter_map(|line| line.strip_prefix(front)).map(str::to_owned).collect()
}

/// How late each timer fired in log time, in microseconds. None may be early, and none may fire twice.
fn lateness(client: &mut Client) -> Vec<u64> {
    let mut times = |front| {
        let parse = |line: &String| line.split(' ').map(|it| it.parse().unwrap()).collect();
        lines(client, front).iter().map(parse).collect::<Vec<Vec<u64>>>()
    };
    let (fired, mut due) = (times("fired "), times("due "));
    let late = |fired: &Vec<u64>| {
        let at = due.iter().position(|due| due[0] == fired[0]).expect("a timer fires once");
        fired[1].checked_sub(due.remove(at)[1]).expect("a timer is never early")
    };
    fired.iter().map(late).collect()
}

#[test]
fn timers_fire_without_requests_in_every_mode() {
    // The clusters bootstrap at the same time, and are measured one by one.
    let modes = [(1, "unreplicated"), (3, "raft"), (3, "hovercraft")];
    let sites = modes.map(|(nodes, mode)| Site::new(nodes, 1, &format!("mode: {mode}")));
    let mut leaders = Vec::new();
    for (site, (nodes, mode)) in sites.iter().zip(modes) {
        let mut client = site.files.client();
        (0..20).for_each(|step| drop(write(&mut client, &format!("timer {}", 300 + 13 * step))));
        write(&mut client, "timer 60000");
        write(&mut client, "cancel 60000");
        // Requests for metrics would wake the nodes, and compete with the timers for the cores.
        thread::sleep(Duration::from_millis(560));
        let have_fired = |id| site.metric(id, "service_timers_fired_total") == 20.0;
        wait_for("all timers on all nodes", || (1..=nodes).all(have_fired).then_some(()));
        let mut late = lateness(&mut client);
        late.sort_unstable();
        println!("{mode}: the ticks were late by {late:?} us");
        testing::timely!(late[10] < 1_000, "{late:?}");
        assert_eq!((late.len(), site.metric(1, "service_timers")), (20, 0.0));
        assert!(site.metric(1, "service_lines_total") >= 41.0);

        assert!(client.close(PATIENCE));
        leaders.push((site, if nodes == 1 { 1 } else { site.files.leader(&[1, 2, 3]) }));
    }
    let statuses = || leaders.iter().map(|(site, leader)| site.files.status(*leader).unwrap());
    // A leader appends ticks until it has applied the end of the last session.
    let before: Vec<u64> = wait_for("idle leaders", || {
        statuses()
            .map(|it| (it.sessions == 0 && it.applied >= it.last).then_some(it.applied))
            .collect()
    });
    // Longer than the interval of ticks.
    thread::sleep(Duration::from_millis(1_100));
    let after: Vec<u64> = statuses().map(|it| it.applied).collect();
    assert_eq!(after, before, "an idle cluster appends nothing");
}

#[test]
fn idle_time_counts_across_a_leader_change() {
    let mut site = Site::new(3, 1, "");
    let (mut client, leader) = (site.files.client(), site.files.leader(&[1, 2, 3]));
    let begin = Instant::now();
    write(&mut client, "timer 6000");
    // Without ticks, the next leader would count only two of these seconds.
    thread::sleep(Duration::from_secs(5));
    site.kill(leader);
    wait_for("the timer", || {
        (site.metric(leader % 3 + 1, "service_timers_fired_total") == 1.0).then_some(())
    });
    let took = begin.elapsed();
    assert!(took >= Duration::from_secs(6), "{took:?}");
    testing::timely!(took < Duration::from_millis(7_500), "{took:?}");
    site.roll(leader, 1);
    assert_compares_equal(&site.files);
    assert_eq!(lateness(&mut client).len(), 1);
}

const SHORT_SESSIONS: &str = r#"limits: (plain_window: "300ms", unordered_expiry: "100ms",
    answer_ttl: "100ms", packet_life: "50ms", copies_within: "400us", session_expiry: "4s")"#;

#[test]
fn ordered_sessions_have_events_without_replication() {
    let site = Site::new(1, 1, &format!("mode: unreplicated, {SHORT_SESSIONS}"));
    let options = Options { connect_timeout: PATIENCE, ..Options::default() };
    let connect = |()| Client::connect_with(&site.files.cluster, &options, SessionOptions::ORDERED);
    let [mut closing, silent] = [(); 2].map(connect).map(Result::unwrap);
    let [closed, expired] = [closing.session(), silent.session()];
    assert_eq!(write(&mut closing, "hello"), format!("{closed} {}", closing.address()));
    assert!(closing.close(PATIENCE));
    wait_for("the expiry", || (site.metric(1, "service_lines_total") >= 5.0).then_some(()));
    let mut client = site.files.client();
    assert_eq!(lines(&mut client, "open "), [closed, expired].map(|it| it.to_string()));
    assert_eq!(
        lines(&mut client, "close "),
        [format!("{closed} Client"), format!("{expired} Expired")]
    );
}

#[test]
fn a_dropped_client_closes_its_session() {
    let site = Site::new(3, 1, "");
    let [mut client, mut dropped] = [(); 2].map(|()| site.files.client());
    write(&mut dropped, "hello");
    let session = dropped.session();
    drop(dropped);
    let end = wait_for("the end of the session", || lines(&mut client, "close ").pop());
    assert_eq!(end, format!("{session} Client"));
}

#[test]
fn sessions_end_by_their_client_by_expiry_and_by_a_restore() {
    let mut site = Site::new(3, 1, SHORT_SESSIONS);
    let [mut closing, silent] = [(); 2].map(|()| site.files.client());
    let [closed, expired] = [closing.session(), silent.session()];
    assert_eq!(write(&mut closing, "hello"), format!("{closed} {}", closing.address()));
    assert!(closing.close(PATIENCE));
    wait_for("the expiry", || (site.metric(1, "service_lines_total") >= 5.0).then_some(()));
    let mut client = site.files.client();
    let restored = client.session();
    write(&mut client, "timer 5000");
    let backup = site.files.directory.join("backup").display().to_string();
    site.ctl(0, &format!("snapshot save {backup}"), "");
    (1..=3).for_each(|id| site.kill(id));
    (1..=3).for_each(|id| site.start(id, 1, &["--restore", &backup]));

    let mut client = site.files.client();
    let ends = [(closed, "Client"), (expired, "Expired"), (restored, "Restored")];
    let ends = ends.map(|(session, reason)| format!("{session} {reason}"));
    let found =
        wait_for("three ends", || Some(lines(&mut client, "close ")).filter(|it| it.len() >= 3));
    assert_eq!(found, ends, "{:?}", lines(&mut client, ""));
    wait_for("the timer of the backup", || lateness(&mut client).pop());
    let mut opened = lines(&mut client, "open ");
    for end in lines(&mut client, "close ") {
        let at = opened.iter().position(|it| end.starts_with(&format!("{it} ")));
        opened.remove(at.expect("a session closes once, and only after it has opened"));
    }
    assert_eq!(opened, [client.session().to_string()]);
}

#[test]
fn a_service_is_upgraded_node_by_node_and_replayed_under_its_old_rules() {
    let mut site = Site::new(3, 0, DISK);
    let mut client = site.files.client();
    write(&mut client, "w");
    site.ctl(1, "settings show", "has no settings");
    site.roll(1, 1);
    assert!(site.roll(2, 1).contains("to version 1 is in progress: node 3 to go"));
    site.ctl(1, "upgrade", "node 3: its program does not support version 1");
    write(&mut client, "w");
    assert_compares_equal(&site.files);
    assert!(site.roll(3, 1).contains("run `hovercraft-ctl upgrade`"));
    site.ctl(0, "upgrade", "the service now runs version 1");
    write(&mut client, "w");

    site.edit("service: journal", r#"service: journal, settings: "five""#);
    site.ctl(1, "settings apply", "rejects the settings: the lot must be a number");
    assert!(!site.try_ctl("settings apply").1.contains("400:"));
    site.edit("five", "5");
    site.ctl(0, "health", "settings in force differ");
    assert_eq!(interrupt_ctl(&site.files.config, &["settings", "apply"]), Some(0));
    site.ctl(0, "settings apply", "are in force");
    write(&mut client, "w");

    // A restart with another release and another file changes no result.
    site.edit(r#""5""#, r#""50""#);
    (1..=3).for_each(|id| site.kill(id));
    (1..=3).for_each(|id| site.start(id, 2, &[]));
    write(&mut client, "w");
    site.wait_for_ctl(0, "health", "all members support version 2");
    site.ctl(
        1,
        "upgrade",
        "at least 10. Write the new settings into cluster.ron, and add --with-settings. Nothing was changed",
    );
    assert_eq!(interrupt_ctl(&site.files.config, &["upgrade", "--with-settings"]), Some(0));
    site.ctl(0, "upgrade --with-settings --json", r#""service_version":2"#);
    site.ctl(0, "settings show --json", r#""in_force":"50""#);
    site.ctl(0, "upgrade", "nothing to do");
    write(&mut client, "w");
    assert_eq!(
        lines(&mut client, "w"),
        ["", "", " v1 lot 1", " v1 lot 5", " v1 lot 5", " v2 lot 50"]
    );

    // An old program stops at the switch.
    assert_compares_equal(&site.files);
    site.start(3, 1, &[]);
    site.wait_for_ctl(1, "health", "its program does not support version 2");
    let advice = "supports versions 0 to 1. Start a program that supports version 2";
    wait_for("the reason in the log", || log(&site.files, 3).contains(advice).then_some(()));
    site.roll(3, 2);
    assert_compares_equal(&site.files);
}

#[test]
fn a_new_cluster_starts_with_a_version_that_accepts_its_settings() {
    concurrently([(1, "unreplicated"), (3, "hovercraft")], |(nodes, mode)| {
        let site = Site::new(nodes, 2, &format!(r#"mode: {mode}, settings: "5""#));
        let mut client = site.files.client();
        write(&mut client, "w");
        assert_eq!(lines(&mut client, "w"), [" v1 lot 5"]);
    });
}

#[test]
fn a_program_without_the_version_cannot_join() {
    let mut site = Site::new(3, 2, r#"settings: "10""#);
    let mut client = site.files.client();
    write(&mut client, "w");
    assert_eq!(lines(&mut client, "w"), [" v2 lot 10"]);
    site.start(3, 1, &[]);
    site.wait_for_ctl(1, "health", "its program does not support version 2");
    write(&mut client, "w");
    // The leader would replace the old incarnation after an election timeout.
    thread::sleep(Duration::from_secs(3));
    assert_eq!(site.files.status(3).unwrap().role, "silent");
    site.roll(3, 2);

    site.edit(r#""10""#, r#""ten""#);
    for (release, reason) in
        [(2, "the lot must be a number"), (0, "the service journal has no settings")]
    {
        site.start(3, release, &[]);
        site.nodes[2].as_mut().unwrap().end();
        assert!(
            log(&site.files, 3).contains(&format!("cluster.ron: group g0: settings: {reason}"))
        );
    }
}
