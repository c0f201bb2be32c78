//! The output checker and self-repair on node processes (design HC26).

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use hovercraft_client::{Client, Listen, Listener, Notification, Options, Sources};
use hovercraft_machine::{Env, Machine, Runtime, StreamOptions};
use hovercraft_node::Services;
use r2p2::service::{Outcome, Reply, RestoreError, Snapshot, SnapshotBytes, SnapshotReader};

use super::{DISK, Site, write};
use crate::support::processes::{log, run_as_node};
use crate::support::{PATIENCE, wait_for};

/// A counter that diverges on request.
///
/// - `add` increments the counter, and outputs it in the reply and on stream 1.
/// - `skew PID...` adds its process ID to the counter in each of these processes, without any output.
#[derive(Default)]
struct Drift {
    counter: u64,
    output: u64,
}

impl Machine for Drift {
    type Settings = ();

    fn execute(&mut self, env: &mut Env, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let (request, pid) = (str::from_utf8(request).unwrap(), std::process::id());
        if request == "add" {
            self.counter += 1;
            self.output = self.output.wrapping_mul(31).wrapping_add(self.counter);
            env.emit(1, b"", self.counter.to_string().as_bytes()).unwrap();
            reply.write(self.counter.to_string().as_bytes());
        } else if request.split(' ').any(|word| word == pid.to_string()) {
            self.counter += u64::from(pid);
        }
        Outcome::Done
    }

    fn on_configure(&mut self, env: &mut Env, _: u16) {
        env.open_stream(1, StreamOptions::newest(1 << 20)).unwrap();
    }

    fn output_hash(&self) -> Option<u64> {
        Some(self.output)
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new([self.counter, self.output].map(u64::to_be_bytes).concat()))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut reader = SnapshotReader::new(snapshot);
        self.counter = u64::from_be_bytes(reader.array()?);
        self.output = u64::from_be_bytes(reader.array()?);
        Ok(())
    }
}

/// The release number under which `Site` starts this service.
pub(super) const DRIFT: u8 = 10;

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    run_as_node(&Services::new().with("journal", |_| Runtime::<Drift>::default()));
}

impl Site {
    fn skew(&self, client: &mut Client, ids: &[u8]) {
        let pid = |id: &u8| self.nodes[usize::from(id - 1)].as_ref().unwrap().0.id().to_string();
        write(client, &format!("skew {}", ids.iter().map(pid).collect::<Vec<_>>().join(" ")));
    }

    fn wait_for_metric(&self, id: u8, name: &str, least: f64) {
        wait_for(name, || (self.metric(id, name) >= least).then_some(()));
    }

    /// Waits until the node has repaired itself and the alarm has cleared. Checks and removes its diverged state.
    fn assert_repaired(&self, id: u8) {
        self.wait_for_metric(id, "repairs_total", 1.0);
        let health = self.wait_for_ctl(0, "health", "Repairs from the majority");
        let (_, rest) = health.split_once("diverged state is in ").unwrap();
        let image = rest.split_once(" on its machine").unwrap().0;
        assert!(log(&self.files, id).contains(image));
        assert_eq!(fs::metadata(image).unwrap().permissions().mode() & 0o777, 0o600);
        self.ctl(0, &format!("snapshot show {image}"), "index");
        fs::remove_file(image).unwrap();
        self.wait_for_ctl(0, "compare", "nodes 1, 2, 3\nequal");
    }
}

#[test]
fn hc26_a_leader_whose_output_differs_repairs_itself_under_load() {
    let site = Site::new(3, DRIFT, "");
    let (mut client, leader) = (site.files.client(), site.files.leader(&[1, 2, 3]));
    let incarnation = site.files.status(leader).unwrap().incarnation;
    site.skew(&mut client, &[leader]);
    let mut added = 0;
    wait_for("a repair", || {
        (0..20).for_each(|_| _ = write(&mut client, "add"));
        added += 20;
        (site.metric(leader, "repairs_total") > 0.0).then_some(())
    });
    site.assert_repaired(leader);
    assert_eq!(site.files.status(leader).unwrap().incarnation, incarnation);
    // Its event streams are the majority's too.
    let options = Options { connect_timeout: PATIENCE, ..Options::default() };
    let sources = Sources::only(vec![site.files.admin(leader)]);
    let mut listener =
        Listener::connect(&site.files.cluster, &options, Listen::stream(1), &sources).unwrap();
    assert_eq!(write(&mut client, "add"), (added + 1).to_string());
    let event = wait_for("an event", || match listener.next(PATIENCE).unwrap() {
        Some(Notification::Event(event)) => Some(event),
        _ => None,
    });
    assert_eq!(*event.body, *(added + 1).to_string().as_bytes());
}

#[test]
fn hc26_a_difference_without_output_is_repaired_and_stays_repaired_on_disk() {
    let mut site = Site::new(3, DRIFT, DISK);
    let (mut client, id) = (site.files.client(), site.files.leader(&[1, 2, 3]) % 3 + 1);
    site.skew(&mut client, &[id]);
    site.wait_for_ctl(1, "compare", "restores itself from the majority");
    site.assert_repaired(id);
    // The log is far too short to need a snapshot.
    let has_snapshot = || {
        let mut files =
            fs::read_dir(site.files.directory.join(format!("data/{id}"))).unwrap().flatten();
        files.any(|file| {
            file.file_name().to_str().unwrap().starts_with('0')
                && file.path().extension().unwrap() == "snapshot"
        })
    };
    wait_for("a new snapshot on disk", || has_snapshot().then_some(()));
    site.roll(id, DRIFT);
    assert_eq!(write(&mut client, "add"), "1");
    site.wait_for_ctl(0, "compare", "nodes 1, 2, 3\nequal");
}

#[test]
fn hc26_without_a_majority_no_node_is_repaired() {
    let site = Site::new(3, DRIFT, "");
    let (mut client, leader) = (site.files.client(), site.files.leader(&[1, 2, 3]));
    site.skew(&mut client, &[1, 2]);
    write(&mut client, "add");
    site.wait_for_ctl(1, "health", "No majority agrees");
    let comparisons = site.metric(leader, "output_comparisons_total");
    site.wait_for_metric(leader, "output_comparisons_total", comparisons + 2.0);
    for id in 1..=3 {
        let metrics =
            ["states_differ", "diverged", "repairs_total"].map(|name| site.metric(id, name) > 0.0);
        assert_eq!(metrics, [true, false, false]);
    }
}
