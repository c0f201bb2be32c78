//! A service whose snapshots fail, as docs/reference/snapshots.md describes it.

use std::panic::resume_unwind;

use hovercraft_node::Services;
use hovercraft_testkit::processes::OBSERVER;
use r2p2::service::{
    Context, NextPiece, Outcome, Pieces, Reply, RestoreError, Service, Snapshot, SnapshotReader,
};
use rustix::time::{ClockId, clock_gettime};

use crate::support::*;

const SOUND: u8 = 0;
const PANIC_IN_SNAPSHOT: u8 = 1;
const PANIC_IN_PIECE: u8 = 2;
const UNREADABLE: u8 = 3;
const PANIC_IN_RESTORE: u8 = 4;
const HANG_IN_RESTORE: u8 = 5;
/// `snapshot` panics only in an instance that was restored.
const PANIC_IN_COPY: u8 = 6;
/// The same with an I/O error, like that of a Redis server that cannot fork.
const ERROR_IN_COPY: u8 = 7;
/// `restore` takes 300 ms of CPU time.
const COSTLY_RESTORE: u8 = 8;
/// `restore` reads the number of writes, and drops it.
const LOSSY_RESTORE: u8 = 9;
/// The first piece takes [`PAUSE`], like the dump of a large Redis.
const LONG_PAUSE: u8 = 10;
/// `restore` swaps the two fields.
const SWAP_IN_RESTORE: u8 = 11;

/// It exceeds the first read timeout of backups and observers.
const PAUSE: Duration = Duration::from_secs(20);

const FAILING: &str = "snapshot_failing";

/// Counts its writes. The first byte of the last one selects a fault.
#[derive(Clone, Copy, Default)]
struct Flawed {
    fault: u8,
    writes: u8,
    is_copy: bool,
}

impl Flawed {
    /// This prints no backtrace, which would be slow.
    fn panic_at(self, fault: u8) {
        if self.fault == fault {
            resume_unwind(Box::new("as asked"));
        }
    }
}

struct Unwritten(Option<Flawed>);

impl NextPiece for Unwritten {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        let Some(state) = self.0.take() else { return false };
        state.panic_at(PANIC_IN_PIECE);
        if state.fault == LONG_PAUSE {
            thread::sleep(PAUSE);
        }
        piece.extend([state.fault, state.writes]);
        true
    }
}

impl Service for Flawed {
    fn execute(&mut self, _: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        (self.fault, self.writes) = (request[0], self.writes.wrapping_add(1));
        reply.write(&[self.writes]);
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.panic_at(PANIC_IN_SNAPSHOT);
        if self.is_copy {
            self.panic_at(PANIC_IN_COPY);
            if self.fault == ERROR_IN_COPY {
                resume_unwind(Box::new(std::io::Error::other("as asked")));
            }
        }
        Box::new(Pieces::new(Unwritten(Some(*self))))
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut reader = SnapshotReader::new(snapshot);
        [self.fault, self.writes] = reader.array()?;
        self.is_copy = true;
        if self.fault == LOSSY_RESTORE {
            self.writes = 0;
        }
        self.panic_at(PANIC_IN_RESTORE);
        while self.fault == COSTLY_RESTORE
            && clock_gettime(ClockId::ThreadCPUTime).tv_nsec < 300_000_000
        {}
        if self.fault == HANG_IN_RESTORE {
            thread::sleep(PATIENCE);
        }
        if self.fault == SWAP_IN_RESTORE {
            core::mem::swap(&mut self.fault, &mut self.writes);
        }
        reader.check(self.fault != UNREADABLE)?;
        reader.end()
    }
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    let services = Services::new()
        .with("shared", |_| Flawed::default())
        .without_trial_restores()
        .with("flawed", |_| Flawed::default());
    run_as_node(|words| hovercraft_node::follow("test", &services, words));
}

fn program() -> Program {
    Program::test("snapshots::faults::node")
}

fn flawed(count: u8) -> Builder {
    TestCluster::processes(program()).service("flawed").nodes(count)
}

/// Returns the number of writes so far.
fn write(cluster: &TestCluster, fault: u8) -> u8 {
    cluster.client().call(Kind::Write, &[fault]).unwrap().body[0]
}

/// Makes a checkpoint due, with 20 writes.
pub(super) fn fill_log(cluster: &TestCluster, fault: u8) {
    let mut client = cluster.client();
    (0..20).for_each(|_| drop(client.call(Kind::Write, &vec![fault; 60_000]).unwrap()));
}

/// Checks that a member and an observer report the fault, restart with all writes, and recover without it.
fn checkpoints_survive(fault: u8, trouble: &str, meanwhile: impl Fn(&TestCluster)) {
    let cluster = flawed(1).on_disk().config(EARLY_SNAPSHOTS).start();
    write(&cluster, SOUND);
    cluster.start(OBSERVER);
    cluster.wait_until_ready(OBSERVER);
    fill_log(&cluster, fault);
    for who in ["node 1".to_owned(), format!("the observer at {}", cluster.admin(OBSERVER))] {
        health_says(&cluster, &format!("{who}: its service {trouble}")).exits(1);
    }
    meanwhile(&cluster);
    assert_eq!(write(&cluster, fault), 22);
    assert_eq!(cluster.metric(1, "disk_snapshots_total"), Some(0.0));
    // The observer is first, because it needs a snapshot after a restart of its only source.
    for id in [OBSERVER, 1] {
        cluster.restart(id);
        cluster.wait_until_ready(id);
        cluster.wait_for_metric(id, FAILING, |it| it > 0.0);
    }
    assert_eq!(write(&cluster, SOUND), 23);
    cluster.wait_for_metric(1, "disk_snapshots_total", |it| it > 0.0);
    cluster.wait_for_metric(OBSERVER, FAILING, |it| it == 0.0);
    cluster.ctl_until("health", Output::is_success);
}

#[test]
fn a_panic_in_a_snapshot_is_a_finding_and_ends_no_node() {
    concurrently([PANIC_IN_SNAPSHOT, PANIC_IN_PIECE], |fault| {
        checkpoints_survive(fault, "cannot write a snapshot", |cluster| {
            let why = "failed to write its snapshot";
            assert!(cluster.try_get(1, "/state").unwrap_err().contains(why));
            cluster.ctl_until("snapshot save backup", |it| it.stderr.contains(why)).exits(1);
        });
    });
}

#[test]
fn a_snapshot_that_does_not_restore_replaces_no_log() {
    checkpoints_survive(UNREADABLE, "cannot restore a snapshot", |cluster| {
        assert!(cluster.metric(1, r#"snapshot_trials_total result="failed""#) > Some(0.0));
        cluster
            .ctl_until(
                &format!("snapshot save backup --observer {}", cluster.admin(OBSERVER)),
                |it| it.stderr.contains("DOES NOT RESTORE"),
            )
            .exits(1);
    });
}

#[test]
fn a_restore_that_loses_data_replaces_no_log() {
    let cluster = flawed(1).on_disk().config(EARLY_SNAPSHOTS).start();
    fill_log(&cluster, LOSSY_RESTORE);
    cluster.wait_for_log(1, "`restore` loses or changes data");
    cluster.ctl_until("snapshot save backup", |it| it.stderr.contains("DOES NOT RESTORE")).exits(1);
    cluster.restart(1);
    assert_eq!(write(&cluster, SOUND), 21);

    cluster.kill(1);
    fs::remove_dir_all(cluster.path("data/1")).unwrap();
    cluster.start_with(1, "--restore backup.unrestorable");
    health_says(&cluster, "THE STATE FROM --restore DIFFERS FROM ITS FILE");
}

#[test]
fn a_restore_that_swaps_values_is_a_finding_and_does_not_stop_compaction() {
    let cluster = flawed(1).on_disk().config(EARLY_SNAPSHOTS).start();
    fill_log(&cluster, SWAP_IN_RESTORE);
    cluster.wait_for_metric(1, "disk_snapshots_total", |it| it > 0.0);
    let doubt = "not checked: a restored state gives its snapshot's bytes in another order";
    cluster.ctl_until("snapshot save backup", |it| it.stdout.contains(doubt)).succeeds();
    health_says(&cluster, "restore-order").exits(1);
}

#[test]
fn a_durable_node_finds_a_snapshot_that_does_not_restore_before_its_first_compaction() {
    let cluster = flawed(1).on_disk().start();
    write(&cluster, UNREADABLE);
    // The first periodic trial is due after a minute.
    thread::sleep(Duration::from_secs(60));
    cluster.wait_for_metric(1, FAILING, |it| it > 0.0);
}

#[test]
fn a_backup_and_an_observer_outlast_a_long_pause_of_their_snapshot() {
    concurrently([false, true], |is_observer| {
        let cluster = flawed(1).start();
        write(&cluster, LONG_PAUSE);
        if is_observer {
            cluster.start(OBSERVER);
            thread::sleep(2 * PAUSE);
            cluster.wait_until_ready(OBSERVER);
        } else {
            cluster.ctl("snapshot save backup --skip-trial").succeeds();
        }
    });
}

/// Restarts a follower in memory mode, and checks that it catches up once the fault is gone.
fn transfers_resume(fault: u8, trouble: &str) {
    let cluster = flawed(3).config(SHORT_LOG).steady().start();
    let (victim, mut client) = (cluster.followers()[0], cluster.client());
    cluster.kill(victim);
    (0..1_100).for_each(|_| drop(client.call(Kind::Write, &[fault]).unwrap()));
    cluster.start(victim);
    let cause =
        if fault == PANIC_IN_PIECE { ", because its transfer has ended early" } else { ":" };
    cluster.wait_for_log(victim, &format!("could not load a received snapshot{cause}"));
    health_says(&cluster, trouble);
    write(&cluster, SOUND);
    cluster.ctl_until("health", Output::is_success);
    cluster.assert_equal_states();
}

#[test]
fn a_transfer_that_the_service_fails_is_a_finding_until_the_cause_is_gone() {
    concurrently(
        [
            (PANIC_IN_PIECE, "cannot write a snapshot"),
            (PANIC_IN_RESTORE, "panicked while restoring"),
        ],
        |(fault, trouble)| transfers_resume(fault, trouble),
    );
}

#[test]
fn a_backup_that_does_not_restore_is_reported_and_replaces_no_other() {
    let cluster = flawed(1).start();
    let read = || fs::read(cluster.path("backup")).unwrap();
    // The node may be taking a snapshot for a trial of its own.
    let save = |words: &str| {
        cluster.ctl_until(&format!("snapshot save {words}"), |it| {
            !it.stderr.contains("is being saved")
        })
    };
    write(&cluster, SOUND);
    save("backup").succeeds().prints("restores       yes");
    let good = read();

    write(&cluster, UNREADABLE);
    let report = save("backup --json").exits(1).warns("DOES NOT RESTORE").json();
    assert!(report["restores"] == false && report["saved_as"] == "backup.unrestorable", "{report}");
    assert_eq!(read(), good);
    cluster.ctl("snapshot show backup.unrestorable").succeeds();
    health_says(&cluster, "cannot restore a snapshot").exits(1);
    save("other --skip-trial").succeeds().prints("not checked");
    write(&cluster, SOUND);
    cluster.ctl_until("health", Output::is_success);

    write(&cluster, HANG_IN_RESTORE);
    cluster.ctl_until("snapshot save other --timeout 1s", Output::is_success).prints("not checked");

    cluster.kill(1);
    cluster.set_program(1, program().env("HOVERCRAFT_SKIP_TRIAL_RESTORES", "1"));
    cluster.start_with(1, "--restore backup");
    assert_eq!(write(&cluster, UNREADABLE), 2);
    save("third").succeeds().prints("not checked: the node runs with HOVERCRAFT_SKIP");
}

#[test]
fn a_service_whose_instances_may_share_state_gets_no_trial() {
    let declared = TestCluster::processes(program()).service("shared").nodes(1).start();
    let embedded = flawed(1).create();
    let _nodes = threads(&embedded, Flawed::default);
    for cluster in [&declared, &embedded] {
        write(cluster, UNREADABLE);
        cluster
            .ctl_until("snapshot save backup", |it| it.stdout.contains("restores"))
            .succeeds()
            .prints("not checked: a second instance");
    }
}

#[test]
fn t5_a_costly_trial_postpones_the_next_compaction_until_the_log_is_too_long() {
    let cluster = flawed(1).on_disk().config(EARLY_SNAPSHOTS).start();
    let (began, snapshots) = (Instant::now(), "disk_snapshots_total");
    fill_log(&cluster, COSTLY_RESTORE);
    cluster.wait_for_metric(1, snapshots, |it| it > 0.0);
    assert!(cluster.metric(1, "snapshot_trial_cpu_seconds_total") >= Some(0.3));
    (0..2).for_each(|_| fill_log(&cluster, SOUND));
    thread::sleep(Duration::from_millis(500));
    assert!(
        cluster.metric(1, snapshots) == Some(1.0) || began.elapsed() >= Duration::from_secs(30)
    );
    (0..2).for_each(|_| fill_log(&cluster, SOUND));
    cluster.wait_for_metric(1, snapshots, |it| it > 1.0);
}

#[test]
fn an_observer_that_cannot_store_a_received_state_keeps_applying() {
    concurrently([PANIC_IN_COPY, ERROR_IN_COPY], |fault| {
        let cluster = flawed(1).start();
        let has_applied = |index: u64| {
            cluster.wait_for_metric(OBSERVER, "observer_applied_index", |it| {
                it >= f64::from(u32::try_from(index).unwrap())
            })
        };
        write(&cluster, fault);
        cluster.start_with(OBSERVER, "--data-dir observer");
        health_says(&cluster, "its service cannot write a snapshot").exits(1);
        has_applied(cluster.write([fault]).unwrap().index);

        write(&cluster, SOUND);
        cluster.wait_for_log(OBSERVER, "the data directory is up to date again");
        cluster.wait_for_metric(OBSERVER, FAILING, |it| it == 0.0);
        let last = cluster.write([SOUND]).unwrap().index;
        has_applied(last);
        cluster.kill(1);
        cluster.kill(OBSERVER);
        cluster.start_with(OBSERVER, "--data-dir observer");
        has_applied(last);
    });
}

#[test]
fn neither_a_recovery_nor_a_restore_replaces_anything_with_a_state_that_does_not_restore() {
    let cluster = flawed(1).on_disk().start();
    let sound = cluster.write([SOUND]).unwrap().index;
    write(&cluster, UNREADABLE);
    cluster.kill(1);
    let recover = |options: &str| {
        let words = format!("recover --output backup {options}data/1").replace(' ', "\n");
        run(cluster.node_command(1, "").env("HOVERCRAFT_TEST_NODE", words))
    };
    recover(&format!("--up-to {sound} ")).succeeds().prints("restores       yes");
    let good = fs::read(cluster.path("backup")).unwrap();
    recover("").exits(1).warns("DOES NOT RESTORE");
    assert_eq!(fs::read(cluster.path("backup")).unwrap(), good);

    let restore = || run(&mut cluster.node_command(1, "--restore backup.unrestorable"));
    assert!(!restore().warns("describes the file").is_success());
    cluster.start(1);
    assert_eq!(write(&cluster, SOUND), 3);

    cluster.kill(1);
    fs::remove_dir_all(cluster.path("data/1")).unwrap();
    assert!(!restore().warns("describes the file").is_success());
    cluster.start_with(1, "--restore backup");
    assert_eq!(write(&cluster, SOUND), 2);
}
