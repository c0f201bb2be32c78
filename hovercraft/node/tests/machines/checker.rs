//! The output checker and self-repair on node processes (design HC26).

use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use hovercraft_client::{Listen, Sources};
use hovercraft_machine::{Env, Machine, Runtime, StreamOptions};
use r2p2::service::{
    Metric, Outcome, Reply, RestoreError, Snapshot, SnapshotBytes, SnapshotReader,
};

use super::streams::event;
use super::{await_ctl, write};
use crate::support::*;

/// A counter that diverges on request.
///
/// - `add` increments the counter, and outputs it in the reply and on stream 1.
/// - `skew PID...` adds its process ID to the counter in each of these processes, without any output.
/// - `swap PID...` reverses the counter's bytes in the same way.
/// - `bonus` makes each later `add` count 10 more. The snapshot omits that.
/// - `break METHOD` makes that method panic.
/// - `hold PID` makes trial restores in that process last until shortly after it has received a snapshot.
#[derive(Default)]
pub(super) struct Drift {
    broken: String,
    bonus: u64,
    counter: u64,
    output: u64,
}

static HOLDS_TRIALS: AtomicBool = AtomicBool::new(false);

impl Drift {
    /// An instance in which these methods panic.
    pub(super) fn with_broken(methods: &str) -> Self {
        Self { broken: methods.to_owned(), ..Self::default() }
    }

    fn enter(&self, method: &str) {
        assert!(!self.broken.contains(method), "{method} is broken");
    }
}

impl Machine for Drift {
    type Settings = ();

    fn execute(&mut self, env: &mut Env, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let (request, pid) = (str::from_utf8(request).unwrap(), std::process::id());
        if request == "add" {
            self.counter += 1 + self.bonus;
            self.output = self.output.wrapping_mul(31).wrapping_add(self.counter);
            env.emit(1, b"", self.counter.to_string().as_bytes()).unwrap();
            reply.write(self.counter.to_string().as_bytes());
        } else if let Some(method) = request.strip_prefix("break ") {
            method.clone_into(&mut self.broken);
        } else if request == format!("hold {pid}") {
            HOLDS_TRIALS.store(true, Relaxed);
        } else if request == "bonus" {
            self.bonus = 10;
        } else if request.split(' ').any(|word| word == pid.to_string()) {
            self.counter = match request.starts_with("swap") {
                true => self.counter.swap_bytes(),
                false => self.counter + u64::from(pid),
            };
        }
        Outcome::Done
    }

    fn on_configure(&mut self, env: &mut Env, _: u16) {
        env.open_stream(1, StreamOptions::newest(1 << 20)).unwrap();
    }

    fn output_hash(&self) -> Option<u64> {
        self.enter("output_hash");
        Some(self.output)
    }

    fn on_skip(&mut self, _: &mut Env, _: bool) {
        self.enter("on_skip");
    }

    fn takes_batches(&self) -> bool {
        self.enter("takes_batches");
        false
    }

    fn replay_floor(&self) -> u64 {
        self.enter("replay_floor");
        0
    }

    fn export_metrics(&self, _: &mut dyn FnMut(Metric)) {
        self.enter("export_metrics");
    }

    fn undo_panicked(&mut self) -> bool {
        self.broken == "on_skip"
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new([self.counter, self.output].map(u64::to_be_bytes).concat()))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        if thread::current().name() != Some("hc-trial") {
            HOLDS_TRIALS.store(false, Relaxed);
        } else if HOLDS_TRIALS.load(Relaxed) {
            eprintln!("a trial is held");
            while HOLDS_TRIALS.load(Relaxed) {
                thread::sleep(Duration::from_millis(10));
            }
            thread::sleep(Duration::from_millis(300));
        }
        let mut reader = SnapshotReader::new(snapshot);
        self.counter = u64::from_be_bytes(reader.array()?);
        self.output = u64::from_be_bytes(reader.array()?);
        Ok(())
    }
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    super::run_as_node_of(Runtime::<Drift>::default);
}

pub(super) fn drifting() -> Builder {
    TestCluster::processes(Program::test("machines::checker::node")).service("journal")
}

pub(super) fn skew(site: &TestCluster, ids: &[u8]) {
    let pids: Vec<_> = ids.iter().map(|&id| site.pid(id).to_string()).collect();
    site.write(format!("skew {}", pids.join(" "))).unwrap();
}

/// Waits until the node has repaired itself and the alarm has cleared. Checks and removes its diverged state.
pub(super) fn assert_repaired(site: &TestCluster, id: u8) {
    site.wait_for_metric(id, "repairs_total", |it| it >= 1.0);
    let health = await_ctl(site, 0, "health", "Repairs from the majority").text();
    let (_, rest) = health.split_once("diverged state is in ").unwrap();
    let image = rest.split_once(" on its machine").unwrap().0;
    assert!(site.log(id).contains(image));
    assert_eq!(fs::metadata(image).unwrap().permissions().mode() & 0o777, 0o600);
    run(site.command(CTL, "snapshot show").arg(image)).succeeds().says("index");
    fs::remove_file(image).unwrap();
    await_ctl(site, 0, "compare", "nodes 1, 2, 3\nequal");
}

#[test]
fn hc26_a_leader_whose_output_differs_repairs_itself_under_load() {
    let site = drifting().steady().start();
    let (mut client, leader) = (site.client(), site.leader());
    let incarnation = site.report(leader).unwrap().incarnation;
    skew(&site, &[leader]);
    let mut added = 0;
    wait_until("a repair", || {
        (0..20).for_each(|_| _ = write(&mut client, "add"));
        added += 20;
        site.metric(leader, "repairs_total") > Some(0.0)
    });
    assert_repaired(&site, leader);
    assert_eq!(site.report(leader).unwrap().incarnation, incarnation);
    // Its event streams are the majority's too.
    let (sources, sum) = (Sources::only(vec![site.admin(leader)]), (added + 1).to_string());
    let mut listener = patient(&site.config()).listen(Listen::stream(1), &sources).unwrap();
    assert_eq!(write(&mut client, "add"), sum);
    assert_eq!(event(&mut listener).body, sum.as_bytes());
}

#[test]
fn hc26_a_difference_without_output_is_repaired_and_stays_repaired_on_disk() {
    let site = drifting().steady().on_disk().start();
    let id = site.followers()[0];
    skew(&site, &[id]);
    site.ctl_until("compare", |it| {
        // The leader's own comparison can come first, and then the node is already repaired.
        if it.is_success() && site.metric(id, "repairs_total") > Some(0.0) {
            skew(&site, &[id]);
        }
        it.code == Some(1) && it.text().contains("restores itself from the majority")
    });
    assert_repaired(&site, id);
    // The log is far too short to need a snapshot.
    wait_until("a new snapshot on disk", || {
        let files = fs::read_dir(site.path(format!("data/{id}"))).unwrap().flatten();
        let mut names = files.map(|file| file.file_name().into_string().unwrap());
        names.any(|name| name.starts_with('0') && name.ends_with(".snapshot"))
    });
    site.restart(id);
    await_ctl(&site, 0, "health", "");
    assert_eq!(site.write("add").unwrap().body, b"1");
    await_ctl(&site, 0, "compare", "nodes 1, 2, 3\nequal");
}

#[test]
fn hc26_without_a_majority_no_node_is_repaired() {
    let site = drifting().steady().start();
    skew(&site, &[1, 2]);
    site.write("add").unwrap();
    await_ctl(&site, 1, "health", "No majority agrees");
    assert_only_reported(&site);
}

/// Asserts that all nodes have an alarm, and that none is muted or repaired by the next comparisons of output.
pub(super) fn assert_only_reported(site: &TestCluster) {
    let comparisons =
        || ALL.iter().filter_map(|&id| site.metric(id, "output_comparisons_total")).sum::<f64>();
    let before = comparisons();
    wait_until("two more comparisons", || comparisons() >= before + 2.0);
    for id in ALL {
        let metrics = ["states_differ", "diverged", "repairs_total"]
            .map(|name| site.metric(id, name) > Some(0.0));
        assert_eq!(metrics, [true, false, false]);
    }
}
