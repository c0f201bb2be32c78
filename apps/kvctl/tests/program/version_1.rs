//! The commands of version 1 that need no event stream.

use std::time::Duration;

use hovercraft_client::Options;
use kv::{Op, Txn};
use kvctl::client::Connection;
use serde_json::{Value, json};

use super::{Mode, Relaxed, Store, fed, fs, said};

fn upgraded(mode: Mode) -> Store {
    Store::of(mode, Box::new(kv::Store::default().at_version_1()))
}

fn json_of(store: &Store, arguments: &str) -> Value {
    serde_json::from_str(&store.says(arguments).output).unwrap()
}

#[test]
fn prefixes_and_leases_work_in_every_mode() {
    for mode in [Mode::Unreplicated, Mode::Raft, Mode::Hovercraft] {
        let store = upgraded(mode);
        let id = json_of(&store, "lease grant 1h -w json")["id"].to_string();
        assert!(fed(&store, "put a/3", b"3").status.success());
        let gone = "kvctl: the lease has expired, was revoked, or never existed";
        for (arguments, wanted) in [
            ("put a/1 1 --lease ID", said(0, "", "")),
            ("put --lease=ID a/2 2", said(0, "", "")),
            ("put b -1", said(0, "", "")),
            ("get a/ --prefix", said(0, "a/1\n1\na/2\n2\na/3\n3", "")),
            ("get a/ --prefix --keys-only --limit 2 --consistency=s", said(0, "a/1\na/2", "")),
            ("get b --consistency s", said(0, "-1", "")),
            (
                "lease keep-alive ID --once",
                said(0, &format!("lease {id} renewed with TTL(3600s)"), ""),
            ),
            ("lease list", said(0, &format!("found 1 leases\n{id}"), "")),
            ("del a/2", said(0, "1", "")),
            ("del a/2", said(0, "0", "")),
        ] {
            assert_eq!(store.says(&arguments.replace("ID", &id)), wanted, "{mode:?}: {arguments}");
        }
        let status = store.says(&format!("lease timetolive {id} --keys")).output;
        assert!(status.ends_with("s), attached keys([a/1])"), "{status}");
        assert_eq!(json_of(&store, "get a/1 --json")["lease"].to_string(), id);
        assert_eq!(store.says(&format!("lease revoke {id}")).status, 0);
        assert_eq!(store.says(&format!("put a/1 1 --lease {id}")), said(1, "", gone));
        assert_eq!(store.says("del a/ --prefix"), said(0, "1", ""));
    }
}

#[test]
fn a_transaction_validates_the_revision_that_was_read() {
    let store = upgraded(Mode::Raft);
    store.says("put k old");
    let revision = &json_of(&store, "get k -w json")["mod_revision"];
    let script =
        format!("\u{feff}mod(\"k\") = \"{revision}\"\r\n\r\nput k \"a b\"\r\ndel x\r\n\r\nget k");
    for (status, output) in [(0, "SUCCESS\n\nOK\n\n0\n"), (1, "FAILURE\n\nk\na b\n")] {
        let ran = fed(&store, "txn", script.as_bytes());
        assert_eq!((ran.status.code(), str::from_utf8(&ran.stdout)), (Some(status), Ok(output)));
    }
}

#[test]
fn a_prefix_of_many_pages_is_one_list_and_an_expired_session_is_replaced() {
    let store = upgraded(Mode::Raft);
    // No stall may cause a retry, because a write that is refused after a retry has an unknown outcome.
    let patient = Options { retry_after: Duration::from_secs(3), ..Options::default() };
    let mut connection = Connection::connect(&store.server.cluster(&[]), &patient).unwrap();
    let keys: Vec<_> = (0..2_100).map(|number| format!("k{number:04}")).collect();
    for keys in keys.chunks(100) {
        let puts: Vec<_> =
            keys.iter().map(|key| Op::Put { key: key.as_bytes(), value: b"", lease: 0 }).collect();
        connection.txn(Txn::new(&[], &puts, &[])).unwrap();
    }
    assert!(store.says("get k --prefix --keys-only").output.lines().eq(&keys));
    let limited = json_of(&store, "get k --prefix --limit 1001 --json");
    assert_eq!(
        (limited["pairs"].as_array().unwrap().len(), &limited["more"]),
        (1_001, &json!(true))
    );
    let lease = connection.lease(kv::Command::LeaseGrant { ttl_ms: 86_400_000 }).unwrap().id;
    let session = connection.client().session();
    store.server.faults().forget_sessions.store(true, Relaxed);
    connection.lease(kv::Command::LeaseKeepAlive { lease }).unwrap();
    assert_ne!(connection.client().session(), session);
}

#[test]
fn the_keys_of_a_lease_may_exceed_one_reply() {
    let store = upgraded(Mode::Raft);
    let builder = hovercraft_testkit::processes::patient(&store.server.cluster(&[]));
    let mut connection = Connection::open(&builder).unwrap();
    let lease = connection.lease(kv::Command::LeaseGrant { ttl_ms: 86_400_000 }).unwrap().id;
    let keys: Vec<_> = (0..1_600).map(|number| format!("{number:01000}")).collect();
    for keys in keys.chunks(100) {
        let puts: Vec<_> =
            keys.iter().map(|key| Op::Put { key: key.as_bytes(), value: b"", lease }).collect();
        connection.txn(Txn::new(&[], &puts, &[])).unwrap();
    }
    store.says("put other v");
    let status = json_of(&store, &format!("lease timetolive {lease} --keys --json"));
    assert!(status["keys"].as_array().unwrap().iter().map(|entry| &entry["key"]).eq(&keys));
}

#[test]
fn errors_name_their_remedy() {
    let store = Store::new(Mode::Raft);
    for (arguments, status, remedy) in [
        ("del k", 1, "hovercraft-ctl upgrade"),
        ("get k --prefix", 1, "hovercraft-ctl upgrade"),
        ("watch k", 1, "hovercraft-ctl upgrade"),
        ("lock k -- true", 1, "hovercraft-ctl upgrade"),
        ("--endpoints=127.0.0.1:2379 get k", 2, "--config FILE"),
        ("lease grant 0", 2, "from 1ms"),
        ("put k", 2, "Use ''"),
        ("txn", 2, "kvctl txn --help"),
    ] {
        let said = store.says(arguments);
        assert!(said.status == status && said.error.contains(remedy), "{arguments}: {said:?}");
    }
    assert_eq!(json_of(&store, "lease -w json")["ok"], false);
    fs::write(&store.config, store.server.config(&[]).replace("mode:", "service: redis, mode:"))
        .unwrap();
    assert!(store.says("put k v").error.contains("group test runs the service redis"));
}

#[test]
fn a_truncated_transaction_is_no_success() {
    let store = upgraded(Mode::Raft);
    for key in 0..9 {
        assert!(fed(&store, &format!("put q/{key}"), &[b'v'; 200_000]).status.success());
    }
    for (script, status, error) in [
        ("\nget q/ --prefix --limit 2", 0, r#""ok":true"#),
        ("\nget q/ --prefix --limit 9", 1, "Use `kvctl get --prefix`"),
        ("\nget q/ --prefix\ndel q/ --prefix", 1, "reply_too_long"),
        ("\ndel q/ --prefix", 0, r#""deleted":9"#),
    ] {
        let output = fed(&store, "txn -w json", script.as_bytes());
        assert_eq!(output.status.code(), Some(status), "{script}");
        assert!(String::from_utf8(output.stdout).unwrap().contains(error), "{script}");
    }
}
