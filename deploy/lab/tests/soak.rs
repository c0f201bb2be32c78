//! The command lines of `hovercraft-lab soak` and of its wrapper, `deploy/soak.sh`.

use std::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../soak.sh");
const LAB: &str = env!("CARGO_BIN_EXE_hovercraft-lab");

/// The exit status, and standard output followed by standard error.
fn run(program: &str, arguments: &str) -> (Option<i32>, String) {
    let output = Command::new(program).args(arguments.split(' ')).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn usage_errors_exit_with_2() {
    let script_rejects = |arguments| {
        let (status, text) = run(SCRIPT, arguments);
        assert_eq!(status, Some(2), "soak.sh {arguments}: {text}");
        assert!(text.starts_with("soak.sh: ") && text.contains("see --help"), "{text}");
    };
    for arguments in
        ["--minutes 0", "--minutes", "--wire wet", "--nodes 4", "--rate x", "--seed y", "--fast"]
    {
        script_rejects(arguments);
        let (status, text) = run(LAB, &format!("soak {arguments}"));
        assert_eq!(status, Some(2), "soak {arguments}: {text}");
    }
    script_rejects("--json /no/such/directory/x");
}

#[test]
fn the_help_explains_the_method() {
    for (status, text) in [run(SCRIPT, "--help"), run(LAB, "soak --help")] {
        assert!(status == Some(0) && text.contains("Slopes are fitted"), "{text}");
    }
}
