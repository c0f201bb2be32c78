//! The back end whose nodes are real processes.
//!
//! Each cluster has a temporary directory with cluster.ron, cluster.key and a log `NAME.log` for each process. All its
//! commands run there, so their arguments can use relative paths. Node N has the host number N in the cluster's subnet.
//!
//! Invariants:
//! 1. A node counts as running until the test kills it or waits for its exit. A node that crashes is therefore missed by
//!    the next wait, and never left out of a comparison.
//! 2. No lock on the nodes is held while waiting for one to exit, so threads can restart nodes at the same time.
//! 3. A cluster's processes and directory do not outlive the test, even if a signal ends it (`janitor.rs`).

mod builder;
mod clients;
mod control;
mod disks;
mod files;
mod janitor;
mod network;
mod program;

use core::sync::atomic::AtomicBool;
use core::time::Duration;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use std::{fs, thread};

use hovercraft::wire::ClusterKeys;
use hovercraft_client::{Client, ListenError, Listener, Notification, Sources};
use hovercraft_config::Cluster;
use serde_json::Value;
use tempfile::TempDir;

pub use self::builder::Builder;
pub use self::clients::{LossySocket, patient};
use self::disks::Disks;
use self::janitor::Janitor;
pub use self::network::Network;
pub use self::program::{Program, run_as_node};
use crate::backend::{Backend, Error, Event, Kind, Listen, Reply, Status};
use crate::os::{Process, Signal};

/// The ID of the first observer. A node with this ID or a higher one starts as an observer.
pub const OBSERVER: u8 = 101;

const CONFIG: &str = "cluster.ron";

/// How many lines of each log a failed test shows.
const LOG_LINES: usize = 30;

/// The [`Backend`] of [`TestCluster::processes`](crate::TestCluster::processes).
pub struct Processes {
    // The fields are dropped in this order.
    /// The client of `call`, which connects at its first use.
    session: Mutex<Option<Client>>,
    nodes: Mutex<BTreeMap<u8, Node>>,
    program: Program,
    /// The nodes that have another program.
    programs: Mutex<BTreeMap<u8, Program>>,
    /// More arguments for every start of a node.
    arguments: Mutex<BTreeMap<u8, String>>,
    config: Mutex<Cluster>,
    /// The contents of the key file that were seen, the newest first. A node may still have an earlier one.
    keys: Mutex<Vec<ClusterKeys>>,
    was_bootstrapped: AtomicBool,
    subnet: [u8; 3],
    created: Instant,
    disks: Option<Disks>,
    network: Option<Network>,
    janitor: Janitor,
    directory: TempDir,
}

struct Node {
    process: Process,
    is_paused: bool,
}

/// A failed assertion in one thread must not hide the cause from the others.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn ip([a, b, c]: [u8; 3], host: u8) -> Ipv4Addr {
    Ipv4Addr::new(a, b, c, host)
}

/// A member's entry in cluster.ron.
fn member(subnet: [u8; 3], node: u8) -> String {
    format!(r#"(id: {node}, data: "{0}:8200", admin: "{0}:9200")"#, ip(subnet, node))
}

impl Processes {
    fn arguments(&self) -> MutexGuard<'_, BTreeMap<u8, String>> {
        lock(&self.arguments)
    }

    #[track_caller]
    fn with_node<T>(&self, node: u8, action: impl FnOnce(&mut Node) -> T) -> T {
        match lock(&self.nodes).get_mut(&node) {
            Some(running) => action(running),
            None => panic!("node {node} is not running"),
        }
    }

    /// Fails the test at once if a node has exited by itself (invariant 1).
    #[track_caller]
    fn check_alive(&self, node: u8) {
        let has_exited = lock(&self.nodes).get_mut(&node).is_some_and(|it| it.process.has_exited());
        assert!(!has_exited, "node {node} has exited. The end of its log is shown below");
    }

    /// A node is known if it is a member in cluster.ron, an observer, or has a log or a data directory.
    fn check_ids(&self, nodes: &[u8]) {
        for &node in nodes {
            let is_member =
                lock(&self.config).groups[0].members.iter().any(|it| it.id.number() == node);
            let data = self.directory.path().join(format!("data/{node}"));
            let is_known =
                is_member || node >= OBSERVER || self.log_file(node).exists() || data.exists();
            assert!(is_known, "there is no node {node}");
        }
    }

    fn adopt(&self, node: u8, process: Process) {
        let previous = lock(&self.nodes).insert(node, Node { process, is_paused: false });
        drop(previous);
        self.permit_first_bootstrap();
    }
}

impl Backend for Processes {
    type Listener = Listener;

    fn running(&self) -> Vec<u8> {
        let nodes = lock(&self.nodes);
        nodes.range(..OBSERVER).filter(|(_, node)| !node.is_paused).map(|(&id, _)| id).collect()
    }

    fn status(&self, node: u8) -> Option<Status> {
        self.check_alive(node);
        let report = self.report(node)?;
        let leads = matches!(&*report.role, "leader" | "alone");
        Some(Status {
            leader: if leads { Some(node) } else { report.leader.filter(|&it| it != node) },
            term: report.term,
            commit: report.commit,
            applied: report.applied,
            is_voter: matches!(&*report.standing, "voter" | "alone"),
        })
    }

    fn state(&self, node: u8) -> Option<(u64, u64)> {
        self.check_alive(node);
        // The index in `/state` is that of the last executed entry, which a new leader's entry does not raise.
        let applied = self.report(node)?.applied;
        let state: Value =
            serde_json::from_str(&self.get(node, "/state", crate::PATIENCE).ok()?).ok()?;
        let hash = u64::from_str_radix(state["state_hash"].as_str()?, 16).ok()?;
        (self.report(node)?.applied == applied).then_some((applied, hash))
    }

    fn start(&self, node: u8) {
        let is_running =
            lock(&self.nodes).get_mut(&node).is_some_and(|it| !it.process.has_exited());
        assert!(!is_running, "node {node} is already running. Kill it first");
        // A test may have replaced the file.
        let lacks_it = |file: Cluster| {
            file.groups.iter().flat_map(|it| &it.members).all(|it| it.id.number() != node)
        };
        if Cluster::load(&self.directory.path().join(CONFIG)).is_ok_and(lacks_it) {
            self.check_ids(&[node]);
        }
        self.adopt(node, self.spawn_node(node, ""));
    }

    fn kill(&self, node: u8) {
        let killed = lock(&self.nodes).remove(&node);
        if killed.is_none() {
            self.check_ids(&[node]);
        }
        drop(killed);
    }

    fn set_paused(&self, node: u8, paused: bool) {
        self.with_node(node, |node| {
            node.process.signal(if paused { Signal::STOP } else { Signal::CONT });
            node.is_paused = paused;
        });
    }

    fn partition(&self, side: &[u8]) -> Result<(), Error> {
        self.check_ids(side);
        let remedy = "a partition of processes needs `namespaces()` in the builder, and root";
        self.network.as_ref().ok_or(Error::Unsupported(remedy.to_owned()))?.partition(side);
        Ok(())
    }

    fn cut_power(&self, nodes: &[u8]) -> Result<(), Error> {
        self.check_ids(nodes);
        let remedy = "a power cut of processes needs `simulated_disks()` in the builder, and root";
        let disks = self.disks.as_ref().ok_or(Error::Unsupported(remedy.to_owned()))?;
        let signal = || {
            let running = lock(&self.nodes);
            nodes
                .iter()
                .flat_map(|node| running.get(node))
                .for_each(|it| it.process.signal(Signal::KILL));
        };
        disks.cut_power(nodes, signal, || nodes.iter().for_each(|&node| self.kill(node)));
        Ok(())
    }

    fn call(&self, kind: Kind, request: &[u8]) -> Result<Reply, Error> {
        let mut session = lock(&self.session);
        let client = match &mut *session {
            Some(client) => client,
            none => {
                let client = self.connect(|builder| builder);
                none.insert(client.map_err(|error| Error::NotExecuted(error.to_string()))?)
            }
        };
        match client.call(kind, request) {
            Ok(it) => {
                Ok(Reply { body: it.body.to_vec(), index: it.index, is_failed: it.is_failed() })
            }
            Err(error) if error.may_have_been_executed() => Err(Error::Unknown(error.to_string())),
            Err(error) => Err(Error::NotExecuted(error.to_string())),
        }
    }

    fn listen(&self, listen: Listen) -> Result<Listener, Error> {
        let config = lock(&self.config).clone();
        patient(&config).listen(listen, &Sources::default()).map_err(stream)
    }

    fn poll(&self, listener: &mut Listener) -> Result<Option<Event>, Error> {
        loop {
            match listener.next(Duration::ZERO).map_err(stream)? {
                None => return Ok(None),
                Some(Notification::Event(event)) => return Ok(Some(event)),
                Some(Notification::Progress { .. }) => {}
                Some(gap) => return Err(Error::Stream(format!("events are missing: {gap:?}"))),
            }
        }
    }

    fn advance(&self, time: Duration) {
        thread::sleep(time);
    }

    fn elapsed(&self) -> Duration {
        self.created.elapsed()
    }
}

fn stream(error: ListenError) -> Error {
    Error::Stream(error.to_string())
}

impl Drop for Processes {
    fn drop(&mut self) {
        let files = fs::read_dir(self.directory.path()).into_iter().flatten().flatten();
        let mut logs =
            Vec::from_iter(files.map(|file| file.path()).filter(|_| thread::panicking()));
        logs.sort();
        for path in logs.iter().filter(|path| path.extension().is_some_and(|it| it == "log")) {
            let log = String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
            let lines = Vec::from_iter(log.lines());
            eprintln!(
                "--- {}\n{}",
                path.display(),
                lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
            );
        }
    }
}
