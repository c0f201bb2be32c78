//! docs/operations/monitoring.md. deploy/tests/alerts.sh tests the alerts.

use serde_json::Value;

use super::*;

#[test]
fn a_cluster_is_checked_probed_traced_and_reported() {
    testing::needs!("curl");
    let Some(machines) = Machines::serving() else { return };
    let page = page("monitoring");
    let status = machines.follow(1, page.commands("Check the cluster", 0));
    status.prints("tolerates 1 more failure").prints("follower").prints("p99");
    machines.follow(CLIENT, "curl -s http://10.0.0.1:9000/metrics").prints("hovercraft_");

    let probes = page.commands("Configure liveness and readiness probes", 0);
    let probe = || machines.follow(CLIENT, probes).stdout;
    wait_until("a ready node", || probe().contains("readyz check passed"));

    // security::keys_are_added_revoked_and_rotated_and_curl_gets_a_certificate logs in with it.
    let password = machines.follow(1, page.commands("Open the web page", 0)).stdout;
    assert_eq!(password.split_whitespace().count(), 1, "{password}");

    // A read or the opening of a session would lack some events, so the example's index becomes that of a write.
    machines.kvctl("put traced write");
    let commands = page.commands("Trace a request", 0);
    let latest = machines.follow(1, commands.lines().next().unwrap()).stdout;
    let write = latest.split("log index ").find(|it| it.contains("executed")).unwrap();
    let index = write.split([';', ',']).next().unwrap();
    let trace = machines.follow(1, &substitute(commands, "42", index));
    trace.prints("received").prints("ordered").prints("committed").prints("executed");
    let events: Value = serde_json::from_str(&machines.read(1, "trace.json")).unwrap();
    assert!(events.to_string().contains("committed"), "{events}");

    machines.follow(1, page.commands("Report a bug", 0));
    let report = machines.read(1, "hovercraft-report.txt");
    assert!(
        report.contains("10.0.0.3:9000") && report.contains("hovercraft_packets_refused_total")
    );
    assert!(!report.contains("greeting"), "the report has client data");
    for file in ["cluster.key", "app.key", "operator.key"] {
        assert!(!report.contains(machines.read(1, file).trim()), "the report has {file}");
    }

    // Without a majority the node must not be restarted, and cannot serve.
    for id in [2, 3] {
        machines.follow(id, &format!("sudo systemctl kill --signal KILL hovercraft-node@{id}"));
    }
    wait_until("a node that is live and not ready", || {
        let answers = probe();
        answers.starts_with("ok\n") && answers.contains("[-]leader")
    });
    page.assert_covered();
}
