//! The program as it is called: exit statuses, files, lines of progress.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod support;

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use hovercraft_config::Mode;
use serde_json::Value;

use support::{Folder, kv_server, read, synthetic_server, wait_until};

fn lancet(arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lancet"));
    command.args(arguments.split_whitespace()).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn a_run_prints_a_table_and_writes_json_and_history() {
    let (server, folder) = (kv_server(Mode::Hovercraft), Folder::new());
    let (config, json, history) =
        (folder.config(&server), folder.file("report.json"), folder.file("history"));
    let arguments = format!(
        "--config {} --rate 1000 --phases one:1s,two:500ms --threads 2 --json {} --history {}",
        config.display(),
        json.display(),
        history.display()
    );
    let output = lancet(&arguments);
    let (table, progress) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{progress}");
    let lines: Vec<&str> = table.lines().collect();
    assert!(lines[0].starts_with("phase ") && lines[0].ends_with("write gap"), "{table}");
    let names = lines[1..4].iter().map(|line| line.split_whitespace().next().unwrap());
    assert_eq!(names.collect::<Vec<_>>(), ["one", "two", "total"]);
    assert!(progress.contains("answered"), "{progress}");
    testing::timely!(
        progress.lines().any(|line| line.contains("1.0 s  one  ") && line.contains("answered")),
        "{progress}"
    );
    let report: Value = serde_json::from_str(&fs::read_to_string(json).unwrap()).unwrap();
    // A stall across the end of the schedule leaves the rest unsent, which may be all of the second phase.
    let unsent = report["total"]["unsent"].as_u64().unwrap();
    testing::timely!(unsent == 0, "{unsent} requests unsent");
    if unsent == 0 {
        for field in
            ["offered_rps", "achieved_rps", "p50_us", "p99_us", "p999_us", "longest_write_gap_ms"]
        {
            assert!(report["phases"][1][field].as_f64().unwrap() > 0.0, "{field}: {report}");
        }
    }
    for field in ["nacks", "retries", "unknown"] {
        assert!(report["phases"][1][field].is_u64(), "{field}: {report}");
    }
    assert_eq!(report["operations"].as_u64().unwrap(), read(&history).len() as u64 + unsent);
    assert!(report["command"].as_str().unwrap().contains(" --phases one:1s,two:500ms "));
    assert!(report["seed"].is_u64() && report["total"].is_object());
}

/// More than any machine sends, and a report that could not be written: the run ends in time, and says what it was; or does not begin.
#[test]
fn a_rate_that_no_machine_has_is_not_reported() {
    let (server, folder) = (kv_server(Mode::Hovercraft), Folder::new());
    let (config, json) = (folder.config(&server), folder.file("report.json"));
    let run = |json: &std::path::Path| {
        lancet(&format!(
            "--config {} --rate 20000000 --duration 500ms --timeout 1s --json {}",
            config.display(),
            json.display()
        ))
    };
    let begin = Instant::now();
    let output = run(&json);
    testing::timely!(begin.elapsed() < Duration::from_secs(5), "{:?}", begin.elapsed());
    let said = text(&output.stderr);
    let report: Value = serde_json::from_str(&fs::read_to_string(json).expect(&said)).unwrap();
    let total = |name: &str| report["total"][name].as_f64().unwrap();
    assert!(total("answered") > 0.0, "{said}");
    assert_eq!(output.status.code(), Some(0), "{said}");
    assert!(total("offered_rps") > 1.9e7 && total("achieved_rps") < 5e6, "{report}");
    assert!(total("unsent") > 1e6, "{report}");
    let output = run(&folder.file("nowhere").join("report.json"));
    assert_eq!(output.status.code(), Some(1));
    let said = text(&output.stderr);
    assert!(said.starts_with("lancet: cannot write ") && said.lines().count() == 1, "{said}");
}

#[test]
fn json_lines_on_standard_output_are_for_programs() {
    let (server, folder) = (kv_server(Mode::Raft), Folder::new());
    let config = folder.config(&server);
    let arguments =
        format!("--config {} --rate 500 --duration 3100ms --progress json", config.display());
    let output = lancet(&arguments);
    assert_eq!(output.status.code(), Some(0));
    let lines: Vec<Value> =
        text(&output.stdout).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let events: Vec<&str> = lines.iter().map(|line| line["event"].as_str().unwrap()).collect();
    let [first, between @ .., last] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!((*first, *last), ("begin", "report"));
    assert!(between.iter().all(|event| *event == "progress"), "{events:?}");
    assert!(between.len() >= 2, "{events:?}");
    assert!(lines[0]["monotonic_us"].as_u64().unwrap() > 0);
    assert_eq!(lines[0]["phases"][0]["end_seconds"], 3.1);
    testing::timely!(lines[2]["answered_rps"].as_f64() > Some(300.0), "{}", lines[2]);
    assert_eq!(lines[lines.len() - 1]["phases"][0]["name"], "run");
    assert!(text(&output.stderr).contains("phase "), "the table goes to standard error");
}

/// Starts a run of a minute, and waits for its first line about it.
fn running(arguments: &str) -> (Child, BufReader<ChildStdout>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lancet"));
    command.args(arguments.split_whitespace()).args(["--duration", "60s", "--progress", "json"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap());
    for event in ["begin", "progress"] {
        let mut line = String::new();
        lines.read_line(&mut line).unwrap();
        assert!(line.contains(&format!(r#""event":"{event}""#)), "{line}");
    }
    (child, lines)
}

/// Reads lines of progress until one satisfies `condition`.
#[track_caller]
fn read_until(lines: &mut BufReader<ChildStdout>, condition: impl Fn(&Value) -> bool) {
    let mut lines = lines.lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap());
    assert!(lines.any(|line| condition(&line)), "the program ended first");
}

fn signal(child: &Child, name: &str) {
    testing::signal(child.id(), &format!("-{name}"));
}

#[test]
fn interrupted_it_reports_what_was_done() {
    for (name, code) in [("INT", 130), ("TERM", 143), ("HUP", 129)] {
        let (server, folder) = (kv_server(Mode::Hovercraft), Folder::new());
        let (config, json, history) =
            (folder.config(&server), folder.file("report.json"), folder.file("history"));
        let arguments = format!(
            "--config {} --rate 1000 --timeout 10s --json {} --history {}",
            config.display(),
            json.display(),
            history.display()
        );
        let (mut child, mut lines) = running(&arguments);
        wait_until("the load runs", || server.faults().executed.load(Relaxed) > 500);
        signal(&child, name);
        let mut rest = String::new();
        lines.read_to_string(&mut rest).unwrap();
        let mut table = String::new();
        child.stderr.take().unwrap().read_to_string(&mut table).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(code), "{table}");
        assert!(table.contains("\nnote: interrupted after "), "{table}");
        assert!(rest.lines().last().unwrap().contains(r#""event":"report""#));
        let report: Value = serde_json::from_str(&fs::read_to_string(json).unwrap()).unwrap();
        let operations = report["operations"].as_u64().unwrap();
        assert!(operations > 500, "{operations} operations");
        assert_eq!(
            report["total"]["answered"].as_u64().unwrap(),
            operations,
            "it waited for answers"
        );
        assert_eq!(read(&history).len() as u64, operations);
        let seconds = report["interrupted_at_seconds"].as_f64().unwrap();
        assert!((0.9..30.0).contains(&seconds), "interrupted at {seconds} s");
    }
}

#[test]
fn a_second_signal_waits_for_nobody() {
    let (server, folder) = (kv_server(Mode::Hovercraft), Folder::new());
    let config = folder.config(&server);
    // Sessions open, but no request is answered: the program has something to wait for.
    server.faults().lose_request_every.store(1, Relaxed);
    let (mut child, mut lines) =
        running(&format!("--config {} --open 4 --timeout 50s", config.display()));
    // Each opening counts as a request and as a session, so any request beyond those is one of the load.
    let faults = server.faults();
    wait_until("a request is open", || {
        faults.requests.load(Relaxed) > faults.opened.load(Relaxed) + 1
    });
    signal(&child, "INT");
    // The first must have been taken: two that wait together count as one.
    read_until(&mut lines, |line| {
        line["phase"].as_str().is_some_and(|phase| phase.contains("interrupted"))
    });
    assert!(child.try_wait().unwrap().is_none(), "it waits for answers");
    signal(&child, "INT");
    assert_eq!(child.wait().unwrap().signal(), Some(2));
}

#[test]
fn quiet_says_nothing() {
    let (server, folder) = (kv_server(Mode::Raft), Folder::new());
    let config = folder.config(&server);
    let output =
        lancet(&format!("--config {} --rate 500 --duration 1200ms --quiet", config.display()));
    assert_eq!(output.status.code(), Some(0));
    assert_eq!((text(&output.stdout), text(&output.stderr)), (String::new(), String::new()));
}

#[test]
fn wrong_arguments_and_files_end_with_status_2() {
    let folder = Folder::new();
    let broken = folder.file("broken.ron");
    fs::write(&broken, "(groups: [(mode: quantum)])").unwrap();
    for (arguments, message) in [
        ("--rate 1 --duration 1s".to_owned(), "--config"),
        ("--config /nowhere.ron --rate 1 --duration 1s".to_owned(), "/nowhere.ron"),
        (format!("--config {} --rate 1 --duration 1s", broken.display()), "quantum"),
        ("--config x --rate 1 --duration 10w".to_owned(), "unit"),
    ] {
        let output = lancet(&arguments);
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments}: {error}");
        assert!(error.contains(message), "{arguments}: {error}");
    }
}

#[test]
fn replies_of_another_service_end_with_status_1() {
    let (server, folder) = (synthetic_server(Mode::Raft), Folder::new());
    let config = folder.config(&server);
    // Longer than a stall, which could otherwise leave every request unsent.
    let output = lancet(&format!("--config {} --rate 200 --duration 800ms", config.display()));
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stdout).contains("the group runs the workload's service"));
}

#[test]
fn a_history_that_cannot_be_written_ends_with_status_1() {
    let (server, folder) = (kv_server(Mode::Raft), Folder::new());
    let config = folder.config(&server);
    // Longer than a stall, which could otherwise leave every request unsent.
    let output = lancet(&format!(
        "--config {} --rate 2000 --duration 800ms --history /dev/full --quiet",
        config.display()
    ));
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).starts_with("lancet: /dev/full: "), "{}", text(&output.stderr));
}

/// A run that gets fewer sessions than it wants fails, and gives back those that it has; interrupted meanwhile it does so at once.
#[test]
fn sessions_are_closed_also_when_no_run_comes_of_them() {
    let (server, folder) = (kv_server(Mode::Hovercraft), Folder::new());
    let (config, faults) = (folder.config(&server), server.faults());
    faults.sessions_max.store(3, Relaxed);
    // No stall causes a repetition: the server would open a session for each copy of an opening.
    let words = format!(
        "--config {} --rate 1 --duration 60s --sessions 8 --retry-after 3s --timeout 10s",
        config.display()
    );
    let mut command = Command::new(env!("CARGO_BIN_EXE_lancet"));
    let child = command.args(words.split_whitespace()).stderr(Stdio::piped()).spawn().unwrap();
    // The program asks for the fourth session only when it knows of the third.
    wait_until("a fourth session is asked for", || faults.requests.load(Relaxed) > 3);
    signal(&child, "TERM");
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(143), "{}", text(&output.stderr));
    assert_eq!(faults.opened.load(Relaxed), 3);
    wait_until("all sessions are closed", || faults.closed.load(Relaxed) == 3);
}
