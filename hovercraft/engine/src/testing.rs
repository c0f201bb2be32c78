//! Clusters for this crate's tests: text of a file, nodes in this process.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use hovercraft::limits::Limits;
use hovercraft::snapshot::SnapshotHead;
use hovercraft::wire::{self, GroupConfig, MemberAddress};
use hovercraft_config::Cluster;
use kv::Kv;
use r2p2::service::{ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot};
use raft_core::SnapshotPoint;
use raft_core::entry::Configuration;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, Term};
use tempfile::TempDir;

/// For clients without a session, which repeat a write only within the plain window. Under the default limits, a stall
/// of the machine can outlast both a request and its retries.
pub(crate) const PATIENT_LIMITS: &str =
    "limits: (unordered_expiry: \"1s\", answer_ttl: \"1900ms\", plain_window: \"3s\")";

/// A temporary directory, which is removed on drop.
#[derive(Debug)]
pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// The group fields that put the nodes' data directories here.
    pub(crate) fn disks(&self) -> String {
        format!("durability: disk, data_dir: {:?}", self.path().join("{id}"))
    }

    pub(crate) fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path().join(name);
        std::fs::write(&path, text).unwrap();
        // It may be a key file.
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(&path, mode).unwrap();
        path
    }
}

/// A store that calls a function before each write.
pub(crate) struct DelayedKv<F>(Kv, Arc<F>);

/// A factory of stores whose writes wait until `delay` returns.
pub(crate) fn delayed_kv<F: Fn()>(delay: F) -> impl Fn() -> DelayedKv<F> {
    let delay = Arc::new(delay);
    move || DelayedKv(Kv::default(), Arc::clone(&delay))
}

impl<F: Fn()> Service for DelayedKv<F> {
    fn execute(&mut self, at: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.1();
        self.0.execute(at, request, reply)
    }

    fn query(
        &self,
        at: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.0.query(at, request, reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

/// The text of a file with one group: `nodes` members on loopback addresses that no other call gives, and `fields`.
pub(crate) fn text(nodes: u8, fields: &str) -> String {
    let [third, fourth] = hovercraft_testkit::os::reserve_network();
    let net = format!("127.{third}.{fourth}");
    let members: Vec<String> = (1..=nodes)
        .map(|id| format!("(id: {id}, data: \"{net}.{id}:8100\", admin: \"{net}.{id}:9100\")"))
        .collect();
    let multicast = format!("239.{third}.{fourth}.9:8100");
    format!("(groups: [(members: [{}], multicast: \"{multicast}\", {fields})])", members.join(", "))
}

/// [`text`], read.
pub(crate) fn cluster(nodes: u8, fields: &str) -> Cluster {
    read(&text(nodes, fields))
}

pub(crate) fn read(text: &str) -> Cluster {
    let path = PathBuf::from("/nowhere/cluster.ron");
    Cluster::from_str_at(&path, text).unwrap_or_else(|error| panic!("{error}"))
}

/// The head of a snapshot of term 1, with one voter.
pub(crate) fn snapshot_head(cluster_id: u64, index: u64, panicked: bool) -> SnapshotHead {
    let (id, at) = (NodeId::new(1).unwrap(), "10.0.0.1:8000".parse().unwrap());
    let configuration = Configuration {
        epoch: LogIndex::from_wire(2),
        voters: vec![Member { id, incarnation: Incarnation::from_wire(7) }],
        data: GroupConfig {
            limits: Limits::default(),
            addresses: vec![MemberAddress { id, data: at, admin: at }],
            name: "test".into(),
            wrapped_hash_key: wire::WrappedHashKey::default(),
        },
        outgoing: Vec::new(),
        learners: Vec::new(),
    };
    let (term, index) = (Term::from_wire(1), LogIndex::from_wire(index));
    let point = SnapshotPoint { known_in: term, index, term, configuration };
    SnapshotHead { cluster_id, point, stamp_us: 0, panicked: panicked.then_some(index) }
}
