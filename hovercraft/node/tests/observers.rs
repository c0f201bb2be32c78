//! Observers as processes, as observers.md describes them.

use std::path::{Path, PathBuf};

use hovercraft_client::{Listen, Sources, Start};
use hovercraft_node::ctl::{AdminError, post};
use hovercraft_testkit::processes::OBSERVER;

use crate::machines::streams::event;
use crate::support::*;

mod damage;
mod record;
mod retention;

/// An observer of a cluster.
#[derive(Clone, Copy)]
struct Observer<'a>(&'a TestCluster, u8);

impl<'a> Observer<'a> {
    /// Starts the first observer, in place of an earlier run.
    fn start(cluster: &'a TestCluster, arguments: &str) -> Self {
        cluster.kill(OBSERVER);
        cluster.start_with(OBSERVER, arguments);
        Self(cluster, OBSERVER)
    }

    /// Waits for a status that has this property.
    #[track_caller]
    fn status(self, what: &str, is_it: impl Fn(&Value) -> bool) -> Value {
        let status = || self.0.try_get(self.1, "/status").ok();
        wait_for(what, || Some(serde_json::from_str(&status()?).unwrap()).filter(&is_it))
    }

    #[track_caller]
    fn reaches(self, index: u64) -> Value {
        self.status(&format!("index {index}"), |status| status["applied"].as_u64() >= Some(index))
    }

    /// Waits until this field of the status contains the text.
    #[track_caller]
    fn says(self, field: &str, text: &str) -> Value {
        self.status(text, |status| status[field].as_str().is_some_and(|it| it.contains(text)))
    }

    fn is_ready(self) -> bool {
        self.0.try_get(self.1, "/readyz").is_ok()
    }

    fn save_command(self, file: &str) -> String {
        format!("snapshot save {file} --observer {}", self.0.admin(self.1))
    }

    fn save(self, file: &str) -> Output {
        self.0.ctl(&(self.save_command(file) + " --json")).succeeds()
    }

    /// Asserts that a backup for the members of `site` is refused for this reason, and that the advised option works.
    fn is_saved_only_with(self, option: &str, site: &TestCluster, reason: &str) {
        let (save, file) = (self.save_command("stale"), site.path("stale"));
        site.ctl(&save).exits(1).warns(reason).warns(option);
        assert!(!file.exists());
        let saved = site.ctl(&format!("{save} {option}")).succeeds().warns(reason);
        assert!(file.exists() && !saved.stderr.contains(option), "{saved}");
    }

    /// Asserts that its backup equals that of an idle member, which includes the sessions and their replies.
    fn equals_member(self, id: u8) {
        let (member, own) = wait_for("backups at one index", || {
            let member = self.0.ctl(&format!("snapshot save compared --node {id} --json"));
            let member: Value = serde_json::from_str(&member.stdout).ok()?;
            self.reaches(member["index"].as_u64()?);
            let own = self.save("compared").json();
            // A member's backup also names its current term.
            let is_settled = self.0.status(id)?.term == own["term"];
            (own["index"] == member["index"] && is_settled).then_some((member, own))
        });
        assert_eq!(own["hash"], member["hash"], "{own} {member}");
    }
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

#[test]
fn an_observer_follows_a_follower_and_fails_over_without_a_snapshot() {
    // The log is shorter than the history, so the observer must reuse its ring.
    let cluster =
        nodes(3).config("resources: (log_entries: 4096, in_system_max: 1024)").steady().start();
    let (leader, mut client) = (cluster.leader(), cluster.client());
    increment(&mut client, b"counter", 100);
    let (first, second) = (Observer::start(&cluster, ""), Observer(&cluster, OBSERVER + 1));
    cluster.start_with(second.1, &format!("--from {}", cluster.admin(OBSERVER)));
    // One is the source, and the other the standby.
    for id in cluster.followers() {
        cluster.wait_for_log(id, "keeps its latest entries for observers");
    }
    wait_until("readiness", || first.is_ready() && second.is_ready());
    increment(&mut client, b"counter", 5_000);
    second.reaches(put(&mut client, b"key", &[7; 100_000]));
    let source_in = |status: &Value| {
        ALL.into_iter().find(|&id| status["source"] == cluster.admin(id).to_string())
    };
    let before =
        first.status("a follower as the source", |it| source_in(it).is_some_and(|id| id != leader));
    cluster.kill(source_in(&before).unwrap());
    increment(&mut client, b"counter", 100);
    let index = put(&mut client, b"key", b"after the fail-over");
    let after = first.reaches(index);
    assert_ne!(after["source"], before["source"]);
    assert_eq!(after["snapshots_received"], 1);
    assert_eq!(second.reaches(index)["snapshots_received"], 1);
    second.equals_member(leader);
    assert!(cluster.metric(second.1, "observer_applied_index") >= Some(index as f64));

    // One member of three has no leader, so both observers are stale.
    cluster.kill(leader);
    second.says("problem", "no leader");
    assert!(!first.is_ready() && !second.is_ready());
    assert_eq!(cluster.metric(second.1, "observer_connected"), Some(0.0));
}

#[test]
fn an_observer_resumes_from_its_disk_and_is_promoted_after_a_disaster() {
    let cluster = &nodes(1).on_disk().config(EARLY_SNAPSHOTS).start();
    let mut client = cluster.client();
    increment(&mut client, b"counter", 50);
    let observer = Observer::start(cluster, "");
    observer.reaches(put(&mut client, b"key", b"first"));
    let stored = cluster.path("data/observer");
    let size = || Some(files_in(&stored, "snapshot").last()?.metadata().ok()?.len());
    (0..12).for_each(|_| _ = put(&mut client, b"key", &[7; 100_000]));
    wait_until("a checkpoint", || size() > Some(100_000));
    wait_until("the release of the first log file", || !stored.join("000000000000.log").exists());
    increment(&mut client, b"counter", 50);
    let index = put(&mut client, b"key", b"before the kill");
    observer.reaches(index);
    cluster.kill(OBSERVER);

    // A torn write, and entries that the observer misses.
    let end = &cluster.ctl("storage verify data/observer --json").json()["end"];
    let offset = usize::try_from(end["offset"].as_u64().unwrap()).unwrap();
    flip_bit(&stored.join(end["file"].as_str().unwrap()), offset);
    increment(&mut client, b"counter", 50);
    cluster.start(OBSERVER);
    assert!(observer.reaches(1)["applied"].as_u64() >= Some(index), "the state never goes back");
    let index = put(&mut client, b"key", b"before the disaster");
    let status = observer.reaches(index);
    assert_eq!(status["snapshots_received"], 0);
    observer.equals_member(1);
    assert_eq!(
        cluster.spawn_node(OBSERVER + 1, "").exit_code(),
        Some(1),
        "the directory is locked"
    );

    // The steps of "Promote an observer".
    cluster.kill_all();
    cluster.start(OBSERVER);
    observer.says("problem", "no source is available");
    cluster.ctl(&observer.save_command("promoted.snap")).exits(1).warns("may lack acknowledged");
    let saved = observer.save("promoted.snap --allow-stale");
    let last = saved.json()["index"].as_u64().unwrap();
    saved.warns(&format!("up to index {last}"));
    assert!(last >= index);
    let site = nodes(1).create();
    fs::copy(cluster.path("promoted.snap"), site.path("promoted.snap")).unwrap();
    site.start_with(1, "--restore promoted.snap");
    assert_eq!(increment_once(&mut site.client(), b"counter"), 151);
    assert_ne!(site.report(1).unwrap().cluster_id, status["cluster_id"]);
    cluster.stop(OBSERVER);
    cluster.start_with(OBSERVER, &format!("--from {}", site.admin(1)));
    assert_eq!(observer.says("problem", "has the state of the cluster")["applied"], last);
    observer.is_saved_only_with("--allow-stale", &site, "its state is of the cluster");
}

#[test]
fn an_observer_behind_the_backlog_gets_a_snapshot() {
    let cluster = nodes(1).on_disk().start();
    let observer = Observer::start(&cluster, "");
    observer.reaches(put(&mut cluster.client(), b"key", b"first"));
    // A member that restarts has no backlog.
    cluster.pause(OBSERVER);
    cluster.restart(1);
    let mut client = cluster.client();
    let index = put(&mut client, b"key", b"missed");
    cluster.resume(OBSERVER);
    assert_eq!(observer.reaches(index)["snapshots_received"], 2);
    let index = put(&mut client, b"key", b"after the snapshot");
    observer.reaches(index);
    cluster.restart(OBSERVER);
    assert!(observer.reaches(1)["applied"].as_u64() >= Some(index));
    observer.equals_member(1);
}

#[test]
fn the_log_needs_the_cluster_key() {
    let cluster = nodes(1).start();
    let index = put(&mut cluster.client(), b"key", b"secret");
    let assert_refused = |id, path| {
        let refused = post(cluster.admin(id), path, &[], PATIENCE);
        assert!(matches!(refused, Err(AdminError::Refused { status: 401, .. })), "{refused:?}");
    };
    assert_refused(1, "/log?from=0");
    assert_refused(1, "/observers/merge?entries=5b5d");
    assert_refused(1, "/observers/remove?address=127.0.0.1:1");
    write_other_key(&cluster, &[]);
    let observer = Observer::start(&cluster, "--config other.ron");
    assert_eq!(observer.says("problem", "another cluster key")["applied"], 0);
    fs::copy(cluster.path("cluster.key"), cluster.path("other.key")).unwrap();
    cluster.signal(OBSERVER, Signal::HUP);
    observer.reaches(index);
    assert_refused(OBSERVER, "/log?from=0");
    assert_refused(OBSERVER, "/snapshot");
}

#[test]
fn status_keeps_the_old_key_while_an_observer_sends_with_it() {
    let cluster = &nodes(1).start();
    Observer::start(cluster, "").reaches(1);
    let [old, new] = [9, 5].map(|byte| hovercraft::wire::KeyCheck::of(&[byte; 32]));
    let status_with = |text: &str| cluster.ctl_until("status", |it| it.stdout.contains(text));
    for keys in [[9, 5], [5, 9]] {
        write_keys(cluster, &keys);
        cluster.ctl_until("reload", Output::is_success);
    }
    let name = format!("observer {}", cluster.admin(OBSERVER));
    status_with(&format!("hash key encrypted with {new}"));
    let status = status_with(&format!("{name}: sends under key {old}, accepts no other"));
    assert!(
        !status.prints(&format!("unlike {name}. Drop no key")).stdout.contains("may be dropped")
    );

    cluster.signal(OBSERVER, Signal::HUP);
    status_with(&format!("{name}: sends under key {new}, accepts {old}")).prints("may be dropped");
    write_keys(cluster, &[5]);
    cluster.ctl_until("reload", Output::is_success);
    Observer(cluster, OBSERVER).reaches(put(&mut cluster.client(), b"k", b"v"));
}

#[test]
fn the_backup_of_an_observer_that_missed_a_key_rotation_fails() {
    let encryption = hovercraft_config::Encryption::Preferred;
    let cluster = &nodes(1).encryption(encryption).start();
    let observer = Observer::start(cluster, "");
    observer.reaches(1);
    for keys in [&[9, 5][..], &[5, 9], &[5]] {
        write_keys(cluster, keys);
        cluster.ctl_until("reload", Output::is_success);
    }
    // The file on the observer's machine.
    write_keys(cluster, &[9]);
    observer.is_saved_only_with("--allow-stale", cluster, "refuses this program");
    write_keys(cluster, &[5]);
    Observer::start(cluster, "").reaches(1);
    observer.save("current");
}

#[test]
fn an_observer_stops_at_a_version_that_it_lacks_and_continues_after_its_upgrade() {
    let [old, new] = [1, 2].map(crate::machines::release);
    let cluster = TestCluster::processes(old)
        .nodes(1)
        .service("journal")
        .config(r#"settings: "10""#)
        .on_disk()
        .start();
    let observer = Observer::start(&cluster, "");
    cluster.wait_until_ready(OBSERVER);
    cluster.write("timer 1").unwrap();
    wait_until("the timer", || {
        String::from_utf8(cluster.read("").unwrap().body).unwrap().contains("fired")
    });
    observer.equals_member(1);
    cluster.set_program(1, new.clone());
    cluster.restart(1);
    observer.reaches(cluster.write("old").unwrap().index);
    cluster.ctl_until("upgrade", Output::is_success);
    let index = cluster.write("new").unwrap().index;
    let stopped = observer.says("stopped", "lacks the version");
    assert!(stopped["applied"].as_u64() < Some(index) && !observer.is_ready());
    observer.is_saved_only_with("--after-panic", &cluster, "lacks the version");
    cluster.set_program(OBSERVER, new);
    cluster.restart(OBSERVER);
    observer.reaches(index);
    cluster.wait_for_log(OBSERVER, "resumed from the data directory");
    // HC23a: it cannot know whether the members have undone the change that it has replayed.
    let later = cluster.write("later").unwrap().index;
    assert_eq!(observer.reaches(later)["snapshots_received"], 1);
    observer.equals_member(1);
}

#[test]
fn an_observer_serves_events_and_reads_across_a_snapshot() {
    let feed = Program::test("machines::feed::node");
    let cluster =
        TestCluster::processes(feed).nodes(1).service("journal").on_disk().observers(1).start();
    let write = |request: &str| cluster.write(request).unwrap().index;
    write("open 1 100000");
    let builder = patient(&cluster.config()).request_timeout(PATIENCE);
    let sources = &Sources::only(vec![cluster.admin(OBSERVER)]);
    let listen = Listen::stream(1).start(Start::Oldest);
    let mut listener = builder.listen(listen, sources).unwrap();
    let mut reader = builder.reader(sources).unwrap();
    let mut expect = |number: u64, index: u64| {
        let answer = reader.read_at_least(index, b"").unwrap();
        assert!(*answer.body == *number.to_string().as_bytes() && answer.index >= index);
        let event = event(&mut listener);
        assert_eq!((event.cursor.number(), event.index), (number, index));
    };
    (1..=5).for_each(|number| expect(number, write("emit 1 1 k 0")));
    // A member that restarts has no backlog, so event 6 arrives in a snapshot.
    cluster.pause(OBSERVER);
    cluster.restart(1);
    let index = write("emit 1 1 k 0");
    cluster.resume(OBSERVER);
    expect(6, index);
    expect(7, write("emit 1 1 k 0"));
    assert_eq!(Observer(&cluster, OBSERVER).reaches(index)["snapshots_received"], 2);
}
