//! `hovercraft-lab run --load`, with shell scripts as the load. The tutorial's test runs a real load program.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{alone, directory, program};

/// Runs the script as the load. Returns the exit status, the output, and the result of each check by its name.
fn run(script: &str) -> (Option<i32>, String, Value) {
    let name = crate::support::lab_name("load");
    let report = std::env::temp_dir().join(format!("{name}.json"));
    let output = Command::new(program("hovercraft-lab"))
        .args(["run", "--name", &name, "--loopback", "--seconds", "3", "--rate", "7", "--json"])
        .arg(&report)
        .args(["--load", "/bin/sh", "--", "-ec", script])
        .env("KVCTL", program("kvctl"))
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let json = fs::read(&report).unwrap_or_else(|_| panic!("{text}"));
    fs::remove_file(report).unwrap();
    let _ = fs::remove_dir_all(directory(&name));
    let json: Value = serde_json::from_slice(&json).unwrap();
    assert_eq!(json["passed"], output.status.success(), "{text}");
    let checks = json["checks"].as_array().unwrap().iter();
    let checks = checks.map(|check| (check["name"].as_str().unwrap(), check["passed"].clone()));
    (output.status.code(), text, checks.collect())
}

#[test]
fn the_program_decides_whether_the_run_passes() {
    let _alone = alone();
    let (code, text, checks) =
        run("echo $HOVERCRAFT_LOAD_SECONDS s at $HOVERCRAFT_LOAD_RATE; exit 3");
    assert_eq!((code, &checks["load"]), (Some(1), &json!(false)), "{text}");
    assert!(text.contains("\n3 s at 7\n") && text.contains("exit status: 3"), "{text}");

    let (code, text, _) = run("true");
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("exited before the step at 1.2s"), "{text}");

    let put = "$KVCTL --config $HOVERCRAFT_CONFIG put k v";
    let (code, text, checks) = run(&format!("{put}; sleep 3; {put}"));
    assert_eq!(code, Some(0), "{text}");
    let expected = json!({
        "load": true, "nodes": true, "catch-up": true, "states": true, "history": null, "speed": null
    });
    assert_eq!(checks, expected, "{text}");
    assert!(text.contains("with SIGKILL") && text.contains("nodes [1, 2, 3] are equal"), "{text}");
}
