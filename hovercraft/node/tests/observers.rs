//! Observers as processes, as observers.md describes them.

use core::time::Duration;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use hovercraft_client::{Kind, Listen, Listener, Notification, Options, Reader, Sources, Start};
use hovercraft_config::ClusterKey;
use hovercraft_node::ctl::{AdminError, get, post};
use serde_json::Value;

use crate::support::processes::{NODE, Process, ctl, said, start};
use crate::support::{Files, PATIENCE, STEADY_TIMING, TIMING, increment, increment_once, wait_for};

mod damage;

/// An observer's process.
struct Observer {
    process: Process,
    address: SocketAddr,
    config: PathBuf,
}

/// The address of the observer with this number, in the network of the members.
fn address(files: &Files, number: u16) -> SocketAddr {
    SocketAddr::new(files.admin(1).ip(), 9_300 + number)
}

impl Observer {
    fn start(files: &Files, number: u16, more: &[&str]) -> Self {
        Self::spawn(files, &files.config, number, |words| {
            let mut command = Command::new(NODE);
            command.args(words).args(more);
            command
        })
    }

    /// Runs the service that this ignored test provides.
    fn of_test(files: &Files, test: &str, more: &[&str]) -> Self {
        Self::spawn(files, &files.config, 1, |words| {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.args(["--exact", test, "--ignored", "--nocapture"]).stdout(Stdio::null());
            command.env("HOVERCRAFT_TEST_NODE", [words, more].concat().join("\n"));
            command
        })
    }

    fn spawn(files: &Files, config: &Path, number: u16, with: impl Fn(&[&str]) -> Command) -> Self {
        let (address, log) = (address(files, number), format!("observer-{number}.log"));
        let log = File::options().create(true).append(true).open(files.directory.join(log));
        let words = ["--", "--config", config.to_str().unwrap(), "--observe", &address.to_string()];
        let child = with(&words).stdin(Stdio::null()).stderr(log.unwrap()).spawn().unwrap();
        Self { process: Process(child), address, config: config.to_owned() }
    }

    /// Waits for a status that has this property.
    fn status(&self, what: &str, is_it: impl Fn(&Value) -> bool) -> Value {
        wait_for(what, || {
            let status = get(self.address, "/status", Duration::from_secs(2)).ok()?;
            Some(serde_json::from_slice(&status).unwrap()).filter(&is_it)
        })
    }

    fn reaches(&self, index: u64) -> Value {
        self.status(&format!("index {index}"), |status| status["applied"].as_u64() >= Some(index))
    }

    /// Waits until this field of the status contains the text.
    fn says(&self, field: &str, text: &str) -> Value {
        self.status(text, |status| status[field].as_str().is_some_and(|it| it.contains(text)))
    }

    fn is_ready(&self) -> bool {
        get(self.address, "/readyz", PATIENCE).is_ok()
    }

    /// Saves a backup. Returns the report and the warning.
    fn save(&self, file: &Path) -> (Value, String) {
        let (file, address) = (file.to_str().unwrap(), self.address.to_string());
        let args = ["snapshot", "save", file, "--observer", &address, "--json"];
        let (code, out, err) = said(&ctl(&self.config, &args));
        assert_eq!(code, Some(0), "{out}{err}");
        (serde_json::from_str(&out).unwrap(), err)
    }

    /// Asserts that a backup for the members of `files` is refused for this reason, and that the advised option works.
    fn is_saved_only_with(&self, option: &str, files: &Files, reason: &str) {
        let (file, address) = (files.directory.join("stale"), self.address.to_string());
        let args = ["snapshot", "save", file.to_str().unwrap(), "--observer", &address];
        for (more, expected) in [(&[][..], 1), (&[option], 0)] {
            let (code, _, err) = said(&ctl(&files.config, &[&args, more].concat()));
            assert!(code == Some(expected) && err.contains(reason), "{code:?}: {err}");
            assert_eq!((file.exists(), err.contains(option)), (expected == 0, expected == 1));
        }
    }

    /// Asserts that its backup equals that of an idle member, which includes the sessions and their replies.
    fn equals_member(&self, files: &Files, id: u8) {
        let file = files.directory.join("compared");
        let args =
            ["snapshot", "save", file.to_str().unwrap(), "--node", &id.to_string(), "--json"];
        let (member, own) = wait_for("backups at one index", || {
            let member: Value = serde_json::from_str(&said(&ctl(&files.config, &args)).1).ok()?;
            self.reaches(member["index"].as_u64()?);
            let (own, _) = self.save(&file);
            // A member's backup also names its current term.
            let is_settled = files.status(id)?.term == own["term"];
            (own["index"] == member["index"] && is_settled).then_some((member, own))
        });
        assert_eq!(own["hash"], member["hash"], "{own} {member}");
    }
}

fn put(client: &mut hovercraft_client::Client, value: &[u8]) -> u64 {
    let mut request = Vec::new();
    kv::Request::Put { key: b"key", value }.encode(&mut request).unwrap();
    client.call(Kind::Write, &request).unwrap().index
}

/// The files with this extension, by name.
fn files_in(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let mut found: Vec<_> =
        all.filter(|path| path.extension().is_some_and(|it| it == extension)).collect();
    found.sort();
    found
}

fn flip_bit(file: &Path, offset: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[offset] ^= 1;
    fs::write(file, bytes).unwrap();
}

fn verify(files: &Files, directory: &Path) -> (Option<i32>, Value) {
    let (code, out, err) =
        said(&ctl(&files.config, &["storage", "verify", directory.to_str().unwrap(), "--json"]));
    (code, serde_json::from_str(&out).unwrap_or_else(|_| panic!("{err}")))
}

fn metric(observer: &Observer, name: &str) -> u64 {
    let text = String::from_utf8(get(observer.address, "/metrics", PATIENCE).unwrap()).unwrap();
    let name = format!("hovercraft_observer_{name} ");
    text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

#[test]
fn an_observer_follows_a_follower_and_fails_over_without_a_snapshot() {
    // The log is shorter than the history, so the observer must reuse its ring.
    let resources = "resources: (log_entries: 4096, in_system_max: 1024)";
    let fields = format!("idle: sleep, {resources}, {STEADY_TIMING}");
    let files = Files::new(3, &fields);
    let mut nodes = start(&files, &[1, 2, 3]);
    let (leader, mut client) = (files.leader(&[1, 2, 3]), files.client());
    increment(&mut client, b"counter", 100);
    let first = Observer::start(&files, 1, &[]);
    let second = Observer::start(&files, 2, &["--from", &first.address.to_string()]);
    let has_backlog = |&id: &u8| {
        let log = crate::support::processes::log(&files, id);
        id == leader || log.contains("keeps its latest entries for observers")
    };
    wait_for("a source and a standby", || [1, 2, 3].iter().all(has_backlog).then_some(()));
    wait_for("readiness", || (first.is_ready() && second.is_ready()).then_some(()));
    increment(&mut client, b"counter", 5_000);
    let index = put(&mut client, &[7; 100_000]);
    second.reaches(index);
    let on_follower = |status: &Value| {
        status["source"].as_str().is_some_and(|it| it != files.admin(leader).to_string())
    };
    let before = first.status("a follower as the source", on_follower);
    let source = (1..=3).find(|&id| before["source"] == files.admin(id).to_string()).unwrap();
    nodes[usize::from(source) - 1].signal("-KILL");
    nodes[usize::from(source) - 1].end();
    increment(&mut client, b"counter", 100);
    let index = put(&mut client, b"after the fail-over");
    let after = first.reaches(index);
    assert_ne!(after["source"], before["source"]);
    assert_eq!(after["snapshots_received"], 1);
    assert_eq!(second.reaches(index)["snapshots_received"], 1);
    second.equals_member(&files, leader);
    assert!(metric(&second, "applied_index") >= index);

    // One member of three has no leader, so both observers are stale.
    nodes[usize::from(leader) - 1].signal("-KILL");
    second.says("problem", "no leader");
    assert!(!first.is_ready() && !second.is_ready());
    assert_eq!(metric(&second, "connected"), 0);
}

#[test]
fn an_observer_resumes_from_its_disk_and_is_promoted_after_a_disaster() {
    let disk = r#"durability: disk, data_dir: "data/{id}", snapshot_after: "1MiB""#;
    let files = Files::new(1, &format!("idle: sleep, {disk}, {TIMING}"));
    let node = start(&files, &[1]);
    let mut client = files.client();
    increment(&mut client, b"counter", 50);
    let observer = Observer::start(&files, 1, &[]);
    observer.reaches(put(&mut client, b"first"));
    let stored = files.directory.join("data/observer");
    let size = || Some(files_in(&stored, "snapshot").last()?.metadata().ok()?.len());
    (0..12).for_each(|_| _ = put(&mut client, &[7; 100_000]));
    wait_for("a checkpoint", || (size() > Some(100_000)).then_some(()));
    wait_for("the release of the first log file", || {
        (!stored.join("000000000000.log").exists()).then_some(())
    });
    increment(&mut client, b"counter", 50);
    let index = put(&mut client, b"before the kill");
    observer.reaches(index);
    drop(observer);

    // A torn write, and entries that the observer misses.
    let end = &verify(&files, &stored).1["end"];
    flip_bit(
        &stored.join(end["file"].as_str().unwrap()),
        usize::try_from(end["offset"].as_u64().unwrap()).unwrap(),
    );
    increment(&mut client, b"counter", 50);
    let observer = Observer::start(&files, 1, &[]);
    assert!(observer.reaches(1)["applied"].as_u64() >= Some(index), "the state never goes back");
    let index = put(&mut client, b"before the disaster");
    let status = observer.reaches(index);
    assert_eq!(status["snapshots_received"], 0);
    observer.equals_member(&files, 1);
    let mut rival = Observer::start(&files, 2, &[]);
    assert_eq!(rival.process.end(), Some(1), "the directory is locked");

    // The steps of "Promote an observer".
    drop((node, observer));
    let mut observer = Observer::start(&files, 1, &[]);
    observer.says("problem", "no source is available");
    let backup = files.directory.join("promoted.snap");
    let (report, warning) = observer.save(&backup);
    let last = report["index"].as_u64().unwrap();
    assert!(last >= index && warning.contains(&format!("up to index {last}")), "{warning}");
    let site = Files::new(1, &format!("idle: sleep, {TIMING}"));
    let mut command = Command::new(NODE);
    command.args(["--", "--id", "1", "--config"]).arg(&site.config).arg("--restore").arg(&backup);
    let _promoted = Process(command.stderr(Stdio::null()).spawn().unwrap());
    assert_eq!(increment_once(&mut site.client(), b"counter"), 151);
    assert_ne!(site.status(1).unwrap().cluster_id, status["cluster_id"]);
    observer.process.signal("-TERM");
    assert_eq!(observer.process.end(), Some(0));
    let observer = Observer::start(&files, 1, &["--from", &site.admin(1).to_string()]);
    assert_eq!(observer.says("problem", "has the state of the cluster")["applied"], last);
    observer.is_saved_only_with("--allow-stale", &site, "its state is of the cluster");
}

#[test]
fn an_observer_behind_the_backlog_gets_a_snapshot() {
    let disk = r#"durability: disk, data_dir: "data/{id}""#;
    let files = Files::new(1, &format!("idle: sleep, {disk}, {TIMING}"));
    let node = start(&files, &[1]);
    let observer = Observer::start(&files, 1, &[]);
    observer.reaches(put(&mut files.client(), b"first"));
    // A member that restarts has no backlog.
    observer.process.signal("-STOP");
    drop(node);
    let _node = start(&files, &[1]);
    let mut client = files.client();
    let index = put(&mut client, b"missed");
    observer.process.signal("-CONT");
    assert_eq!(observer.reaches(index)["snapshots_received"], 2);
    let index = put(&mut client, b"after the snapshot");
    observer.reaches(index);
    drop(observer);
    let observer = Observer::start(&files, 1, &[]);
    assert!(observer.reaches(1)["applied"].as_u64() >= Some(index));
    observer.equals_member(&files, 1);
}

#[test]
fn the_log_needs_the_cluster_key() {
    let files = Files::new(1, &format!("idle: sleep, {TIMING}"));
    let _node = start(&files, &[1]);
    let index = put(&mut files.client(), b"secret");
    let refused = post(files.admin(1), "/log?from=0", &[], PATIENCE);
    assert!(matches!(refused, Err(AdminError::Refused { status: 401, .. })), "{refused:?}");
    let other = files.directory.join("other");
    fs::create_dir(&other).unwrap();
    fs::copy(&files.config, other.join("cluster.ron")).unwrap();
    ClusterKey::new([8; 32]).save_new(&other.join("cluster.key")).unwrap();
    let observer = Observer::spawn(&files, &other.join("cluster.ron"), 1, |words| {
        let mut command = Command::new(NODE);
        command.args(words);
        command
    });
    assert_eq!(observer.says("problem", "another cluster key")["applied"], 0);
    fs::copy(files.directory.join("cluster.key"), other.join("cluster.key")).unwrap();
    observer.process.signal("-HUP");
    observer.reaches(index);
    for path in ["/log?from=0", "/snapshot"] {
        let refused = post(observer.address, path, &[], PATIENCE);
        assert!(matches!(refused, Err(AdminError::Refused { status: 401, .. })), "{refused:?}");
    }
}

#[test]
fn an_observer_stops_at_a_version_that_it_lacks_and_continues_after_its_upgrade() {
    let files =
        Files::new(1, &format!(r#"service: journal, settings: "10", idle: sleep, {TIMING}"#));
    let disk = r#"durability: disk, data_dir: "data/{id}", idle"#;
    fs::write(&files.config, fs::read_to_string(&files.config).unwrap().replace("idle", disk))
        .unwrap();
    let member = |release| {
        let test = format!("machines::journal::release_{release}");
        Process::start_test(&test, &files, &files.config, 1, &[])
    };
    let node = member(1);
    let observer = Observer::of_test(&files, "machines::journal::release_1", &[]);
    wait_for("readiness", || observer.is_ready().then_some(()));
    let mut client = files.client();
    client.call(Kind::Write, b"timer 1").unwrap();
    wait_for("the timer", || {
        let lines = client.call(Kind::Read, b"").unwrap().body.to_vec();
        String::from_utf8(lines).unwrap().contains("fired").then_some(())
    });
    observer.equals_member(&files, 1);
    drop(node);
    let _node = member(2);
    observer.reaches(client.call(Kind::Write, b"old").unwrap().index);
    wait_for("the upgrade", || ctl(&files.config, &["upgrade"]).status.success().then_some(()));
    let index = client.call(Kind::Write, b"new").unwrap().index;
    let stopped = observer.says("stopped", "lacks the version");
    assert!(stopped["applied"].as_u64() < Some(index) && !observer.is_ready());
    observer.is_saved_only_with("--after-panic", &files, "lacks the version");
    drop(observer);
    let observer = Observer::of_test(&files, "machines::journal::release_2", &[]);
    assert_eq!(observer.reaches(index)["snapshots_received"], 0);
    observer.equals_member(&files, 1);
}

#[test]
fn an_observer_serves_events_and_reads_across_a_snapshot() {
    const FEED: &str = "machines::feed::node";
    let disk = r#"durability: disk, data_dir: "data/{id}""#;
    let files = Files::new(1, &format!("service: journal, idle: sleep, {disk}, {TIMING}"));
    let member = || Process::start_test(FEED, &files, &files.config, 1, &[]);
    let (node, observer) = (member(), Observer::of_test(&files, FEED, &[]));
    let mut client = files.client();
    let mut write = |request: &str| client.call(Kind::Write, request.as_bytes()).unwrap().index;
    write("open 1 100000");
    let options =
        Options { connect_timeout: PATIENCE, request_timeout: PATIENCE, ..Options::default() };
    let (cluster, sources) = (&files.cluster, &Sources::only(vec![observer.address]));
    let listen = Listen::stream(1).start(Start::Oldest);
    let mut listener = Listener::connect(cluster, &options, listen, sources).unwrap();
    let mut reader = Reader::new(cluster, &options, sources).unwrap();
    let mut expect = |number: u64, index: u64| {
        let answer = reader.read_at_least(index, b"").unwrap();
        assert!(*answer.body == *number.to_string().as_bytes() && answer.index >= index);
        let event = wait_for("an event", || match listener.next(PATIENCE).unwrap()? {
            Notification::Event(event) => Some(event),
            Notification::Progress { .. } => None,
            other => panic!("{other:?}"),
        });
        assert_eq!((event.cursor.number(), event.index), (number, index));
    };
    (1..=5).for_each(|number| expect(number, write("emit 1 1 k 0")));
    // A member that restarts has no backlog, so event 6 arrives in a snapshot.
    observer.process.signal("-STOP");
    drop(node);
    let _node = member();
    let index = write("emit 1 1 k 0");
    observer.process.signal("-CONT");
    expect(6, index);
    expect(7, write("emit 1 1 k 0"));
    assert_eq!(observer.reaches(index)["snapshots_received"], 2);
}
