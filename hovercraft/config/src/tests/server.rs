//! The section `server`: its text in the log, and its errors.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use super::{SHORT, read};
use crate::{Cluster, ConfigError, OutputCheck, Server, hide_secrets};

fn with(fields: &str) -> Result<Cluster, ConfigError> {
    read(&SHORT.replacen("    multicast:", &format!("    {fields}, multicast:"), 1))
}

#[track_caller]
fn refused(section: &str, wanted: &str) {
    let error = with(&format!("service: server, server: ({section})")).unwrap_err();
    assert_eq!(error.to_string(), format!("lab/cluster.ron:{wanted}"));
}

#[test]
fn the_replicated_fields_are_the_groups_settings() {
    let section = r#"command: ["sh", "-c", "echo \"é\" 'a'\n"], ports: [80, 443], data: "/srv",
        environment: {"B": "2", "A": ""}, check: before, work_dir: "/w", secret_file: "/s", disk_max: "2048MiB",
        scratch: ["/a", "/b"], needs_image: true"#;
    let cluster = with(&format!("service: server, server: ({section})")).unwrap();
    let group = &cluster.groups[0];
    let text = concat!(
        r#"(command: ["sh", "-c", "echo \"\u{e9}\" \'a\'\n"], ports: [80, 443], data: "/srv", "#,
        r#"environment: {"A": "", "B": "2"}, disk_max: "2GiB", needs_image: true, scratch: ["/a", "/b"], check: before)"#
    );
    assert_eq!(group.settings.as_deref(), Some(text));
    let server = group.server.clone().unwrap();
    assert_eq!((server.check, server.work_dir.as_deref()), (OutputCheck::Before, Some("/w")));
    let replicated = Server { work_dir: None, secret_file: None, cluster_key_file: None, ..server };
    assert_eq!(Server::from_settings(text), Ok(replicated));
    assert_eq!(read(&cluster.to_ron()).unwrap(), cluster);
}

#[test]
fn unset_fields_that_an_earlier_release_refuses_are_not_printed() {
    let text = with(r#"service: server, server: (command: ["a"], ports: [1])"#).unwrap().to_ron();
    for name in ["abort_after", "memory_max", "disk_max", "environment_file", "scratch"] {
        assert!(!text.contains(name), "{text}");
    }
}

#[test]
fn a_file_has_safe_defaults_and_a_stored_text_keeps_its_meaning() {
    let settings = |fields: &str| {
        let section = format!(r#"service: server, server: (command: ["a"], ports: [1]{fields})"#);
        let cluster = with(&section).unwrap();
        assert_eq!(read(&cluster.to_ron()).unwrap(), cluster);
        cluster.groups[0].settings.clone().unwrap()
    };
    assert_eq!(settings(""), r#"(command: ["a"], ports: [1], needs_image: true, check: before)"#);
    // Release 0.4.1 stored this for a file without these fields.
    let stored = r#"(command: ["a"], ports: [1], check: later)"#;
    assert_eq!(settings(", needs_image: false, check: later"), stored);
    let server = Server::from_settings(stored).unwrap();
    assert_eq!((server.needs_image, server.check), (false, OutputCheck::Later));
}

#[test]
fn secrets_are_hidden_and_the_result_is_refused_as_a_file() {
    for (fields, field) in [
        (r#"settings: "hunter2""#, "settings"),
        (r#"service: server, server: (command: ["a", "hunter2"], ports: [1])"#, "server.command"),
        (
            r#"service: server, server: (command: ["a"], ports: [1], environment: {"T": "hunter2"})"#,
            "server.environment",
        ),
    ] {
        let hidden = hide_secrets(&(with(fields).unwrap().to_ron() + "// A note.\n")).unwrap();
        assert!(!hidden.contains("hunter2") && hidden.ends_with(")\n// A note.\n"), "{hidden}");
        let error = read(&hidden).unwrap_err();
        assert_eq!(error.field, format!("groups[0].{field}"));
        assert!(error.to_string().contains("config --show-secrets"), "{error}");
    }
    let plain = read(SHORT).unwrap().to_ron();
    assert_eq!(hide_secrets(&plain), Ok(plain));
    assert!(hide_secrets(r#"(unknown: "hunter2")"#).is_err());
}

#[test]
fn an_environment_file_reaches_only_the_loaded_settings() {
    let section = r#"service: server, server: (command: ["a"], ports: [1], environment: {"A": "1"},
        environment_file: "server.env")"#;
    let directory = tempfile::tempdir().unwrap();
    let text = with(section).unwrap().to_ron();
    let cluster = Cluster::from_str_at(&directory.path().join("cluster.ron"), &text).unwrap();
    let group = &cluster.groups[0];
    assert!(group.load_settings().unwrap_err().contains("need this file"));
    let load = |text: &str, mode| {
        let path = directory.path().join("server.env");
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        group.load_settings()
    };
    assert_eq!(
        load("# A comment.\n\nB=x=\" y\r\n", 0o640).unwrap().unwrap(),
        r#"(command: ["a"], ports: [1], environment: {"A": "1", "B": "x=\" y"}, needs_image: true, check: before)"#
    );
    for (text, mode, wanted) in [
        ("B=hunter2", 0o644, "chmod o-r"),
        ("\nhunter2", 0o600, "line 2 is invalid"),
        ("export B=hunter2", 0o600, "line 1 is invalid"),
        ("B='hunter2'", 0o600, "has quotes"),
        ("A=hunter2", 0o600, "Remove one of them"),
        (&format!("B={}", "hunter2".repeat(1_000)), 0o600, "exceed 4096 bytes"),
    ] {
        let error = load(text, mode).unwrap_err();
        assert!(error.contains(wanted) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_text_from_the_log_is_validated() {
    assert_eq!(
        Server::from_settings(r#"(command: ["a"])"#).unwrap_err(),
        "server.ports: is missing; list the TCP ports that the server listens on, like [11211]"
    );
    assert!(Server::from_settings("lot = 100").is_err());
}

#[test]
fn mistakes_name_their_remedy() {
    refused(
        "ports: [1]",
        "5:30: groups[0].server.command: is missing; list the program and its arguments, like [\"memcached\", \"-p\", \"11211\"]",
    );
    refused(
        r#"command: ["a -p 1"], ports: [1]"#,
        "5:40: groups[0].server.command = \"a -p 1\" is not supported: no shell splits the command; quote each argument separately",
    );
    refused(
        r#"command: ["a"], ports: [65536]"#,
        "5:55: groups[0].server.ports[0] = 65536 must be at most 65535; use a port that the server listens on",
    );
    refused(
        r#"command: ["a"], ports: [1], data: "db""#,
        "5:65: groups[0].server.data = \"db\" is not supported: write an absolute path",
    );
    refused(
        r#"command: ["a"], ports: [1], abort_after: "1s""#,
        "5:72: groups[0].server.abort_after = 1s must be at least 2s; a faster node may have ended a shorter entry. Raise it",
    );
    refused(
        r#"command: ["a"], ports: [1], check: never"#,
        "5:66: groups[0].server.check = never is not valid; choose later or before",
    );
    refused(
        r#"command: ["a"], ports: [1], memory_max: "4KiB""#,
        "5:71: groups[0].server.memory_max = 4KiB must be at least 16MiB; no server starts with less. Write a unit, as in \"4GiB\"",
    );
    for (path, remedy) in [
        ("log", "write an absolute path"),
        ("/", "name a directory below /, without `..`"),
        ("/a/..", "name a directory below /, without `..`"),
        ("/data/log", "`data` is writable already, and a restart keeps it; remove this path"),
    ] {
        refused(
            &format!(r#"command: ["a"], ports: [1], scratch: [{path:?}]"#),
            &format!("5:69: groups[0].server.scratch[0] = {path:?} is not supported: {remedy}"),
        );
    }
    assert_eq!(
        with(r#"server: (command: ["a"], ports: [1])"#).unwrap_err().to_string(),
        "lab/cluster.ron:5:13: groups[0].server = a section for the service kv is not supported: set `service: server`, or remove the section"
    );
}
