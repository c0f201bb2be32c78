//! How long a start replays after a stop. A suspended server stands in for a long computation.

use std::io::Write;
use std::net::TcpStream;

use hovercraft_testkit::Builder;
use hovercraft_testkit::os::built;
use hovercraft_testkit::processes::OBSERVER;
use rustix::process::Signal;

use crate::host_files::{ON_DISK, Shell, Suspended};
use crate::support::*;

const SLOW_SECONDS: &str = "service_server_slow_entry_seconds";

/// A cluster that keeps its leader. It runs the node program, because SIGTERM kills a node within a test program.
pub(crate) fn steady_shell(fields: &str) -> Shell {
    let builder = Shell::builder([":"; 2]).config(fields).steady();
    let with_program = |builder: Builder, id| builder.program_of(id, built("hovercraft-node"));
    Shell::prepared([1, 2, 3, OBSERVER].into_iter().fold(builder, with_program), |_| {})
}

/// Returns false if the suspended server blocks its node outside an entry. That happens if a comparison of states
/// takes a checkpoint first. The node then has no slow entry, and does not answer `/status`.
fn begins_slow_entry(shell: &Shell, id: u8) -> bool {
    wait_for("a slow entry or a blocked node", || {
        let is_blocked = shell.nodes.report(id).is_none();
        let is_slow = shell.nodes.metric(id, SLOW_SECONDS)? > 0.0;
        (is_slow || is_blocked).then_some(is_slow)
    })
}

/// Keeps all members in one entry for this long. The entry ends when the result's servers are dropped.
pub(crate) fn hold_entry(shell: &Shell, seconds: f64) -> (TcpStream, [Suspended; 3]) {
    let (client, servers) = wait_for("a slow entry on all members", || {
        let mut client = shell.quiesce();
        let servers = [1, 2, 3].map(|id| shell.suspend(id));
        client.write_all(b"echo kept >file; echo done\n").unwrap();
        if (1..=3).all(|id| begins_slow_entry(shell, id)) {
            return Some((client, servers));
        }
        drop(servers);
        assert_eq!(ask(&client, "", 1), "done");
        None
    });
    (1..=3).for_each(|id| _ = shell.nodes.wait_for_metric(id, SLOW_SECONDS, |it| it >= seconds));
    (client, servers)
}

/// Makes one entry take at least this long on all members. Returns its connection, and an index before that entry.
fn compute(shell: &Shell, seconds: f64) -> (TcpStream, u64) {
    let (client, servers) = hold_entry(shell, seconds);
    let before = wait_for("/status", || shell.nodes.report(1)).applied;
    drop(servers);
    assert_eq!(ask(&client, "", 1), "done");
    (client, before)
}

/// The last entry that the snapshot in this data directory covers.
fn covered(shell: &Shell, directory: &str) -> u64 {
    let files = std::fs::read_dir(shell.nodes.path(directory)).unwrap().flatten();
    let index = |name: String| name.strip_suffix(".snapshot")?.split_once('-')?.0.parse().ok();
    files.filter_map(|it| index(it.file_name().into_string().ok()?)).max().unwrap_or(0)
}

#[test]
fn a_clean_stop_writes_a_snapshot_in_place_of_a_long_replay() {
    let shell = steady_shell(&format!(r#"{ON_DISK}, stop_wait: "1s""#));
    let (client, before) = compute(&shell, 4.0);
    drop(client);
    // A node that still waits for the leader's verdict on a step writes no snapshot, if the leader stops too.
    let _idle = shell.quiesce();
    (1..=3).for_each(|id| shell.nodes.signal(id, Signal::TERM));
    for id in 1..=3 {
        assert_eq!(shell.nodes.exit_code(id), Some(0));
        assert!(covered(&shell, &format!("data/{id}")) > before, "{}", shell.nodes.log(id));
    }
    shell.nodes.start_all();
    assert_eq!(shell.run("cat file"), "kept");
}

#[test]
fn a_stop_does_not_wait_for_a_snapshot_behind_a_slow_entry() {
    let shell = steady_shell(ON_DISK);
    let (client, _) = compute(&shell, 4.0);
    let follower = shell.nodes.leader() % 3 + 1;
    shell.run(":");
    let server = shell.suspend(follower);
    assert_eq!(ask(&client, "echo more >>file; echo done\n", 1), "done");
    shell.nodes.wait_for_metric(follower, SLOW_SECONDS, |it| it > 0.0);
    shell.nodes.signal(follower, Signal::TERM);
    shell.nodes.wait_for_log(follower, "because the service has not ended its entry");
    drop(server);
    assert_eq!(shell.nodes.exit_code(follower), Some(0));
    shell.nodes.start(follower);
    assert_eq!(shell.run("cat file"), "kept more");
}

#[test]
fn an_observer_writes_a_snapshot_after_ten_seconds_of_entries() {
    let shell = steady_shell(ON_DISK);
    let started = std::time::Instant::now();
    shell.nodes.start(OBSERVER);
    let observed = || control(&shell.nodes).status_of(shell.nodes.admin(OBSERVER)).ok();
    wait_for("observer", observed);
    wait_until("its first snapshot", || covered(&shell, "data/observer") > 0);
    // The next one is also not due before ten times the duration of that one.
    let due = (10 * started.elapsed()).max(std::time::Duration::from_secs(10));
    let client = shell.quiesce();
    wait_for("its last step", || observed().filter(|it| it.connections == 1));
    let (before, server) = (covered(&shell, "data/observer"), shell.suspend(OBSERVER));
    assert_eq!(ask(&client, "echo done\n", 1), "done");
    // The time itself is the subject.
    std::thread::sleep(due + std::time::Duration::from_secs(2));
    drop(server);
    wait_until("its next snapshot", || covered(&shell, "data/observer") > before);
}

#[test]
fn a_new_proxy_outwaits_its_timeout_while_the_nodes_are_busy() {
    let shell = Shell::new([":"; 2], "");
    let mut client = shell.quiesce();
    let servers = [1, 2, 3].map(|id| shell.suspend(id));
    client.write_all(b"echo done\n").unwrap();
    shell.nodes.wait_for_log("proxy", "the server is busy with log entry");
    let arguments = "--listen 127.0.0.1:0 --timeout 5s --config cluster.ron";
    let mut command = shell.nodes.command(env!("CARGO_BIN_EXE_hovercraft-proxy"), arguments);
    let _second = shell.nodes.spawn("second", &mut command);
    shell.nodes.wait_for_log("second", "waiting for the cluster");
    drop(servers);
    shell.nodes.wait_for_log("second", "listening at");
}
