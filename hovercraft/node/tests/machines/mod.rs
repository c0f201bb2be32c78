//! Timers, session events, versions and settings on node processes (design HC23), as state-machines.md describes them.
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use hovercraft_node::Services;
use r2p2::service::Service;

use crate::support::*;

mod checker;
mod disputes;
mod feed;
mod journal;
mod migration;
mod permissions;
mod slow_reads;
pub(crate) mod streams;

/// A release of the service in journal.rs.
pub(crate) fn release(number: u8) -> Program {
    Program::test(&format!("machines::journal::release_{number}"))
}

/// The body of a test that is a node's process.
fn run_as_node_of<S: Service + Send + 'static>(make: fn() -> S) {
    let services = Services::new().with("journal", move |_| make());
    run_as_node(|words| hovercraft_node::follow("test", &services, words));
}

/// All services of these tests have the name `journal`.
fn running(program: Program) -> Builder {
    TestCluster::processes(program).service("journal").steady()
}

fn restart_as(site: &TestCluster, id: u8, number: u8) {
    site.set_program(id, release(number));
    site.restart(id);
}

/// Restarts a node with this release, and waits until the cluster is healthy.
fn roll(site: &TestCluster, id: u8, number: u8) -> Output {
    restart_as(site, id, number);
    await_ctl(site, 0, "health", "")
}

/// Waits until `hovercraft-ctl` has this exit code, and says this text.
#[track_caller]
fn await_ctl(site: &TestCluster, code: i32, line: &str, text: &str) -> Output {
    site.ctl_until(line, |it| it.code == Some(code) && it.text().contains(text))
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
    let sites = modes.map(|(nodes, mode)| running(release(1)).nodes(nodes).mode(mode).create());
    sites.iter().for_each(TestCluster::start_all);
    let mut leaders = Vec::new();
    for (site, (_, mode)) in sites.iter().zip(modes) {
        let mut client = site.client();
        (0..20).for_each(|step| drop(write(&mut client, &format!("timer {}", 300 + 13 * step))));
        write(&mut client, "timer 60000");
        write(&mut client, "cancel 60000");
        // Requests for metrics would wake the nodes, and compete with the timers for the cores.
        thread::sleep(Duration::from_millis(560));
        for id in site.running() {
            site.wait_for_metric(id, "service_timers_fired_total", |it| it == 20.0);
        }
        let mut late = lateness(&mut client);
        late.sort_unstable();
        println!("{mode}: the ticks were late by {late:?} us");
        testing::timely!(late[10] < 1_000, "{late:?}");
        assert_eq!((late.len(), site.metric(1, "service_timers")), (20, Some(0.0)));
        assert!(site.metric(1, "service_lines_total") >= Some(41.0));

        assert!(client.close(PATIENCE));
        leaders.push((site, site.leader()));
    }
    let statuses = || leaders.iter().map(|(site, leader)| site.report(*leader).unwrap());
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
    let site = running(release(1)).start();
    let (mut client, leader) = (site.client(), site.leader());
    let begin = Instant::now();
    write(&mut client, "timer 6000");
    // Without ticks, the next leader would count only two of these seconds.
    thread::sleep(Duration::from_secs(5));
    site.kill(leader);
    site.wait_for_metric(leader % 3 + 1, "service_timers_fired_total", |it| it == 1.0);
    let took = begin.elapsed();
    assert!(took >= Duration::from_secs(6), "{took:?}");
    testing::timely!(took < Duration::from_millis(7_500), "{took:?}");
    roll(&site, leader, 1);
    site.ctl("compare").succeeds();
    assert_eq!(lateness(&mut client).len(), 1);
}

const SHORT_SESSIONS: &str = r#"limits: (plain_window: "300ms", unordered_expiry: "100ms",
    answer_ttl: "100ms", packet_life: "50ms", copies_within: "400us", session_expiry: "4s")"#;

/// Waits until these sessions have ended, and returns their reasons in the order of the journal. Other sessions are left
/// out, because a client that repeats its opening request after `plain_window` opens a second one.
fn ends_of(client: &mut Client, sessions: &[u64]) -> Vec<(u64, String)> {
    let parse = |line: &String| {
        let (session, reason) = line.split_once(' ').unwrap();
        (session.parse().unwrap(), reason.to_owned())
    };
    wait_for("the ends of the sessions", || {
        let mut ends = Vec::from_iter(lines(client, "close ").iter().map(parse));
        ends.retain(|end| sessions.contains(&end.0));
        Some(ends).filter(|ends| ends.len() >= sessions.len())
    })
}

/// Waits until exactly these sessions are open.
fn await_open_sessions(client: &mut Client, sessions: &[u64]) {
    wait_until("the end of all other sessions", || {
        let closed = lines(client, "close ");
        let mut open = lines(client, "open ");
        for end in closed {
            let at = open.iter().position(|it| end.starts_with(&format!("{it} ")));
            open.remove(at.expect("a session closes once, and only after it has opened"));
        }
        open == Vec::from_iter(sessions.iter().map(u64::to_string))
    });
}

#[test]
fn sessions_have_events_without_replication() {
    let site = running(release(1)).nodes(1).mode("unreplicated").config(SHORT_SESSIONS).start();
    let connect = |()| patient(&site.config()).ordered().connect();
    let [mut closing, silent] = [(); 2].map(connect).map(Result::unwrap);
    let [closed, expired] = [closing.session(), silent.session()];
    assert_eq!(write(&mut closing, "hello"), format!("{closed} {}", closing.address()));
    assert!(closing.close(PATIENCE));
    site.wait_for_metric(1, "service_lines_total", |it| it >= 5.0);
    let mut ordinary = site.client();
    let (caller, session) = (write(&mut ordinary, "hello"), ordinary.session());
    assert_eq!(caller, format!("{session} {}", ordinary.address()));
    assert!(ordinary.close(PATIENCE));
    // This client has no session.
    let mut client = patient(&site.config()).keep_alive().connect().unwrap();
    let ends = [(closed, "Client".to_owned()), (expired, "Expired".to_owned())];
    assert_eq!(ends_of(&mut client, &[closed, expired]), ends);
    assert_eq!(ends_of(&mut client, &[session]), [(session, "Client".to_owned())]);
    await_open_sessions(&mut client, &[]);
}

#[test]
fn a_dropped_client_closes_its_session() {
    let site = running(release(1)).start();
    let [mut client, mut dropped] = [(); 2].map(|()| site.client());
    write(&mut dropped, "hello");
    let session = dropped.session();
    drop(dropped);
    let end = wait_for("the end of the session", || lines(&mut client, "close ").pop());
    assert_eq!(end, format!("{session} Client"));
}

#[test]
fn sessions_end_by_their_client_by_expiry_and_by_a_restore() {
    let site = running(release(1)).config(SHORT_SESSIONS).start();
    let [mut closing, silent] = [(); 2].map(|()| site.client());
    let [closed, expired] = [closing.session(), silent.session()];
    assert_eq!(write(&mut closing, "hello"), format!("{closed} {}", closing.address()));
    assert!(closing.close(PATIENCE));
    site.wait_for_metric(1, "service_lines_total", |it| it >= 5.0);
    let mut client = site.client();
    ends_of(&mut client, &[closed, expired]);
    write(&mut client, "timer 5000");
    let restored = client.session();
    site.ctl("snapshot save backup").succeeds();
    site.kill_all();
    site.start_all_with("--restore backup");

    let mut client = site.client();
    let ends = [(closed, "Client"), (expired, "Expired"), (restored, "Restored")];
    let ends = ends.map(|(session, reason)| (session, reason.to_owned()));
    let found = ends_of(&mut client, &[closed, expired, restored]);
    assert_eq!(found, ends, "{:?}", lines(&mut client, ""));
    wait_for("the timer of the backup", || lateness(&mut client).pop());
    let own = client.session();
    await_open_sessions(&mut client, &[own]);
}

#[test]
fn a_service_is_upgraded_node_by_node_and_replayed_under_its_old_rules() {
    let site = running(release(0)).on_disk().start();
    let mut client = site.client();
    write(&mut client, "w");
    site.ctl("settings show").exits(1).says("has no settings");
    roll(&site, 1, 1);
    roll(&site, 2, 1).says("to version 1 is in progress: node 3 to go");
    site.ctl("upgrade").exits(1).says("node 3: its program does not support version 1");
    write(&mut client, "w");
    site.ctl("compare").succeeds();
    roll(&site, 3, 1).says("run `hovercraft-ctl upgrade`");
    site.ctl("upgrade").succeeds().says("the service now runs version 1");
    write(&mut client, "w");

    site.edit("service: journal", r#"service: journal, settings: "five""#);
    site.ctl("settings apply").exits(1).says("rejects the settings: the lot must be a number");
    assert!(!site.ctl("settings apply").text().contains("400:"));
    site.edit("five", "5");
    await_ctl(&site, 0, "health", "settings in force differ");
    assert_eq!(interrupt_ctl(&site, "settings apply"), Some(0));
    site.ctl("settings apply").succeeds().says("are in force");
    write(&mut client, "w");

    // A restart with another release and another file changes no result.
    site.edit(r#""5""#, r#""50""#);
    site.kill_all();
    (1..=3).for_each(|id| restart_as(&site, id, 2));
    write(&mut client, "w");
    await_ctl(&site, 0, "health", "all members support version 2");
    let refused = site.ctl("upgrade").exits(1);
    refused.says("at least 10. Write the new settings into cluster.ron, and add --with-settings. Nothing was changed");
    assert_eq!(interrupt_ctl(&site, "upgrade --with-settings"), Some(0));
    site.ctl("upgrade --with-settings --json").succeeds().says(r#""service_version":2"#);
    site.ctl("settings show --json").succeeds().says(r#""in_force":"50""#);
    site.ctl("upgrade").succeeds().says("nothing to do");
    write(&mut client, "w");
    assert_eq!(
        lines(&mut client, "w"),
        ["", "", " v1 lot 1", " v1 lot 5", " v1 lot 5", " v2 lot 50"]
    );

    // An old program stops at the switch.
    site.ctl("compare").succeeds();
    restart_as(&site, 3, 1);
    await_ctl(&site, 1, "health", "its program does not support version 2");
    site.wait_for_log(3, "supports versions 0 to 1. Start a program that supports version 2");
    roll(&site, 3, 2);
    site.ctl("compare").succeeds();
}

#[test]
fn a_new_cluster_starts_with_a_version_that_accepts_its_settings() {
    concurrently([(1, "unreplicated"), (3, "hovercraft")], |(nodes, mode)| {
        let site = running(release(2)).nodes(nodes).mode(mode).config(r#"settings: "5""#).start();
        let mut client = site.client();
        write(&mut client, "w");
        assert_eq!(lines(&mut client, "w"), [" v1 lot 5"]);
    });
}

#[test]
fn a_program_without_the_version_cannot_join() {
    let site = running(release(2)).config(r#"settings: "10""#).start();
    let mut client = site.client();
    write(&mut client, "w");
    assert_eq!(lines(&mut client, "w"), [" v2 lot 10"]);
    restart_as(&site, 3, 1);
    await_ctl(&site, 1, "health", "its program does not support version 2");
    write(&mut client, "w");
    // The leader would replace the old incarnation after an election timeout.
    thread::sleep(Duration::from_secs(3));
    assert_eq!(site.report(3).unwrap().role, "silent");
    roll(&site, 3, 2);

    site.edit(r#""10""#, r#""ten""#);
    for (release, reason) in
        [(2, "the lot must be a number"), (0, "the service journal has no settings")]
    {
        restart_as(&site, 3, release);
        assert_ne!(site.exit_code(3), Some(0));
        assert!(site.log(3).contains(&format!("cluster.ron: group g0: settings: {reason}")));
    }
}
