//! Commands that discard the server's memory, on a cluster with the default settings.

use std::io::Write as _;

use crate::images::{shell, started};
use crate::support::*;

#[test]
fn a_restart_needs_a_confirmation_and_saves_a_backup_that_undoes_it() {
    let (nodes, _proxy, address) = started("");
    assert_eq!(shell(address, "echo kept >/tmp/lost"), "");
    for line in ["restart --signal INT", "signal INT", "signal QUIT", "signal TERM"] {
        server(&nodes, line).exits(1).warns("only in memory").warns("add --yes");
    }
    let restart = "restart --yes --signal INT";
    assert!(
        !server(&nodes, &format!("{restart} --save-dir missing")).warns("--skip-save").is_success()
    );
    let refusal =
        control(&nodes).restart_with(PATIENCE, &Default::default(), || Err("full".to_owned()));
    assert_eq!(refusal.unwrap_err().to_string(), "full");
    assert_eq!(control(&nodes).status().unwrap().starts, 1);
    assert_eq!(shell(address, "cat /tmp/lost"), "kept");

    let output = server(&nodes, restart).succeeds().stdout;
    assert_eq!(shell(address, "test -e /tmp/lost || echo lost"), "lost");
    let (_, undo) = output.split_once("hovercraft-ctl ").unwrap();
    nodes.ctl(&format!("{} --yes", undo.trim())).succeeds();
    wait_until("the restored file", || {
        let client = connect(address);
        (&client).write_all(b"cat /tmp/lost\n").is_ok() && ask(&client, "", 1) == "kept"
    });

    let report = server(&nodes, &format!("{restart} --skip-save --json")).succeeds().json();
    assert!(report["saved_as"].is_null());
    assert_eq!(on_host(&nodes, "ls before-restart* | wc -l"), "1");
}

#[test]
fn an_abort_needs_a_confirmation() {
    let (nodes, _proxy, address) = started("");
    let mut client = connect(address);
    client.write_all(b"while :; do :; done\n").unwrap();
    nodes.wait_for_metric(1, "service_server_slow_entry_seconds", |seconds| seconds >= 1.0);
    nodes.ctl("server abort").exits(1).warns("only in memory").warns("add --yes");
    nodes.ctl_until("server status", |status| status.stdout.contains("busy with entry"));
    nodes.ctl_until("server abort --yes", |abort| {
        abort.stdout.contains("was aborted") || abort.stderr.contains("was aborted, but")
    });
    assert_eq!(ask(&client, "", 1), "");
    wait_until("the new server", || shell(address, "cat a") == "first");
}
