//! The program as users run it, with small numbers.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::Value;

/// Makes glibc reuse the memory of dropped replicas. Otherwise page faults take half of these short runs.
const KEEP_MEMORY: &str = "glibc.malloc.trim_threshold=4000000000:glibc.malloc.mmap_max=0:\
                           glibc.malloc.arena_max=1:glibc.malloc.hugetlb=1";

fn bench(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hovercraft-bench"));
    command.env("GLIBC_TUNABLES", KEEP_MEMORY).args(args).output().unwrap()
}

fn file(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name)
}

fn rows(name: &str, args: &[&str]) -> Vec<Value> {
    let file = file(name);
    let json = ["--json", file.to_str().unwrap(), "--ops", "1260", "--rounds", "1"];
    let output = bench(&[args, &json].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = std::fs::read_to_string(&file).unwrap();
    let json: Value = serde_json::from_str(&text).unwrap();
    json["rows"].as_array().unwrap().clone()
}

fn near(row: &Value, field: &str, expected: f64) {
    let value = row[field].as_f64().unwrap();
    assert!((value - expected).abs() < 0.02, "{field} = {value}, not {expected}: {row}");
}

/// Heartbeats and news of a commit alone apart, to the message.
fn exact(row: &Value) {
    let count = |field: &str| row["messages"][field].as_u64().unwrap();
    let (operations, nodes) = (count("operations"), row["nodes"].as_u64().unwrap());
    let appends = if row["mode"] == "hovercraft++" { 1 } else { nodes - 1 };
    let answers = if row["mode"] == "raft" { operations } else { operations / nodes };
    assert_eq!(count("requests_in"), operations, "{row}");
    assert_eq!(count("acknowledgements_in"), appends * operations, "{row}");
    assert_eq!(count("appends_out"), appends * operations, "{row}");
    assert_eq!(count("answers_out"), answers, "{row}");
}

/// The leader's packets are those of Table 1 (design, section 2) at one request per append, and less in batches.
#[test]
fn the_leaders_packets_are_those_of_table_1() {
    for row in table("memory", "3,5,7,9") {
        assert_eq!(row["wire"], "memory");
    }
}

#[cfg(feature = "dpdk")]
#[test]
fn the_leaders_packets_are_those_of_table_1_on_dpdk() {
    for row in table("inproc", "3,5") {
        assert_eq!(row["wire"], "inproc");
    }
}

fn table(wire: &str, nodes: &str) -> Vec<Value> {
    let size = ["--request", "24", "--reply", "8", "--no-instructions"];
    let args = [&["--wire", wire, "--nodes", nodes], &size[..]].concat();
    let rows = rows(&format!("table-{wire}.json"), &args);
    // Aggregators are in memory only.
    let modes = if wire == "memory" { 3 } else { 2 };
    assert_eq!(rows.len(), 2 * nodes.split(',').count() * modes);
    for row in &rows {
        let nodes = row["nodes"].as_f64().unwrap();
        // Appends sent, and as many acknowledgements: of all others, or of one aggregator.
        let appends = if row["mode"] == "hovercraft++" { 1.0 } else { nodes - 1.0 };
        if row["batch"] == 1 {
            near(row, "leader_rx_per_op", 1.0 + appends);
            let answers = if row["mode"] == "raft" { 1.0 } else { 1.0 / nodes };
            near(row, "leader_tx_per_op", appends + answers);
            exact(row);
        } else {
            assert!(row["leader_rx_per_op"].as_f64().unwrap() < 1.0 + 0.6 * appends, "{row}");
        }
        let (whole, leader) = (row["cpu_ns_per_op"].as_f64(), row["leader_ns_per_op"].as_f64());
        assert!(0.0 < leader.unwrap() && 0.0 < whole.unwrap(), "{row}");
        // A virtual machine may charge a stall to the running thread as CPU time, and there is only one round.
        testing::timely!(leader < whole, "{row}");
        assert!(row["leader_instructions_per_op"].is_null());
    }
    rows
}

/// A read is executed by one node, and a long request has several packets.
#[test]
fn many_sessions_send_one_request_per_packet() {
    let common =
        "--sessions 100 --mode hovercraft --nodes 3 --reply 8 --batch 16 --no-instructions";
    for (more, packets) in [("--request 6000", 5), ("--request 24 --service kv --reads 0.5", 1)] {
        let arguments = format!("{common} {more}");
        let row = rows("sessions.json", &Vec::from_iter(arguments.split(' '))).remove(0);
        let count = |field: &str| row["messages"][field].as_u64().unwrap();
        assert_eq!(count("requests_in"), packets * count("operations"), "{row}");
        assert_eq!(row["sessions"], 100);
    }
}

#[test]
fn read_index_reads_pass_the_leader_by() {
    let arguments = "--sessions 100 --mode hovercraft --nodes 3 --request 24 --reply 8 --batch 16 --no-instructions \
                     --reads 1 --read-index";
    let row = rows("reads.json", &Vec::from_iter(arguments.split(' '))).remove(0);
    assert_eq!(
        (&row["messages"]["requests_in"], &row["messages"]["appends_out"]),
        (&0.into(), &0.into())
    );
    near(&row, "leader_rx_per_op", 1.0 / 16.0);
}

/// Turns of more than one burst, replies of several packets.
#[cfg(feature = "dpdk")]
#[test]
fn long_bursts_pass_dpdk() {
    let args = ["--wire", "inproc", "--nodes", "3", "--request", "512", "--batch", "64"];
    assert_eq!(rows("bursts.json", &[&args[..], &["--no-instructions"]].concat()).len(), 4);
}

/// The same work behind DPDK as in memory, and the path's own stages beside it.
#[cfg(feature = "dpdk")]
fn stages_on_dpdk_are_those_in_memory_and_the_paths_own(memory: &Value) {
    let inproc =
        rows("stages-inproc.json", &[&ONE_SHAPE[..], &["--wire", "inproc"]].concat()).remove(0);
    let leader = |row: &Value| row["leader_instructions_per_op"].as_f64().unwrap();
    let sum = |row: &Value| -> f64 {
        row["stages"].as_object().unwrap().values().map(|cost| cost.as_f64().unwrap()).sum()
    };
    assert!((sum(&inproc) / leader(&inproc) - 1.0).abs() < 0.02, "{inproc}");
    for (stage, cost) in memory["stages"].as_object().unwrap() {
        // These two have the wires' own parts in them.
        if stage != "send" && stage != "receive" {
            let (cost, here) = (cost.as_f64().unwrap(), inproc["stages"][stage].as_f64().unwrap());
            assert!((here - cost).abs() < 0.1 * cost + 20.0, "{stage}: {cost}, on DPDK {here}");
        }
    }
    for stage in ["poll", "net", "checksum", "frame", "buffers", "transmit", "driver"] {
        assert!(inproc["stages"][stage].as_f64().unwrap() > 1.0, "{stage}: {inproc}");
        assert!(memory["stages"][stage].is_null(), "{stage}: {memory}");
    }
}

#[cfg(not(feature = "dpdk"))]
#[test]
fn without_dpdk_its_wire_explains_itself() {
    let output = bench(&["--wire", "inproc"]);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && said.contains("built without DPDK"), "{said}");
}

/// Long replies, other repliers, messages without a MAC.
#[test]
fn every_shape_runs() {
    let paced = ["--nodes", "3", "--reply", "6000", "--batch", "16,64", "--no-instructions"];
    assert_eq!(rows("paced.json", &paced).len(), 18);
    let args = ["--nodes", "3", "--request", "512", "--batch", "1", "--no-instructions"];
    for replier in ["jbsq", "random", "leader"] {
        let more = ["--replier", replier, "--no-key", "--mode", "hovercraft"];
        let rows = rows(&format!("{replier}.json"), &[&args[..], &more[..]].concat());
        assert_eq!(rows.len(), 2);
        let share = if replier == "leader" { 1.0 } else { 1.0 / 3.0 };
        let long = f64::ceil(6_000.0 / 1_392.0);
        for (row, packets) in rows.iter().zip([1.0, long]) {
            assert_eq!((&row["replier"], &row["key"]), (&replier.into(), &false.into()));
            let tx = row["leader_tx_per_op"].as_f64().unwrap();
            assert!((tx - 2.0 - share * packets).abs() < 0.35, "{row}");
        }
    }
}

const ONE_SHAPE: [&str; 11] = [
    "--split",
    "--mode",
    "hovercraft",
    "--nodes",
    "3",
    "--request",
    "24",
    "--reply",
    "8",
    "--batch",
    "16",
];

/// Instructions are counted, split, and compared with an earlier run. Each count takes seconds.
#[test]
fn instructions_are_counted_and_compared() {
    testing::needs!("valgrind");
    let found = rows("first.json", &ONE_SHAPE);
    let leader = found[0]["leader_instructions_per_op"].as_f64().unwrap();
    let whole = found[0]["instructions_per_op"].as_f64().unwrap();
    assert!(
        1_000.0 < leader && 2.0 * leader < whole,
        "{whole} instructions, {leader} the leader's"
    );
    let stages = found[0]["stages"].as_object().unwrap();
    let sum: f64 = stages.values().map(|cost| cost.as_f64().unwrap()).sum();
    assert!((sum / leader - 1.0).abs() < 0.02, "{sum} in stages of {leader}");
    assert!(stages.values().all(|cost| cost.as_f64().unwrap() > 0.0), "{stages:?}");

    // A minute of CPU time for the path's stages.
    #[cfg(feature = "dpdk")]
    if std::env::var_os("HOVERCRAFT_TESTS").is_some_and(|size| size == "long") {
        stages_on_dpdk_are_those_in_memory_and_the_paths_own(&found[0]);
    }

    let text = std::fs::read_to_string(file("first.json")).unwrap();
    let cheaper = text.replace(&format!("{leader}"), &format!("{}", leader * 0.8));
    assert_ne!(text, cheaper);
    let file = file("cheaper.json");
    std::fs::write(&file, cheaper).unwrap();
    let effort = ["--ops", "1260", "--rounds", "1", "--against", file.to_str().unwrap()];
    let output = bench(&[&ONE_SHAPE[..], &effort].concat());
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && said.contains("leader"), "{said}");
}

#[test]
fn what_cannot_be_is_refused_with_its_bound() {
    for (args, bound) in [
        (["--request", "23"], "must be 24 to 12000"),
        (["--sessions", "0"], "1..=50000"),
        (["--reads", "95%"], "from 0 to 1"),
        (["--reply", "7"], "must be 8 to"),
        (["--batch", "0"], "must be 1 to 64"),
        (["--nodes", "10"], "1..=9"),
    ] {
        let output = bench(&args);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && said.contains(bound), "{args:?}: {said}");
    }
}

#[test]
fn written_rows_are_measured_again_and_a_misspelt_field_is_refused() {
    let shape = "--mode raft --nodes 3 --request 24 --reply 8 --batch 1 --no-instructions";
    let mut row = rows("written.json", &Vec::from_iter(shape.split(' '))).remove(0);
    let written = file("written.json");
    let again = ["--rows", written.to_str().unwrap(), "--no-instructions"];
    assert_eq!(rows("again.json", &again)[0]["batch"], 1);
    row["session"] = 1_000.into();
    std::fs::write(&written, serde_json::json!({ "rows": [row] }).to_string()).unwrap();
    let output = bench(&again);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("unknown field \"session\""), "{said}");
}

#[test]
fn the_costs_file_has_a_cost_for_each_part_of_the_model() {
    let file = file("costs.json");
    let output = bench(&["--costs", file.to_str().unwrap(), "--rounds", "1"]);
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{warnings}");
    let text = std::fs::read_to_string(&file).unwrap();
    let costs: figures::costs::Costs = serde_json::from_str(&text).unwrap();
    for half in [costs.leader, costs.follower, costs.application] {
        assert_ne!(half, figures::costs::Half::default(), "{text}");
    }
    assert!(costs.dpdk.send.datagram_ns > 0 && costs.loopback.send.datagram_ns > 0, "{text}");
    let falls_back = !cfg!(feature = "dpdk");
    assert_eq!(warnings.contains("built without DPDK"), falls_back, "{warnings}");
    assert_eq!(costs.machine.contains("reference machine's DPDK costs"), falls_back, "{text}");
}

#[cfg(feature = "dpdk")]
fn engine_row(name: &str, options: &str) -> Value {
    let all = format!(
        "--wire inproc --engine --mode hovercraft --nodes 3 --request 24 --reply 8 --sessions 40 \
         --no-instructions {options}"
    );
    rows(name, &Vec::from_iter(all.split(' '))).remove(0)
}

#[cfg(feature = "dpdk")]
#[test]
fn the_engine_answers_a_lone_request_with_one_round_of_appends() {
    let row = engine_row("alone.json", "--batch 1 --alone --service machine");
    assert_eq!(row["messages"]["appends_out"], 2 * 1_260);
    assert_eq!(row["messages"]["answers_out"], 1_260, "the leader replies under a light load");
    assert!(row["leader_ns_per_op"].as_f64().unwrap() > 0.0);
}

#[cfg(feature = "dpdk")]
#[test]
fn the_engine_runs_the_settings_of_init() {
    let row = engine_row("init.json", "--batch 30 --disk --encryption --service kv");
    assert_eq!(row["disk"], true);
    assert_eq!(row["messages"]["operations"], 1_260);
}

#[test]
fn a_learner_gets_each_append_and_sends_no_reply() {
    let options =
        "--mode hovercraft --nodes 2 --request 24 --reply 8 --batch 1 --learner --no-instructions";
    let messages = &rows("learner.json", &Vec::from_iter(options.split(' ')))[0]["messages"];
    assert_eq!(messages["appends_out"], messages["operations"]);
    assert_eq!(messages["answers_out"], messages["operations"], "the leader is the only voter");
}

#[test]
fn the_engine_needs_dpdk() {
    let output = bench(&["--engine"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("Add --wire inproc"));
}
