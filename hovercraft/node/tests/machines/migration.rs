//! A migration that panics, on node processes (design HC23a).

use core::ops::RangeInclusive;

use hovercraft_machine::{Env, Machine, Runtime, Settings};
use hovercraft_testkit::processes::OBSERVER;
use r2p2::service::events::{Event, MachineInfo as _};
use r2p2::service::{
    Context, Outcome, Reply, RestoreError, Service as _, Snapshot, SnapshotBytes, SnapshotReader,
};

use crate::support::*;

/// A write replaces the balance, and returns the previous one. A change of version or settings multiplies it.
#[derive(Default)]
struct Balance<const SURVIVES: bool>(u8);

/// Version 2 needs a factor, so a cluster without settings starts with version 1.
#[derive(Default)]
struct Factor(u8);

impl Settings for Factor {
    fn parse(version: u16, text: &str) -> Result<Self, String> {
        if version < 2 {
            Ok(Self(1))
        } else {
            text.parse().map(Self).map_err(|_| "no factor".to_owned())
        }
    }
}

impl<const SURVIVES: bool> Machine for Balance<SURVIVES> {
    type Settings = Factor;
    const VERSIONS: RangeInclusive<u16> = 1..=2;

    fn execute(&mut self, _: &mut Env<Factor>, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        reply.write(&[core::mem::replace(&mut self.0, request[0])]);
        Outcome::Done
    }

    fn on_configure(&mut self, env: &mut Env<Factor>, _: u16) {
        assert!(env.settings().0 > 0, "the factor is 0");
        if self.0 == HANGS {
            thread::sleep(Duration::MAX);
        }
        if self.0 == FAILS_SLOWLY {
            thread::sleep(Duration::from_millis(1_500));
        }
        if std::env::var_os(CORRECTED).is_some() {
            return self.0 = self.0.saturating_mul(env.settings().0);
        }
        self.0 = self.0.checked_mul(env.settings().0).expect("the balance overflows");
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        assert!(self.0 == 0 || std::env::var_os(NO_SNAPSHOTS).is_none(), "the snapshot fails");
        Box::new(SnapshotBytes::new(vec![self.0]))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        SnapshotReader::new(snapshot).array().map(|[balance]| self.0 = balance)
    }

    fn undo_panicked(&mut self) -> bool {
        SURVIVES
    }
}

/// The balance whose migration never ends.
const HANGS: u8 = 255;
/// The balance whose migration outlasts a request to the admin endpoint.
const FAILS_SLOWLY: u8 = 254;
/// With this environment variable, the migration does not panic.
const CORRECTED: &str = "BALANCE_SATURATES";
/// With this one, only the initial state has a snapshot.
const NO_SNAPSHOTS: &str = "BALANCE_WITHOUT_SNAPSHOTS";

#[test]
#[ignore = "a node's process, which other tests start"]
fn surviving() {
    super::run_as_node_of(Runtime::<Balance<true>>::default);
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn stopping() {
    super::run_as_node_of(Runtime::<Balance<false>>::default);
}

fn program_of(name: &str) -> Program {
    Program::test(&format!("machines::migration::{name}"))
}

/// A node in version 1, whose file has the factor 100.
fn with_balance(program: Program, balance: u8) -> TestCluster {
    let site = TestCluster::processes(program).service("journal").nodes(1).start();
    prepare(&site, balance);
    site
}

fn prepare(site: &TestCluster, balance: u8) {
    replace(site, balance);
    site.edit("service: journal", r#"service: journal, settings: "100""#);
}

fn survivors() -> Builder {
    TestCluster::processes(program_of("surviving")).service("journal")
}

fn undo_a_change(site: &TestCluster) -> Output {
    prepare(site, 5);
    super::await_ctl(site, 1, "upgrade --with-settings --skip-trial", "keeps version 1")
}

fn start_corrected(site: &TestCluster, id: u8) {
    site.set_program(id, program_of("surviving").env(CORRECTED, "1"));
    site.start_with(id, "");
}

fn replace(site: &TestCluster, balance: u8) -> u8 {
    site.write(vec![balance]).unwrap().body[0]
}

#[test]
fn hc23a_a_change_that_panics_in_its_trial_is_not_made() {
    concurrently(["surviving", "stopping"], |program| {
        let site = with_balance(program_of(program), 5);
        site.ctl("upgrade --with-settings")
            .exits(1)
            .warns("panicked in a trial")
            .warns("Nothing was changed");
        site.wait_for_log(1, "the balance overflows");
        site.ctl("settings show --json").prints(r#""version":1"#);
        assert_eq!(replace(&site, 2), 5);
        site.ctl("upgrade --with-settings")
            .succeeds()
            .without_warning()
            .prints("now runs version 2");

        site.edit(r#""100""#, r#""3""#);
        site.ctl("settings apply").exits(1).warns("panicked in a trial");
        assert_eq!(replace(&site, 2), 200);
        site.ctl("settings apply").succeeds();
        assert_eq!(replace(&site, 0), 6);
    });
}

#[test]
fn hc23a_a_panic_that_stops_the_service_fails_the_command() {
    let site = with_balance(program_of("stopping"), 5);
    site.ctl("upgrade --with-settings --skip-trial").exits(1).warns("It has stopped");
    let again = site.ctl("upgrade").exits(1).warns("It has stopped");
    assert!(
        !again.stderr.contains("Nothing was changed"),
        "the protocol is still upgraded: {again}"
    );
    site.ctl_until("health", |it| it.text().contains("its state was not migrated"));
    site.wait_for_metric(1, "service_configure_panicked", |it| it == 1.0);
}

#[test]
fn hc23a_a_slow_change_that_is_undone_runs_once() {
    let site = with_balance(program_of("surviving"), FAILS_SLOWLY);
    site.ctl("upgrade --with-settings --skip-trial").exits(1).warns("keeps version 1");
    assert_eq!(replace(&site, 2), FAILS_SLOWLY);
    assert_eq!(site.log(1).matches("the balance overflows").count(), 1);
    site.ctl("upgrade --with-settings").succeeds();
    assert_eq!(replace(&site, 0), 200);
}

#[test]
fn hc23a_an_undone_change_stays_undone_under_a_corrected_program() {
    concurrently([false, true], |is_on_disk| {
        let site = if is_on_disk { survivors().on_disk() } else { survivors() }.start();
        undo_a_change(&site);
        let undone_at = site.metric(site.leader(), "service_configure_undone_index").unwrap();
        for id in ALL {
            if is_on_disk {
                site.wait_for_metric(id, "disk_snapshot_index", |it| it >= undone_at);
            }
            site.set_program(id, program_of("surviving").env(CORRECTED, "1"));
            site.restart(id);
            site.wait_until_ready(id);
            assert_eq!(site.wait_for_metric(id, "service_version", |it| it > 0.0), 1.0);
        }
        assert_eq!(replace(&site, 5), 5);
        super::await_ctl(&site, 0, "upgrade --with-settings", "now runs version 2");
        assert_eq!(replace(&site, 0), 255);
    });
}

#[test]
fn hc23a_an_observer_that_missed_an_undone_change_gets_a_snapshot() {
    let site = survivors().nodes(1).on_disk().observers(1).start();
    site.wait_until_ready(OBSERVER);
    site.kill(OBSERVER);
    undo_a_change(&site);
    start_corrected(&site, OBSERVER);
    site.wait_until_ready(OBSERVER);
    assert!(site.get(OBSERVER, "/status").contains(r#""snapshots_received":1"#));
    site.wait_for_log(OBSERVER, "resumed from the data directory");
}

#[test]
fn hc23a_an_observer_that_replays_an_undone_change_gets_a_snapshot() {
    let site = survivors().nodes(1).on_disk().start();
    site.set_program(OBSERVER, program_of("surviving").env(NO_SNAPSHOTS, "1"));
    site.start(OBSERVER);
    site.wait_until_ready(OBSERVER);
    undo_a_change(&site);
    site.wait_for_log(OBSERVER, "the balance overflows");
    site.kill(OBSERVER);
    start_corrected(&site, OBSERVER);
    site.wait_for_log(OBSERVER, "so a snapshot follows");
    // Setting the balance again would hide the migration, so a session adds the next entry.
    drop(site.client());
    wait_until("a snapshot", || site.get(OBSERVER, "/status").contains(r#"_received":1"#));
    let save = format!("snapshot save backup --observer {}", site.admin(OBSERVER));
    super::await_ctl(&site, 0, &save, "");
    site.kill_all();
    fs::remove_dir_all(site.path("data/1")).unwrap();
    site.start_with(1, "--restore backup");
    assert_eq!(super::write(&mut site.client(), "\x02"), "\x05");
}

#[test]
fn hc23a_a_recovery_from_a_retained_log_does_not_replay_an_undone_change() {
    let site = survivors().nodes(1).on_disk().config(EARLY_SNAPSHOTS).start();
    site.start_with(OBSERVER, "--retain-log 1h");
    site.wait_until_ready(OBSERVER);
    let newest_snapshot = |directory: &str| {
        let files = fs::read_dir(site.path(directory)).unwrap().map(|it| it.unwrap().path());
        files.filter(|it| it.extension().is_some_and(|it| it == "snapshot")).max().unwrap()
    };
    let first = newest_snapshot("data/observer");
    undo_a_change(&site);
    wait_until("the forced snapshot", || newest_snapshot("data/observer") != first);
    let forced = newest_snapshot("data/observer");
    // Setting the balance again would hide the migration, so the target precedes this write.
    let target = site.write(vec![7]).unwrap().index - 1;
    wait_until("a later snapshot", || {
        site.write(vec![7; 200_000]).unwrap();
        newest_snapshot("data/observer") != forced
    });
    site.kill(OBSERVER);
    site.kill_all();

    site.set_program(1, program_of("surviving").env(CORRECTED, "1"));
    let recover = || {
        let words = format!("recover --output backup --until {target} data/observer");
        run(site.node_command(1, "").env("HOVERCRAFT_TEST_NODE", words.replace(' ', "\n")))
    };
    assert!(!recover().succeeds().text().contains("REPLAYED"));
    // A restore would apply the settings in the file.
    site.edit(r#", settings: "100""#, "");
    fs::remove_dir_all(site.path("data/1")).unwrap();
    site.start_with(1, "--restore backup");
    assert_eq!(super::write(&mut site.client(), "\x02"), "\x05");

    let retained = site.path("data/observer/retained-log").join(forced.file_name().unwrap());
    fs::remove_file(retained).unwrap();
    recover().succeeds().prints("REPLAYED changes of the version");
}

#[test]
fn hc23a_health_reports_a_replay_of_an_undone_change_before_and_after() {
    let failing = program_of("surviving").env(NO_SNAPSHOTS, "1");
    let site = survivors().on_disk().program_of(3, failing).start();
    undo_a_change(&site).warns("only when `hovercraft-ctl health` passes");
    super::await_ctl(&site, 1, "health", "node 3 has no snapshot yet");
    site.kill(3);
    start_corrected(&site, 3);
    super::await_ctl(&site, 1, "health", "took effect on node 3, but not on nodes 1, 2");

    site.kill(3);
    fs::rename(site.path("data/3"), site.path("aside")).unwrap();
    site.set_program(3, program_of("surviving"));
    site.start_with(3, "");
    super::await_ctl(&site, 0, "health", "keeps version 1");
    assert_eq!(site.wait_for_metric(3, "service_version", |it| it > 0.0), 1.0);
}

#[test]
fn hc23a_health_notes_a_change_that_a_restore_has_undone() {
    let site = with_balance(program_of("surviving"), 5);
    site.ctl("snapshot save backup").succeeds();
    site.kill_all();
    site.start_all_with("--restore backup");
    super::await_ctl(&site, 0, "health", "keeps version 1");
    // The restore has ended the earlier session.
    assert_eq!(super::write(&mut site.client(), "\x02"), "\x05");
    site.ctl("upgrade --with-settings").succeeds();
    site.ctl_until("health", |it| it.is_success() && !it.text().contains("panicked"));
}

#[test]
fn hc26d_an_embedded_node_writes_a_snapshot_at_the_replay_floor() {
    let site = survivors().nodes(1).on_disk().create();
    let plan = hovercraft_node::Plan::new(site.config(), None, Some(1)).unwrap();
    let _node = hovercraft_node::Node::start(plan, Runtime::<Balance<true>>::default).unwrap();
    site.bootstrap();
    undo_a_change(&site);
    let undone_at = site.wait_for_metric(1, "service_configure_undone_index", |it| it > 0.0);
    site.wait_for_metric(1, "disk_snapshot_index", |it| it >= undone_at);
}

#[test]
fn hc26d_a_restore_keeps_the_replay_floor() {
    let site = survivors().start();
    replace(&site, 5);
    site.ctl_until("snapshot save backup --skip-compare", Output::is_success);
    undo_a_change(&site);
    site.ctl("snapshot restore backup --yes --skip-save").succeeds();
    let follower = site.followers()[0];
    site.set_program(follower, program_of("surviving").env(CORRECTED, "1"));
    site.restart(follower);
    site.wait_until_ready(follower);
    site.ctl_until("compare", Output::is_success);
    assert_eq!(site.wait_for_metric(follower, "service_version", |it| it > 0.0), 1.0);
}

#[test]
fn hc31_a_backup_of_a_higher_version_is_refused_without_a_trial() {
    let site = with_balance(program_of("surviving").env("HOVERCRAFT_SKIP_TRIAL_RESTORES", "1"), 1);
    let other = with_balance(program_of("surviving"), 1);
    other.ctl("upgrade --with-settings").succeeds();
    other.ctl_until("snapshot save backup --skip-compare", Output::is_success);
    let file = other.path("backup");
    let line = format!("snapshot restore {} --yes --skip-save --skip-trial", file.display());
    let refused = wait_for("a log that is ahead of the backup", || {
        replace(&site, 1);
        Some(site.ctl(&line)).filter(|it| !it.stderr.contains("is ahead"))
    });
    refused.exits(1).warns("the backup has version 2");
}

#[test]
fn hc23a_the_first_version_is_not_undoable() {
    let site = survivors().nodes(1).settings("0").start();
    assert_eq!(replace(&site, 1), 0);
    site.wait_for_metric(1, "service_configure_panicked", |it| it == 1.0);
}

#[test]
#[should_panic(expected = "log entry 1 needs version 0")]
fn hc23a_a_program_that_lacks_the_old_version_stops_at_an_undone_change() {
    let mut runtime = Runtime::new(Balance::<true>(5));
    let context = Context { index: 1, log_time_us: 0 };
    runtime.handle_event(&context, Event::Undoable);
    runtime.handle_event(&context, Event::Configure { version: 2, settings: Some("100") });
}

/// Earlier releases wrote no undoable entries.
#[test]
fn hc14_only_an_entry_that_asks_for_it_is_undone() {
    for (undoable_at, version, settings, floor) in [(3, 1, "", 3), (1, 2, "100", 0)] {
        let mut runtime = Runtime::new(Balance::<true>(5));
        for (index, version, text) in [(1, 1, ""), (3, 2, "100")] {
            let context = Context { index, log_time_us: 0 };
            if index == undoable_at {
                runtime.handle_event(&context, Event::Undoable);
            }
            runtime.handle_event(&context, Event::Configure { version, settings: Some(text) });
        }
        let status = runtime.status();
        assert_eq!(
            (status.version, runtime.settings(), status.replay_floor),
            (version, settings, floor)
        );
    }
}

#[test]
fn hc23a_the_service_keeps_serving_while_a_trial_hangs() {
    let site = with_balance(program_of("stopping"), HANGS);
    for reason in ["Raise --trial-timeout", "an earlier trial of a change is still running"] {
        site.ctl_until("--timeout 500ms upgrade --with-settings --trial-timeout 100ms", |it| {
            !it.is_success() && it.text().contains(reason)
        });
    }
    assert_eq!(replace(&site, 2), HANGS);
    site.ctl("upgrade --with-settings --skip-trial").succeeds();
    assert_eq!(replace(&site, 0), 200);
}

#[test]
fn hc23a_a_change_without_a_trial_gets_a_warning() {
    let site = with_balance(program_of("stopping").env("HOVERCRAFT_SKIP_TRIAL_RESTORES", "1"), 2);
    site.ctl("upgrade --with-settings").succeeds().warns("does not try the change first, because");
    assert_eq!(replace(&site, 0), 200);
}
