//! The exit status and output of `hovercraft-node doctor`, on a fake machine made of a few files.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use clap::Parser as _;
use hovercraft_host::{Options, run};

/// A machine with two cores and nothing else.
fn machine(name: &str) -> PathBuf {
    let root = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    let cpus = root.join("sys/devices/system/cpu");
    fs::create_dir_all(&cpus).unwrap();
    fs::write(cpus.join("online"), "0-1\n").unwrap();
    root
}

/// Exit code, standard output and standard error.
fn doctor(args: &[&str]) -> (Option<i32>, String, String) {
    let mut node = Command::new(env!("CARGO_BIN_EXE_hovercraft-node"));
    let output = node.arg("doctor").args(args).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn the_exit_status_tells_for_the_back_end_asked_about() {
    let root = machine("doctor-status");
    let root = root.to_str().unwrap();
    let (code, out, err) = doctor(&["--root", root]);
    assert_eq!(
        (code, err.as_str()),
        (Some(0), ""),
        "without DPDK a node runs on kernel UDP: {out}"
    );
    assert!(out.contains("FAIL  DPDK (dpdk)") && out.contains("-> apt-get install dpdk"), "{out}");
    let (code, out, _) = doctor(&["--root", root, "--for", "dpdk"]);
    assert!(code == Some(1) && out.contains("must be fixed"), "{code:?}: {out}");
    let (code, out, _) = doctor(&["--root", root, "--for", "udp", "--cores", "0,2"]);
    assert!(
        code == Some(1) && out.contains("the node needs core 2, but this machine has 0,1"),
        "{out}"
    );
    let (code, out, _) = doctor(&["--root", root, "--for", "udp", "--cores", "0,1", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &json["failures"]), (Some(0), &0.into()));
}

#[test]
fn wrong_usage_is_told_apart() {
    for args in [
        &["--for", "modem"][..],
        &["--config", "/nowhere/cluster.ron"],
        &["--id", "1"],
        &["--cores", "two"],
        &["now"],
    ] {
        let (code, out, err) = doctor(args);
        assert_eq!((code, out.as_str()), (Some(2), ""), "{args:?}");
        assert!(!err.is_empty(), "{args:?}");
    }
    let (code, out, _) = doctor(&["--help"]);
    assert!(code == Some(0) && out.contains("Exit codes: 0"), "{out}");
}

/// D4, on the fake machine from the tests of `hovercraft-host`. That program accepts the NIC that `doctor` suggests, and
/// `doctor` never suggests one that it refuses.
#[test]
fn no_card_is_named_that_host_sh_refuses() {
    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
    let root = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("doctor-cards");
    let _ = fs::remove_dir_all(&root);
    let root = root.to_str().unwrap();
    let tree = ["-c", r#". "$0/testing/tree.sh"; tree "$1""#, deploy, root];
    assert!(Command::new("bash").args(tree).status().unwrap().success());
    let take = |card| run(&Options::parse_from(["host", "--root", root, "--device", card]));

    let (_, out, _) = doctor(&["--root", root, "--for", "dpdk"]);
    assert!(
        out.contains("--device 0000:03:00.0") && !out.contains("--device 0000:01:00.0"),
        "{out}"
    );
    assert_eq!(take("0000:03:00.0"), Ok(0));

    // A machine with one NIC.
    fs::remove_dir_all(format!("{root}/sys/bus/pci/devices/0000:03:00.0")).unwrap();
    let (_, out, _) = doctor(&["--root", root, "--for", "dpdk"]);
    assert!(!out.contains("--bind") && !out.contains("--device 0000"), "{out}");
    assert!(out.contains("net_af_packet0,iface=eth0"), "{out}");
    assert_eq!(take("0000:01:00.0").unwrap_err(), "0000:01:00.0: the default route is on eth0");
}

/// Must pass on any real machine.
#[test]
fn it_looks_at_this_machine() {
    let (code, out, err) = doctor(&["--json"]);
    assert!(matches!(code, Some(0 | 1)) && err.is_empty(), "{code:?}: {err}");
    let json: serde_json::Value = serde_json::from_str(&out).unwrap();
    let checks = json["checks"].as_array().unwrap();
    let cores = checks.iter().find(|check| check["name"] == "cores").unwrap();
    assert!(cores["found"].as_str().unwrap().contains("this machine has 0"), "{cores}");
    assert_eq!(out.contains("built without DPDK"), !cfg!(feature = "dpdk"), "{out}");
}
