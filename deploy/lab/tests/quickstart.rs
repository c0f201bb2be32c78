//! The quickstart itself, with real nodes and real load: its nodes are killed, and nothing that was acknowledged may be
//! lost, nothing executed twice.
//!
//! One test, since each of these clusters wants the machine for itself.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::support::{self, FAILOVER_MAX_MS, Report};
use hovercraft_lab::process::{Identity, wait_for_end};
use hovercraft_lab::state;
use hovercraft_testkit::os::wait_within;
use serde_json::Value;
use testing::timely;

fn quickstart(name: &str, arguments: &str) -> Command {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../quickstart.sh");
    let mut command = Command::new(script);
    command.env("HOVERCRAFT_PROGRAMS", support::programs());
    command.args(["--name", name]).args(arguments.split(' ')).stdin(Stdio::null());
    command
}

/// Runs it to the end; its JSON.
fn result(test: &str, arguments: &str) -> Value {
    let name = support::lab_name(test);
    let (output, json) = Report::of(&mut quickstart(&name, arguments));
    output.succeeds();
    assert!(!support::directory(&name).exists(), "{arguments}: something is left");
    json
}

/// The names that programs read, all there; the phases' too.
fn names(json: &Value) -> (Vec<&str>, Vec<&str>) {
    let keys = |value: &Value| -> Vec<&'static str> {
        const ALL: [&str; 15] = [
            "phases",
            "failover_ms",
            "operations",
            "undecided",
            "acknowledged_lost",
            "executed_twice",
            "linearizable",
            "name",
            "offered_rps",
            "achieved_rps",
            "p50_us",
            "p99_us",
            "p999_us",
            "nacks",
            "retries",
        ];
        ALL.into_iter().filter(|key| value.get(key).is_some()).collect()
    };
    (keys(json), keys(&json["phases"][0]))
}

fn kills_leader_and_loses_nothing(test: &str, wire: &str, arguments: &str) {
    let json = result(test, &format!("--preset paper {arguments}"));
    let (fields, phase_fields) = names(&json);
    assert_eq!((fields.len(), phase_fields.len()), (7, 8), "{json}");
    assert_eq!(json["wire"], wire, "{arguments}");
    let phases = json["phases"].as_array().unwrap();
    let phase_names: Vec<&str> =
        phases.iter().map(|phase| phase["name"].as_str().unwrap()).collect();
    assert_eq!(phase_names, ["before", "leader killed", "after"]);
    for phase in phases {
        let (offered, achieved) = (&phase["offered_rps"], &phase["achieved_rps"]);
        let share = achieved.as_f64().unwrap() / offered.as_f64().unwrap();
        timely!(share > 0.9, "{arguments}: {json}");
        assert!(phase["p50_us"].as_f64() > Some(0.0), "{arguments}: {json}");
    }
    for nothing in ["undecided", "acknowledged_lost", "executed_twice"] {
        assert_eq!(json[nothing], 0, "{arguments}: {json}");
    }
    assert_eq!(json["linearizable"], true, "{arguments}: {json}");
    let failover = json["failover_ms"].as_f64().unwrap();
    assert!(failover > 0.0, "{arguments}: {json}");
    // On `inproc` no process ends, so the followers wait for their election timeout of up to 300 ms.
    let timeout_ms = if wire == "inproc" { 300.0 } else { 0.0 };
    timely!(failover < timeout_ms + FAILOVER_MAX_MS, "{arguments}: {json}");
    assert!(json["operations"].as_u64().unwrap() > 2_000, "{arguments}: {json}");
}

fn kills_all_nodes_and_loses_nothing(arguments: &str) {
    let name = support::lab_name("init");
    let (output, json) = Report::of(&mut quickstart(&name, arguments));
    let output = output.succeeds().says("all traffic is encrypted, and the logs are on disk");
    output.says("killed nodes 1, 2, 3 with SIGKILL").says("they recovered from disk");
    let phases = json["phases"].as_array().unwrap();
    let phase_names = Vec::from_iter(phases.iter().map(|phase| phase["name"].as_str().unwrap()));
    assert_eq!(phase_names, ["before", "leader killed", "restarted", "all killed", "after"]);
    assert!(json["all_killed"]["writes_before"].as_u64() > Some(0), "{json}");
    assert!(json["failover_ms"].is_number(), "{json}");
    timely!(json["all_killed"]["gap_ms"].is_number(), "{json}");
    for nothing in ["acknowledged_lost", "executed_twice"] {
        assert_eq!(json[nothing], 0, "{json}");
    }
    assert_eq!(json["linearizable"], true, "{json}");
    assert!(!support::directory(&name).exists(), "{arguments}: something is left");
}

fn one_server_has_no_leader_to_kill() {
    let json = result("alone", "--mode unreplicated --seconds 3 --rate 500 --service synthetic");
    assert_eq!(json["phases"].as_array().unwrap().len(), 1);
    assert_eq!((&json["failover_ms"], &json["acknowledged_lost"]), (&Value::Null, &0.into()));
}

fn interrupted_under_load_it_leaves_nothing(wire: &str) {
    let name = support::lab_name("interrupted");
    let mut command = quickstart(&name, &format!("--seconds 60 --rate 500{wire}"));
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let history = support::directory(&name).join("history.jsonl");
    wait_within(Duration::from_secs(300), "load", || {
        history.metadata().ok().filter(|it| it.len() > 0)
    });
    let (_, state) = state::look(&name).unwrap();
    let processes: Vec<Identity> = state.nodes.iter().map(|&(_, process)| process).collect();
    assert_eq!(processes.len(), 3);
    Identity::of(child.id()).unwrap().signal(libc::SIGINT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    assert_eq!(wait_for_end(&processes, Duration::ZERO), []);
    assert!(!support::directory(&name).exists());
}

const RAFT: &str = "--mode raft --nodes 3";
const HOVERCRAFT: &str = "--mode hovercraft --nodes 3";
const SYNTHETIC: &str = "--mode hovercraft --nodes 3 --service synthetic";

/// What each cluster's packets go over, and what asks for it: each mode on each wire in full, else one on each of those that no other test has
/// load and faults on.
fn clusters() -> Vec<(&'static str, String)> {
    let mut clusters = every_cluster();
    if !support::in_full() {
        let mut wires = vec!["udp", "vhost", "inproc"];
        clusters.retain(|(wire, _)| {
            let new = !wires.contains(wire);
            wires.push(*wire);
            new
        });
    }
    clusters
}

fn every_cluster() -> Vec<(&'static str, String)> {
    let has_dpdk = support::has_dpdk();
    let udp =
        if hovercraft_lab::network::namespaces_possible().is_ok() { "udp" } else { "loopback" };
    let best = if has_dpdk { "af_packet" } else { udp };
    let mut clusters = vec![
        (best, format!("{RAFT} --threads split")),
        (udp, "--mode hovercraft --nodes 5 --threads split --wire udp".to_owned()),
        (best, HOVERCRAFT.to_owned()),
        (udp, "--mode raft --nodes 5 --threads inline --wire udp".to_owned()),
        (best, format!("{SYNTHETIC} --threads split")),
        ("loopback", format!("{HOVERCRAFT} --threads split --loopback")),
    ];
    if has_dpdk {
        clusters.extend(["xdp", "vhost", "inproc"].into_iter().flat_map(|wire| {
            let on_it = |cluster| (wire, format!("{cluster} --wire {wire}"));
            [HOVERCRAFT, SYNTHETIC, RAFT].map(on_it)
        }));
    }
    clusters
}

#[test]
fn the_quickstart() {
    kills_all_nodes_and_loses_nothing("--seconds 5 --rate 300");
    if support::in_full() {
        for (_, arguments) in every_cluster() {
            if arguments.starts_with(HOVERCRAFT) && !arguments.contains("inproc") {
                kills_all_nodes_and_loses_nothing(&format!("{arguments} --seconds 5 --rate 750"));
            }
        }
    }
    one_server_has_no_leader_to_kill();
    for (place, (wire, arguments)) in clusters().into_iter().enumerate() {
        let arguments = format!("{arguments} --seconds 4 --rate 750");
        kills_leader_and_loses_nothing(&format!("q{place}"), wire, &arguments);
    }
    if support::has_dpdk() {
        let wires =
            if support::in_full() { &["af_packet", "udp", "xdp"][..] } else { &["af_packet"] };
        for wire in wires {
            let arguments = format!("{HOVERCRAFT} --ipv6 --wire {wire} --seconds 4 --rate 750");
            kills_leader_and_loses_nothing(&format!("6{}", &wire[..1]), wire, &arguments);
        }
    }
    interrupted_under_load_it_leaves_nothing("");
    if support::in_full() && support::has_dpdk() {
        interrupted_under_load_it_leaves_nothing(" --wire inproc");
    }
}

/// The file in `PLANTED_FAULTS` has a line for each attempt, which this test removes: `loss`, `stall`, both, or `none`.
#[test]
#[ignore = "fails on purpose; deploy/tests/gate.sh runs it"]
fn with_planted_faults() {
    let file = std::env::var("PLANTED_FAULTS").unwrap();
    let attempts = std::fs::read_to_string(&file).unwrap();
    let (faults, later) = attempts.split_once('\n').unwrap();
    std::fs::write(file, later).unwrap();
    timely!(!faults.contains("stall"), "a planted stall");
    let node = support::program(if faults.contains("loss") {
        "examples/lossy"
    } else {
        "hovercraft-node"
    });
    let arguments =
        format!("--loopback --seconds 3 --rate 300 --no-restart --node-program {}", node.display());
    assert_eq!(result("planted", &arguments)["linearizable"], true);
}
