//! `bench --failures` at a small scale: every row is present, with a figure or a reason. No speed is checked.

use hovercraft_lab::bench::System;
use serde_json::Value;

use crate::support::{self, Report, lab_command};

/// Runs the command, checks that table, JSON and exit status agree, and returns the rows.
fn bench(test: &str, arguments: &str) -> Vec<Value> {
    let _alone = support::alone();
    let name = support::lab_name(test);
    let line = format!("--name {name} bench --failures --scale 0.02 {arguments}");
    let (output, rows) = Report::of(&mut lab_command(&line));
    let (table, rows) = (&output.stdout, rows.as_array().unwrap().clone());
    assert_eq!(table.lines().take_while(|line| !line.is_empty()).count(), rows.len() + 2);
    for cell in cells(&rows) {
        assert_ne!(cell["value"].is_number(), cell["error"].is_string(), "{cell}");
    }
    assert!(errors(&rows).all(|error| table.contains(error.trim_end())));
    assert_eq!(output.code, Some(errors(&rows).next().is_some().into()));
    assert!(!support::directory(&name).exists(), "the lab's directory is left");
    rows
}

/// The results of all systems.
fn cells(rows: &[Value]) -> impl Iterator<Item = &Value> {
    rows.iter().chain(rows.iter().flat_map(|row| row["beside"].as_object().unwrap().values()))
}

fn errors(rows: &[Value]) -> impl Iterator<Item = &str> {
    cells(rows).filter_map(|cell| cell["error"].as_str())
}

fn cases(rows: &[Value]) -> Vec<&str> {
    let mut cases: Vec<&str> = rows.iter().map(|row| row["case"].as_str().unwrap()).collect();
    cases.dedup();
    cases
}

/// Every figure must be measured. Only the speed of a catch-up under full load depends on the machine.
fn check_measured(rows: &[Value]) {
    for error in errors(rows) {
        assert!(error.starts_with("under load: ") && error.contains(" within "), "{error}");
    }
}

fn has_namespaces() -> bool {
    support::has_namespaces() && testing::has("nft")
}

#[test]
fn a_few_cases_are_measured() {
    let wanted: &[&str] = if has_namespaces() { &["loss", "kill"] } else { &["replies"] };
    let rows = bench("few", &format!("--cases {}", wanted.join(",")));
    assert_eq!(cases(&rows), wanted);
    check_measured(&rows);
}

#[test]
fn a_redis_node_returns_after_a_slow_save() {
    testing::needs!("redis-server");
    let rows = bench("rdb", "--cases rdb");
    assert_eq!(cases(&rows), ["rdb"]);
    check_measured(&rows);
}

#[test]
fn a_failed_case_is_shown_and_the_next_one_runs() {
    let rows = bench("failed", "--cases replies,clients --node-program /nonexistent/node");
    assert_eq!(cases(&rows), ["replies", "clients"]);
    assert_eq!(
        errors(&rows).filter(|error| error.contains("/nonexistent/node")).count(),
        rows.len()
    );
}

#[test]
fn all_cases_are_measured() {
    testing::needs!("redis-server");
    if !support::in_full() {
        return testing::skip("runs with --long");
    }
    if !has_namespaces() {
        return;
    }
    let is_installed =
        |system: &System| system.check().inspect_err(|why| testing::skip(why)).is_ok();
    let beside: Vec<System> =
        [System::Redis, System::Etcd].into_iter().filter(is_installed).collect();
    let arguments: Vec<String> =
        beside.iter().map(|system| format!("--beside {}", system.word())).collect();
    let rows = bench("all", &arguments.join(" "));
    let all = [
        "loss",
        "kill",
        "silent",
        "overload",
        "snapshot",
        "backlog",
        "replies",
        "clients",
        "pipelined",
        "rdb",
        "unreachable",
        "mtu",
        "health",
        "watch",
        "trials",
    ];
    assert_eq!(cases(&rows), all);
    check_measured(&rows);
    for system in beside {
        let compared = rows.iter().filter(|row| row["beside"][system.word()].is_object());
        let compared: Vec<Value> = compared.cloned().collect();
        let expected: &[&str] = if system == System::Etcd {
            &["kill", "silent", "clients", "pipelined"]
        } else {
            &["clients", "pipelined"]
        };
        assert_eq!(cases(&compared), expected);
    }
}
