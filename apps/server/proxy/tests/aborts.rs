//! Slow entries and their verdicts. An abort costs every node two seconds of CPU time.

use std::io::Write;
use std::net::TcpStream;

use hovercraft_testkit::os::Output;
use hovercraft_testkit::processes::OBSERVER;

use crate::host_files::{ON_DISK, Shell};
use crate::stops::{hold_entry, steady_shell};
use crate::support::*;

/// One step that adds a line to `file`, creates /tmp/lost, and spins.
const SPIN: &[u8] = b"echo lost >>file; echo >/tmp/lost; echo unsent; while :; do :; done\n";

fn is_aborted(command: &Output) -> bool {
    command.stdout.contains("was aborted") || command.stderr.contains("was aborted, but")
}

/// Leaves a committed line in `file`, and then sends [`SPIN`].
fn spin(shell: &Shell) -> TcpStream {
    assert_eq!(shell.run("echo kept >file"), "");
    let mut client = connect(shell.address);
    assert_eq!(ask(&client, "echo ready\n", 1), "ready");
    client.write_all(SPIN).unwrap();
    client
}

#[track_caller]
fn assert_restarted(shell: &Shell, client: &TcpStream) {
    assert_eq!(ask(client, "", 1), "");
    assert_eq!(shell.run("cat file /tmp/lost 2>/dev/null"), "kept");
    let status = control(&shell.nodes).status().unwrap();
    assert!(status.starts == 2 && status.last_exit.unwrap().starts_with("was aborted in entry"));
    shell.nodes.ctl_until("compare", |it| matches!(it.code, Some(0 | 1))).succeeds();
    assert!((1..=3).all(|id| !shell.nodes.log(id).contains("STATES DIFFER")));
}

#[test]
fn retries_during_a_slow_entry_cause_no_warning_about_routes() {
    let shell = steady_shell("");
    let mut client = shell.quiesce();
    let [leader, others @ ..] = [0, 1, 2].map(|it| (shell.nodes.leader() + it - 1) % 3 + 1);
    let (first, later) = (shell.suspend(leader), others.map(|id| shell.suspend(id)));
    let warnings =
        || (1..=3).map(|id| shell.nodes.log(id).matches("firewalls").count()).sum::<usize>();
    let before = warnings();
    client.write_all(b"echo late\n").unwrap();
    shell.nodes.wait_for_metric(leader, "service_server_slow_entry_seconds", |it| it >= 3.0);
    drop((first, later));
    assert_eq!(ask(&client, "", 1), "late");
    shell.run(":");
    assert_eq!(warnings(), before);
}

#[test]
fn hc29i_a_server_that_stays_busy_over_many_slow_entries_builds_no_backlog() {
    let shell = steady_shell("");
    let (leader, mut busy) = (shell.nodes.leader(), connect(shell.address));
    // Each step ends at the limit of system calls, and computes for long enough to need a verdict.
    let computes = "n=$((n + 1)); ".repeat(40);
    writeln!(busy, "until [ -e stop ]; do {computes} done; echo stopped").unwrap();
    shell.nodes.wait_for_metric(leader, "service_server_slow_entry_seconds", |it| it > 0.0);
    let first = shell.nodes.report(leader).unwrap().applied;
    wait_until("many slow entries", || {
        let Some(status) = shell.nodes.report(leader) else { return false };
        assert!(status.last - status.applied < 16, "{} entries wait", status.last - status.applied);
        status.applied > first + 20
    });
    assert_eq!(ask(&connect(shell.address), ": >stop; echo done\n", 1), "done");
    assert_eq!(ask(&busy, "", 1), "stopped");
}

#[test]
fn hc29_the_limit_aborts_an_entry_also_for_a_replay_and_an_observer() {
    let shell = Shell::new([":"; 2], ON_DISK);
    shell.nodes.edit("ports: [7000]", r#"ports: [7000], abort_after: "2s""#);
    shell.nodes.ctl_until("settings apply", |it| it.is_success());
    shell.nodes.start(OBSERVER);
    let observed = || control(&shell.nodes).status_of(shell.nodes.admin(OBSERVER)).ok();
    wait_for("observer", observed);
    let client = spin(&shell);
    assert_restarted(&shell, &client);
    wait_until("the observer's restart", || observed().is_some_and(|it| it.starts == 2));
    shell.power_cycle();
    assert_eq!(shell.run("cat file"), "kept");
    for id in 1..=3 {
        shell.nodes.wait_for_metric(id, "service_server_aborts_total", |count| count >= 1.0);
    }
}

#[test]
fn hc29_only_a_forced_abort_goes_ahead_without_a_nodes_promise() {
    let shell = steady_shell(ON_DISK);
    assert_eq!(shell.run("echo kept >file"), "");
    let (mut client, behind) = (shell.quiesce(), shell.nodes.leader() % 3 + 1);
    let server = shell.suspend(behind);
    // That node stays in this entry, so the leader cannot know how fast it ends the next one.
    assert_eq!(ask(&client, "echo earlier\n", 1), "earlier");
    client.write_all(SPIN).unwrap();
    let refusal = shell.nodes.ctl_until("server abort --yes", |it| {
        it.is_success() || it.stderr.contains(&format!("node {behind} has not ruled out"))
    });
    assert_eq!(refusal.code, Some(1));
    shell.nodes.ctl_until("server abort --yes --force", is_aborted);
    drop(server);
    assert_restarted(&shell, &client);
}

#[test]
fn hc29_the_command_aborts_an_entry_after_all_nodes_were_restarted_in_it() {
    let shell = Shell::new([":"; 2], ON_DISK);
    let client = spin(&shell);
    // An entry that a loaded machine has delayed is slow too, but it does not last this long.
    shell.nodes.wait_for_metric(1, "service_server_slow_entry_seconds", |seconds| seconds >= 1.0);
    shell.nodes.ctl_until("health", |it| it.stdout.contains("`hovercraft-ctl server abort`"));
    shell.nodes.ctl_until("server status", |it| {
        it.stdout.contains("busy with entry") && it.code == Some(1)
    });
    shell.nodes.wait_for_log("proxy", "the server is busy with log entry");
    shell.nodes.ctl_until("status", |it| it.is_success());
    for id in 1..=3 {
        let status = wait_for("/status", || shell.nodes.report(id));
        assert!(status.applied < status.commit && status.counters.application["executed"] > 0);
    }
    shell.power_cycle();
    shell.nodes.ctl_until("server abort --yes", is_aborted);
    assert_restarted(&shell, &client);
}

#[test]
fn hc29g_a_node_that_waits_for_a_verdict_catches_up_across_a_restore() {
    const LOG_ENTRIES: u64 = 1_024;
    let log = format!(
        "resources: (log_entries: {LOG_ENTRIES}, log_reserve: 16, unordered_max: 256, in_system_max: 256)"
    );
    let builder = Shell::builder([":"; 2]).config(ON_DISK).config(log).steady().namespaces();
    let Ok(builder) = builder.map_err(testing::skip) else { return };
    let shell = Shell::prepared(builder, |_| {});
    assert_eq!(shell.run("echo saved >file"), "");
    shell.nodes.ctl_until("--timeout 30s snapshot save backup", Output::is_success);

    let (client, servers) = hold_entry(&shell, 0.5);
    let behind = shell.nodes.leader() % 3 + 1;
    shell.nodes.partition(&[behind]).unwrap();
    drop(servers);
    assert_eq!(ask(&client, "", 1), "done");
    shell.nodes.ctl("--timeout 30s snapshot restore backup --yes").succeeds();
    shell.nodes.wait_for_log("proxy", "connected to the cluster again");
    let client = connect(shell.address);
    (0..LOG_ENTRIES).for_each(|_| assert_eq!(ask(&client, "echo more\n", 1), "more"));
    drop(client);

    shell.nodes.heal().unwrap();
    shell.nodes.wait_for_log(behind, "discards its undecided entry");
    assert_eq!(shell.run("cat file"), "saved");
    shell.nodes.ctl_until("compare", |it| matches!(it.code, Some(0 | 1))).succeeds();
}
