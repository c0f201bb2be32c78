//! `hovercraft-ctl report` collects everything needed to diagnose a fault, and no secrets.

use crate::support;

use std::fs;
use std::process::Command;

use hovercraft_client::Kind;
use support::{Files, TIMING};

#[test]
fn a_report_has_every_member_and_no_secret() {
    const SECRET: &[u8] = b"nobody else may read this";
    let files = Files::new(3, &format!("idle: sleep, {TIMING}"));
    let mut nodes = files.start_all();
    let mut client = files.client();
    let mut put = Vec::new();
    kv::Request::Put { key: SECRET, value: SECRET }.encode(&mut put).unwrap();
    client.call(Kind::Write, &put).unwrap();
    let report = files.config.with_file_name("report.txt");
    let run = || {
        let mut ctl = Command::new(env!("CARGO_BIN_EXE_hovercraft-ctl"));
        ctl.arg("--config").arg(&files.config).arg("report").arg("--output").arg(&report);
        let output = ctl.output().unwrap();
        (output.status.code(), fs::read_to_string(&report).unwrap())
    };
    let (code, text) = run();
    assert_eq!(code, Some(0), "{text}");
    for id in 1..=3 {
        let admin = files.admin(id);
        for path in ["/status", "/metrics", "/config", "/trace?last=16"] {
            assert!(text.contains(&format!("\n== node {id}, {admin}{path}\n")), "{id}{path}");
        }
    }
    assert!(text.contains("== hovercraft-ctl health") && text.contains("hovercraft_has_leader"));
    let key = fs::read_to_string(files.config.with_file_name("cluster.key")).unwrap();
    let secret = str::from_utf8(SECRET).unwrap();
    let digits: String = SECRET.iter().map(|byte| format!("{byte:02x}")).collect();
    let secrets = key.split_whitespace().chain([secret, &digits]);
    for secret in secrets.filter(|secret| secret.len() >= 16) {
        assert!(!text.contains(secret), "{secret}");
    }

    // An unreachable node is listed and adds little delay.
    drop(nodes.remove(1));
    let (code, text) = run();
    assert_eq!(code, Some(3), "{text}");
    assert!(text.contains(&format!("\n== node 2, {}/livez?verbose\n", files.admin(2))));
}
