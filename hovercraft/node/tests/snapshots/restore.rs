//! `hovercraft-ctl snapshot restore`, as recovery.md describes it (design HC31).

use core::assert_matches;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use hovercraft_client::{Listen, ListenError, Notification, Sources, Start};
use hovercraft_config::Encryption;
use hovercraft_testkit::processes::OBSERVER;

use crate::machines::streams::event;
use crate::support::*;

/// Like a cluster from `init`.
fn secure(count: u8) -> Builder {
    nodes(count).steady().on_disk().config(EARLY_SNAPSHOTS).encryption(Encryption::Required)
}

fn without_trials() -> Program {
    Program::from(NODE).env("HOVERCRAFT_SKIP_TRIAL_RESTORES", "1")
}

fn save(cluster: &TestCluster, file: &str) {
    cluster.ctl_until(&format!("snapshot save {file} --skip-compare"), Output::is_success);
}

fn restore(cluster: &TestCluster, words: &str) -> Value {
    cluster.ctl(&format!("snapshot restore {words} --yes --json")).succeeds().json()
}

fn value_of(cluster: &TestCluster, key: &[u8]) -> Option<Vec<u8>> {
    let answer = cluster.client().call(Kind::Read, &encoded(Request::Get { key })).unwrap();
    match Response::parse(&answer.body) {
        Ok(Response::Value(value)) => Some(value.to_vec()),
        _ => None,
    }
}

fn saved_files(cluster: &TestCluster) -> usize {
    let names = fs::read_dir(cluster.path("")).unwrap().map(|it| it.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with("before-restore")).count()
}

#[test]
fn a_restore_under_load_reaches_all_nodes_once_and_can_be_undone() {
    let cluster = &secure(3).observers(1).start();
    let mut client = cluster.client();
    (0..12).for_each(|key| _ = put(&mut client, &[key], &[key; 100_000]));
    put(&mut client, b"key", b"old");
    save(cluster, "backup");
    put(&mut client, b"key", b"new");
    cluster.ctl("clients revoke read").succeeds();
    let down = cluster.followers()[0];
    cluster.kill(down);

    // Each write has a key of its own. One whose outcome is unknown is not checked.
    let (mut writes, mut count) = (Vec::new(), 0);
    let write = || {
        count += 1;
        let key = format!("k{count}");
        let request = encoded(Request::Put { key: key.as_bytes(), value: b"v" });
        writes.extend(client.call(Kind::Write, &request).ok().map(|answer| (answer.index, key)));
        thread::sleep(Duration::from_millis(2));
    };
    let code = meanwhile(write, || interrupt_ctl(cluster, "snapshot restore backup --yes"));
    assert_eq!(code, Some(0));
    put(&mut cluster.client(), b"later", b"kept");
    let (files, repeated) = (saved_files(cluster), restore(cluster, "backup"));
    assert!(repeated["already_restored"] == true && repeated["pending"] == json!([down]));
    assert_eq!(saved_files(cluster), files);
    let index = repeated["index"].as_u64().unwrap();
    let before = &writes.iter().rfind(|it| it.0 < index).unwrap().1;
    assert_eq!(value_of(cluster, before.as_bytes()), None);

    cluster.kill_all();
    cluster.start_all();
    cluster.start(OBSERVER);
    let mut client = cluster.client();
    assert_value(&mut client, b"key", b"old");
    assert_value(&mut client, b"later", b"kept");
    writes
        .iter()
        .filter(|it| it.0 > index)
        .for_each(|it| assert_value(&mut client, it.1.as_bytes(), b"v"));
    cluster.assert_equal_states_of(&ALL);
    cluster.ctl("clients list").prints("revoked: read");

    let undone = restore(cluster, repeated["saved_as"].as_str().unwrap());
    assert!(undone["already_restored"] == false && value_of(cluster, b"later").is_none());
    let mut client = cluster.client();
    assert_value(&mut client, b"key", b"new");
    writes
        .iter()
        .filter(|it| it.0 < index)
        .for_each(|it| assert_value(&mut client, it.1.as_bytes(), b"v"));
    let compared = format!("snapshot save copy --json --observer {}", cluster.admin(OBSERVER));
    cluster.ctl_until(&compared, |it| it.is_success() && it.json()["states_equal"] == true);
}

#[test]
fn a_refusal_changes_nothing() {
    let (cluster, other) = (&secure(1).start(), &secure(1).service("synthetic").start());
    save(other, "backup");
    let mut client = cluster.client();
    put(&mut client, b"key", b"old");
    save(cluster, "backup");
    put(&mut client, b"key", b"new");
    let refused = |words: &str| cluster.ctl(&format!("snapshot restore {words}"));
    refused("backup").exits(1).warns("needs a confirmation").warns("--yes");
    refused("missing --yes").exits(2);
    refused("backup --yes --save-dir missing").warns("--save-dir");

    let mut bytes = fs::read(cluster.path("backup")).unwrap();
    fs::write(cluster.path("short"), &bytes[..bytes.len() - 20]).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(cluster.path("damaged"), bytes).unwrap();
    refused("damaged --yes").exits(1).warns("corrupt");
    refused("short --yes").exits(1);

    let foreign = format!("snapshot restore {} --yes --save-dir .", other.path("backup").display());
    let tried = wait_for("a log that is ahead of the backup", || {
        put(&mut client, b"time", b"");
        Some(cluster.ctl(&foreign)).filter(|it| !it.stderr.contains("is ahead"))
    });
    tried.exits(1).warns("ANOTHER CLUSTER").warns("the service kv cannot restore this backup");
    cluster.ctl(&format!("{foreign} --skip-trial")).exits(1).warns("cannot restore this backup");
    increment(&mut client, b"counter", 200);
    save(cluster, "ahead");
    let ahead = format!("snapshot restore {} --yes", cluster.path("ahead").display());
    other.ctl(&ahead).exits(1).warns("is ahead").warns("--restore");
    let mut writer = cluster.command(CTL, "snapshot restore backup --yes");
    run(writer.env("HOVERCRAFT_KEY", "write.key")).exits(1).warns("may operate");

    // The session has lasted, and the nodes keep no upload.
    let session = client.session();
    assert_value(&mut client, b"key", b"new");
    let status: Value = serde_json::from_str(&cluster.get(1, "/restore")).unwrap();
    assert!(status["upload"].is_null() && status["last"].is_null() && client.session() == session);
    assert_eq!(saved_files(cluster), 0);
    cluster.ctl_until("health", Output::is_success);
}

#[test]
fn an_upload_without_a_key_is_refused_before_its_body() {
    let cluster = &nodes(1).start();
    cluster.leader();
    let head = "POST /restore/upload HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n";
    let (mut stream, mut start) = (TcpStream::connect(cluster.admin(1)).unwrap(), [0; 12]);
    stream.write_all(head.as_bytes()).unwrap();
    stream.read_exact(&mut start).unwrap();
    assert_eq!(str::from_utf8(&start), Ok("HTTP/1.1 401"));
}

#[test]
fn an_upload_that_exceeds_the_memory_does_not_begin() {
    let cluster = &nodes(1).without_key().start();
    put(&mut cluster.client(), b"key", b"old");
    let begin = hovercraft::restore::Operation::Begin { id: 1, hash: 1, len: 1 << 50 };
    let sent =
        hovercraft_engine::admin_client::restore::send(cluster.admin(1), PATIENCE, None, &begin);
    assert!(sent.unwrap_err().to_string().contains("available memory"));
}

#[test]
fn the_advised_options_work() {
    let cluster = &secure(1).program_of(1, without_trials()).start();
    put(&mut cluster.client(), b"key", b"old");
    save(cluster, "backup");
    cluster.ctl("snapshot restore backup --yes").exits(1).warns("--skip-trial");
    let first = restore(cluster, "backup --skip-trial --skip-save");
    assert!(first["saved_as"].is_null() && saved_files(cluster) == 0);
    put(&mut cluster.client(), b"key", b"new");
    let again = format!("--again {}", first["index"]);
    cluster.ctl("snapshot restore backup").succeeds().prints("already restored").prints(&again);
    assert_eq!(value_of(cluster, b"key").unwrap(), b"new");
    fs::create_dir(cluster.path("saved")).unwrap();
    for is_repeated in [false, true] {
        let second = restore(cluster, &format!("backup --skip-trial --save-dir saved {again}"));
        assert_eq!(second["already_restored"], is_repeated);
        assert!(cluster.path(second["saved_as"].as_str().unwrap()).exists());
    }
    assert_eq!(value_of(cluster, b"key").unwrap(), b"old");
}

#[test]
fn an_untried_file_that_stops_the_service_leaves_the_saved_state() {
    let cluster = &secure(1).program_of(1, without_trials()).start();
    let other = &secure(1).service("synthetic").start();
    save(other, "backup");
    let (mut client, file) = (cluster.client(), other.path("backup"));
    let line = format!("snapshot restore {} --yes --skip-trial --save-dir .", file.display());
    let failed = wait_for("a log that is ahead of the backup", || {
        put(&mut client, b"key", b"saved");
        Some(cluster.ctl(&line)).filter(|it| !it.stderr.contains("is ahead"))
    });
    let said = failed.exits(1).warns("A restore that fails").stderr;
    cluster.wait_for_log(1, "restores a backup that the service cannot load");
    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data/1")).unwrap();
    let saved = said.lines().find_map(|line| line.strip_prefix("saved it as ")).unwrap();
    cluster.start_all_with(&format!("--restore {saved} --restore-clients operate"));
    assert_value(&mut cluster.client(), b"key", b"saved");
}

#[test]
fn sessions_and_watches_of_the_discarded_history_end() {
    let cluster = &secure(1).start();
    let mut client = cluster.client();
    let watch = |start| {
        let listen = Listen::stream(kv::WATCH_STREAM).start(start);
        patient(&cluster.config()).listen(listen, &Sources::default())
    };
    let mut running = watch(Start::Next).unwrap();
    put(&mut client, b"key", b"old");
    let kept = event(&mut running);
    save(cluster, "backup");
    put(&mut client, b"key", b"new");
    let (discarded, session) = (event(&mut running), client.session());
    restore(cluster, "backup");

    let request = encoded(Request::Put { key: b"key", value: b"refused" });
    assert!(client.call(Kind::Write, &request).is_err());
    let revision = put(&mut client, b"key", b"newest");
    assert!(client.session() != session && revision > discarded.index);
    let first = |listener: &mut hovercraft_client::Listener| {
        let is_news = |it: &_| !matches!(it, Ok(None | Some(Notification::Progress { .. })));
        wait_for("a notification", || Some(listener.next(PATIENCE)).filter(is_news))
    };
    assert_eq!(first(&mut running), Err(ListenError::Closed));
    let resumed = watch(Start::After(discarded.cursor)).and_then(|mut it| first(&mut it));
    assert_eq!(resumed, Err(ListenError::Closed));
    let from_index = first(&mut watch(Start::AfterIndex(discarded.index)).unwrap());
    assert_matches!(from_index, Ok(Some(Notification::Gap { .. })));
    assert_eq!(event(&mut watch(Start::After(kept.cursor)).unwrap()).index, revision);
}

#[test]
fn recover_stops_before_or_after_a_restore() {
    let cluster = &nodes(1).on_disk().encryption(Encryption::Required).start();
    put(&mut cluster.client(), b"key", b"old");
    save(cluster, "backup");
    put(&mut cluster.client(), b"key", b"new");
    let index = restore(cluster, "backup")["index"].as_u64().unwrap();
    cluster.stop(1);
    let recover =
        |words: String| run(&mut cluster.command(NODE, &format!("recover {words} data/1")));
    recover(format!("--output skipped --skip {index}")).exits(1);
    recover(format!("--output before --until {}", index - 1)).succeeds();
    recover(format!("--output after --until {index}")).succeeds();
    cluster.start(1);
    cluster.leader();
    for (file, value) in [("before", b"new"), ("after", b"old")] {
        restore(cluster, file);
        assert_eq!(value_of(cluster, b"key").unwrap(), value);
    }
}

#[test]
fn backups_of_earlier_releases_are_restored() {
    concurrently(["0.2.0", "0.3.0"], |release| {
        let cluster = &secure(1).start();
        let samples = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/tests/upgrade/samples");
        fs::create_dir(cluster.path("sample")).unwrap();
        let archive = format!("{samples}/{release}/kv.tar.gz");
        run(Command::new("tar").args(["-xf", &archive, "-C"]).arg(cluster.path("sample")))
            .succeeds();
        let (mut client, version) = (cluster.client(), || cluster.metric(1, "service_version"));
        put(&mut client, b"mine", b"");
        let before = version();
        let restored = wait_for("a log that is ahead of the backup", || {
            increment(&mut client, b"counter", 200);
            let output = cluster.ctl("snapshot restore sample/stored/backup --yes");
            Some(output).filter(|it| !it.stderr.contains("is ahead"))
        });
        restored.succeeds();
        assert!(value_of(cluster, b"mine").is_none() && before.is_some() && version() == before);
        cluster.ctl_until("health", Output::is_success);
    });
}

#[test]
fn the_service_redis_is_restored() {
    testing::needs!("redis-server");
    let cluster = &secure(3).service("redis").start();
    save(cluster, "backup");
    let saved = restore(cluster, "backup");
    restore(cluster, saved["saved_as"].as_str().unwrap());
    let other = &secure(1).service("redis").start();
    save(other, "backup");
    let foreign = format!("snapshot restore {} --yes --skip-save", other.path("backup").display());
    let refused = wait_for("a log that is ahead of the backup", || {
        let _ = cluster.client().call(Kind::Write, b"");
        Some(cluster.ctl(&foreign)).filter(|it| !it.stderr.contains("is ahead"))
    });
    refused.exits(1).warns("date would jump");
    cluster.ctl_until("compare", Output::is_success);
    cluster.ctl_until("health", Output::is_success);
}
