//! Replicates memcached with node 3 in a guest of `deploy/guest.sh`, which has another kernel and CPU model.
//!
//! The tests run in the network namespace `NAMESPACE`, where the guest's switch is. Each start of node 3 boots a guest,
//! which exits with the node's exit code. The node's log is node-3.log, and 3.log is the guest's console.

use std::fs;
use std::process::Command;

use super::*;
use crate::support::Report;

const GUEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../guest.sh");
const PROXY: &str = "127.0.0.1:11211";
const LOG_ENTRIES: u64 = 1024;
const INSTALLED: &str = r#"snapshots_total what="installed""#;

/// Node 3 comes first, because the first member's CPU must not prevail over the majority's.
const MEMBERS: &str = r#"(id: 3, data: "10.1.0.1:8003", admin: "10.1.0.1:9003"),
    (id: 1, data: "10.1.0.254:8001", admin: "10.1.0.254:9001"),
    (id: 2, data: "10.1.0.254:8002", admin: "10.1.0.254:9002")"#;

/// Starts the nodes, and returns the cluster and its proxy. The script `before` runs in the mount namespaces of nodes 1
/// and 2.
fn start(environment: &str, before: &str) -> (TestCluster, Process) {
    let fields = format!(
        r#"server: (command: ["memcached", "-p", "11211", "-t", "4"], ports: [11211], needs_image: false,
            work_dir: "{{directory}}/servers", environment: {{{environment}}}),
        fan_out: unicast, stop_wait: "0s", timing: (heartbeat: "200ms", election_min: "3s", election_max: "5s"),
        resources: (log_entries: {LOG_ENTRIES}, log_reserve: 256, in_system_max: 256, unordered_max: 256),
        limits: (plain_ids_max: 1024, sessions_max: 64)"#
    );
    let cluster = nodes().without_key().service("server").config(fields).create();
    cluster.edit(&cluster.entries(&[1, 2, 3]), MEMBERS);
    boot_node_3(&cluster);
    // Without another port, the switch of nodes 1 and 2 would lose its carrier whenever no guest runs.
    let port =
        "ip link show spare || ip link add spare master admin up type veth peer name spare-end
        ip link set spare-end up";
    run(cluster.command("sh", "-ec").arg(port)).succeeds();
    run(&mut cluster.command(program("hovercraft-node"), "--udp -- --check-config")).succeeds();
    for id in [1, 2] {
        start_behind(&cluster, id, &mut cluster.command("unshare", "--mount"), before);
    }
    ctl(&cluster, "health");
    let line = format!("--listen {PROXY} --timeout 2min");
    let mut proxy =
        cluster.spawn("proxy", &mut cluster.command(program("hovercraft-proxy"), &line));
    eventually("the proxy", || {
        assert!(!proxy.has_exited());
        cluster.log("proxy").contains("listening at")
    });
    (cluster, proxy)
}

/// Makes `wrapper` run a shell script, and then the node.
fn start_behind(cluster: &TestCluster, id: u8, wrapper: &mut Command, script: &str) {
    let node = cluster.node_command(id, "");
    wrapper.args(["sh", "-ec", &format!("{script}\nexec \"$@\""), "sh"]);
    cluster.adopt(id, cluster.spawn(id, wrapper.arg(node.get_program()).args(node.get_args())));
}

fn boot_node_3(cluster: &TestCluster) {
    let log = cluster.path("node-3.log");
    let _ = fs::remove_file(&log);
    // A killed guest.sh cannot clean up. The PID namespace ends its QEMU, and the cluster's directory has its files.
    let mut guest = cluster.command("unshare", "--pid --fork --kill-child");
    guest.env("TMPDIR", cluster.path("")).arg(GUEST);
    guest.args(["--kernel", &argument("GUEST_KERNEL"), "--netns", &argument("NAMESPACE")]);
    guest.args("--systemd --no-iommu --share . --seconds 1800 --".split(' '));
    // The shared directory supports neither FIFOs nor writable shared mappings.
    let script = "[ -e cpuinfo ] || cat /proc/cpuinfo >cpuinfo
        mkdir -p servers; mount -t tmpfs servers servers
        exec >node-3.log 2>&1";
    start_behind(cluster, 3, &mut guest, script);
    // `status` fails the test if the guest has ended.
    eventually("the guest", || log.exists() || cluster.status(3).is_some());
}

/// Repeats a command until it succeeds. `status` fails the test if a node has exited.
#[track_caller]
fn ctl(cluster: &TestCluster, line: &str) {
    eventually(line, || {
        cluster.running().into_iter().all(|id| cluster.status(id).is_some())
            && cluster.ctl(&format!("--timeout 20s {line}")).is_success()
    });
}

/// Runs lancet through the proxy. Every request must be answered.
#[track_caller]
fn load(cluster: &TestCluster, load: &str) {
    let line = format!("--protocol memcached --server {PROXY} --idle sleep --timeout 60s {load}");
    let (output, report) = Report::of(&mut cluster.command(program("lancet"), &line));
    output.succeeds();
    assert!(report["operations"].as_u64() > Some(0));
    assert_eq!(report["total"]["answered"], report["operations"]);
}

/// Makes the log longer than the nodes keep it, so that a new node needs a checkpoint.
fn outgrow_the_log(cluster: &TestCluster) {
    let commit = |id| wait_for("a status", || cluster.status(id)).commit;
    let committed = || commit(1).max(commit(2));
    let end = committed() + LOG_ENTRIES;
    while committed() <= end {
        load(cluster, "--open 1 --duration 1s");
    }
}

#[test]
#[ignore = "deploy/tests/server-guest.sh runs it"]
fn refused() {
    let (cluster, _proxy) = &start("", "");
    let is_refused = |what: &str| {
        load(cluster, "--rate 100 --duration 3s");
        eventually("the refusal", || cluster.log("node-3").contains("Run the node on a CPU like"));
        // The other two codes are those of guest.sh.
        assert!(!matches!(cluster.exit_code(3), Some(0 | 124 | 125)));
        let line = cluster.wait_for_log("node-3", "Run the node on a CPU like");
        println!("{line}");
        let parts = [what, "this machine's CPU (", ") does not match the cluster's"];
        assert!(parts.iter().all(|part| line.contains(part)));
    };
    cluster.wait_for_log("proxy", "node 3 differs: its CPU");
    is_refused("cannot run the server of log entry");
    outgrow_the_log(cluster);
    boot_node_3(cluster);
    is_refused("snapshot");
    load(cluster, "--rate 100 --duration 1s");
}

/// QEMU cannot intercept `cpuid`, so the nodes demand equal CPU models. Nodes 1 and 2 therefore get the guest's
/// /proc/cpuinfo. Their servers still see the real CPU, so glibc is told to use only instructions that both have.
#[test]
#[ignore = "deploy/tests/server-guest.sh runs it"]
fn equal() {
    let unused = "-AVX,-AVX2,-AVX512F,-AVX512VL,-AVX512BW,-AVX_Fast_Unaligned_Load,-FMA,-FMA4,-RTM,-XSAVE,-XSAVEC";
    let environment = format!(r#""GLIBC_TUNABLES": "glibc.cpu.hwcaps={unused}""#);
    let (cluster, _proxy) = &start(&environment, "mount --bind cpuinfo /proc/cpuinfo");
    let stays_equal = || {
        load(cluster, "--rate 50 --duration 5s");
        ctl(cluster, "health");
        eventually("a comparison of all nodes", || {
            let found = equal_states(|line| cluster.ctl(&format!("--timeout 20s {line}")));
            found["states"][0]["nodes"].as_array().unwrap().len() == 3
        });
        for id in 1..=3 {
            assert_eq!(cluster.metric(id, "repairs_total"), Some(0.0), "node {id} has diverged");
        }
        let input = cluster.metric(3, "service_server_input_bytes_total");
        println!("node 3 has executed {} bytes of input", input.unwrap_or_default());
    };
    stays_equal();
    assert_eq!(cluster.metric(3, INSTALLED), Some(0.0), "node 3 did not execute the start itself");

    cluster.kill(3);
    outgrow_the_log(cluster);
    boot_node_3(cluster);
    ctl(cluster, "health");
    ctl(cluster, "transfer --to 3");
    stays_equal();
    assert_eq!(cluster.metric(3, INSTALLED), Some(1.0));
}
