//! Real nodes that require client authentication (HC16), as an operator and clients see them.

use core::time::Duration;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use base64::Engine as _;
use hovercraft_client::{Client, ConnectError, Kind, Options};
use hovercraft_config::{Cluster, ClusterKey};
use kv::{Request, Response};

use crate::support::processes::{CTL, NODE, Process, ctl, interrupt_ctl, log, log_of, said, start};
use crate::support::{Files, PATIENCE, STEADY_TIMING, TIMING, increment, increment_once, wait_for};

const RIGHTS: [&str; 3] = ["read", "write", "operate"];

/// Adds three key files, each named after its permission.
fn files(fields: &str) -> Files {
    let files = Files::new(3, &format!("{STEADY_TIMING}, {fields}"));
    for (byte, name) in (1..).zip(RIGHTS) {
        ClusterKey::new([byte; 32]).save_new(&files.directory.join(name)).unwrap();
    }
    hovercraft_node::ctl::look_under(&files.cluster.load_keys().unwrap().unwrap().0.keys());
    files
}

/// Lists these keys and addresses in cluster.ron.
fn name(files: &Files, keys: &[&str], addresses: &str) {
    let keys: String =
        keys.iter().map(|key| format!("(name: {key:?}, may: {key}, file: {key:?}),")).collect();
    let clients = format!("(clients: (keys: [{keys}], addresses: [{addresses}]),");
    std::fs::write(&files.config, files.cluster.to_ron().replacen("(\n", &clients, 1)).unwrap();
}

fn connect(files: &Files, key: Option<&str>, patience: Duration) -> Result<Client, ConnectError> {
    let mut cluster: Cluster = files.cluster.clone();
    cluster.own_key = key.map(|key| files.directory.join(key).display().to_string());
    Client::connect(
        &cluster,
        &Options { connect_timeout: patience, request_timeout: patience, ..Options::default() },
    )
}

fn is_let_in(files: &Files, key: Option<&str>) -> bool {
    connect(files, key, Duration::from_millis(300)).is_ok()
}

fn under(files: &Files, key: &str, args: &str) -> (Option<i32>, String, String) {
    let mut command = Command::new(CTL);
    command.env("HOVERCRAFT_KEY", key).arg("--config").arg(&files.config).args(args.split(' '));
    said(&command.output().unwrap())
}

/// The status that a browser gets.
fn browse(files: &Files, path: &str, password: &str) -> String {
    let both = base64::engine::general_purpose::STANDARD.encode(format!("me:{password}"));
    let (mut stream, mut answer) = (TcpStream::connect(files.admin(1)).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nAuthorization: Basic {both}\r\n\r\n").unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer[9..12].to_owned()
}

fn bytes(request: Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(&mut bytes).unwrap();
    bytes
}

#[test]
fn each_key_may_what_the_file_says_and_strangers_nothing() {
    let files = files("");
    name(&files, &RIGHTS, "");
    let _nodes = start(&files, &[1, 2, 3]);
    let [mut reader, mut writer] =
        ["read", "write"].map(|key| connect(&files, Some(key), PATIENCE).unwrap());
    // Sizes around the packet boundaries, because signed packets hold less payload.
    for len in (1_400..1_445).chain(2_820..2_850).chain([100_000]) {
        let value = &vec![7; len];
        writer.call(Kind::Write, &bytes(Request::Put { key: b"k", value })).unwrap();
        let answer = reader.call(Kind::Read, &bytes(Request::Get { key: b"k" })).unwrap();
        assert_eq!(Response::parse(&answer.body), Ok(Response::Value(value)));
    }
    for kind in [Kind::Write, Kind::Read] {
        let refused =
            reader.call(kind, &bytes(Request::Increment { key: b"n", by: 1 })).unwrap_err();
        assert!(!refused.may_have_been_executed() && refused.to_string().contains("only read"));
    }
    assert_eq!(increment(&mut writer, b"n", 500).last(), Some(&500));
    // A stall can outlast an attempt to connect.
    wait_for("count of both refusals", || {
        assert!(!is_let_in(&files, None) && !is_let_in(&files, Some("cluster.key")));
        let counted = files.status(1)?.counters.replica;
        (counted["clients_without_key"] > 0 && counted["clients_wrong_key"] > 0).then_some(())
    });

    let password = under(&files, "read", "clients password").1;
    for path in ["/", "/cluster", "/status", "/config", "/members", "/clients", "/trace?last=1"] {
        assert_eq!(
            [browse(&files, path, &"0".repeat(32)), browse(&files, path, &password)],
            ["401", "200"],
            "{path}"
        );
    }
    assert_eq!(browse(&files, "/state", &password), "401");
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_ne!(browse(&files, path, ""), "401");
    }
    let (code, _, why) = under(&files, "write", "reload");
    assert!(code != Some(0) && why.contains("needs a key that may operate"), "{why}");
    for (key, args) in [("read", "status"), ("read", "compare"), ("operate", "reload")] {
        wait_for(args, || {
            let (code, out, err) = under(&files, key, args);
            eprintln!("{out}{err}");
            (code == Some(0)).then_some(())
        });
    }
}

#[test]
fn a_living_cluster_is_closed_and_a_key_stays_gone_whatever_files_say() {
    let files = files("durability: disk, data_dir: \"n{id}\", snapshot_after: \"1MiB\"");
    let nodes = start(&files, &[1, 2, 3]);
    let apply = || {
        let (code, table, why) = said(&ctl(&files.config, &["clients", "apply"]));
        assert_eq!(code, Some(0), "{why}");
        table
    };
    let mut before = files.client();
    files.leader(&[1, 2, 3]);
    name(&files, &RIGHTS, r#"(from: "127.0.0.0/8", may: write)"#);
    assert!(apply().contains("127.0.0.0/8"));
    let mut operator = connect(&files, Some("operate"), PATIENCE).unwrap();
    assert_eq!([increment_once(&mut before, b"n"), increment_once(&mut operator, b"n")], [1, 2]);
    name(&files, &["operate"], "");
    assert_eq!(interrupt_ctl(&files.config, &["clients", "apply"]), Some(0));
    assert_eq!(apply().lines().count(), 2);
    // Enough for a snapshot.
    for _ in 0..20 {
        operator
            .call(Kind::Write, &bytes(Request::Put { key: b"k", value: &vec![7; 100_000] }))
            .unwrap();
    }
    assert!(!is_let_in(&files, None));
    drop(nodes);
    name(&files, &RIGHTS, "");
    let _nodes = start(&files, &[1, 2, 3]);
    assert_eq!(increment_once(&mut operator, b"n"), 3);
    assert!(!is_let_in(&files, Some("write")));
    let why = wait_for("refusal by all", || {
        Some(under(&files, "write", "members list")).filter(|said| said.0 == Some(1))
    })
    .2;
    assert!(why.contains("this node does not know"), "{why}");
    wait_for("word of the difference", || {
        let (_, health, _) = said(&ctl(&files.config, &["health"]));
        health.contains("access list differs from").then_some(())
    });

    std::fs::write(&files.config, files.cluster.to_ron()).unwrap();
    assert!(said(&ctl(&files.config, &["clients", "apply"])).2.contains("Pass --open"));
    assert_eq!(said(&ctl(&files.config, &["clients", "apply", "--open"])).0, Some(0));
    assert_eq!(increment_once(&mut files.client(), b"n"), 4);
}

#[test]
fn a_restore_drops_the_access_list_only_on_request_and_names_other_changes() {
    let files = files(r#"idle: sleep, limits: (request_max: "900KiB")"#);
    name(&files, &RIGHTS, "");
    let nodes = start(&files, &[1, 2, 3]);
    assert_eq!(increment_once(&mut connect(&files, Some("write"), PATIENCE).unwrap(), b"n"), 1);
    let backup = files.directory.join("backup");
    assert!(ctl(&files.config, &["snapshot", "save", backup.to_str().unwrap()]).status.success());
    drop(nodes);

    let open = Files::new(1, &format!("idle: sleep, {TIMING}"));
    let restore = |more: &[&str]| {
        let mut node = Command::new(NODE);
        node.args(["--", "--id", "1", "--config"]).arg(&open.config).arg("--restore").arg(&backup);
        Process(
            node.args(more)
                .stderr(std::fs::File::create(log_of(&open, 1)).unwrap())
                .spawn()
                .unwrap(),
        )
    };
    assert_eq!(restore(&[]).end(), Some(1));
    assert!(log(&open, 1).contains("add --restore-open"));
    let _node = restore(&["--restore-open"]);
    assert_eq!(increment_once(&mut open.client(), b"n"), 2);
    assert!(
        log(&open, 1).contains("changes limits.request_max from 900KiB to 256KiB"),
        "{}",
        log(&open, 1)
    );
}
