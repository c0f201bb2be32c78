//! The response to `GET /noticed`: what a node has observed. These types are not public API.

use core::fmt;
use std::net::SocketAddr;

use hovercraft::wire::keys::Encryption;
use hovercraft_integrity::alarms::Divergence;
use hovercraft_integrity::comparison::Comparison;
use serde::{Deserialize, Serialize};

use crate::check::Check;
use crate::known_observers::KnownObserver;
use crate::limits::Values;
use crate::observer_states::ObserverVerdict;

/// The response to `GET /noticed`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Noticed {
    /// The bootstrap of the cluster, if this incarnation took part in it.
    pub born: Option<Bootstrap>,
    /// The comparison that found a difference, or else the latest one while this node is the leader.
    pub states: Option<Compared>,
    /// Two nodes with the same ID, while this node is the leader and receives messages from both.
    pub namesake: Option<Namesake>,
    /// The state of its disk. `None` in memory mode.
    pub disk: Option<DiskReport>,
    /// Problems with its NIC. Earlier releases do not send this field.
    #[serde(default)]
    pub nic: Vec<Problem>,
    /// The alarm that states differ. Earlier releases send none of the fields from here on.
    pub divergence: Option<Divergence>,
    /// The alarm about output. `divergence` has it too, unless there is an alarm about states.
    #[serde(default)]
    pub output_divergence: Option<Divergence>,
    /// The limits in force.
    pub limits: Option<Values>,
    /// The last entry of its log.
    pub log_end: Option<LogEnd>,
    /// Followers that lack entries which they acknowledged to this leader.
    #[serde(default)]
    pub rolled_back: Vec<u8>,
    /// A member that recently sent from an address that this node does not know for it.
    pub wrong_address: Option<(u8, SocketAddr)>,
    /// The lowest and the highest version of a state machine that the program supports.
    pub service_versions: Option<(u16, u16)>,
    /// The version and settings of a state machine, unless its thread is busy.
    pub machine: Option<MachineReport>,
    /// The last timer of a typed service that has panicked on this node.
    pub timer_panic: Option<TimerPanic>,
    /// The events of a typed service that wait for an acknowledgement.
    pub unacknowledged: Option<Unacknowledged>,
    /// Its repairs of a diverged state, if its service has an output hash.
    pub repairs: Option<Repairs>,
    /// The state of its server, if it runs the service `server`.
    pub server: Option<ServerReport>,
    /// The memory in use, if it runs the service `redis`.
    pub memory: Option<MemoryReport>,
    /// More about the service `redis`. Release 0.2.0 does not send it.
    pub redis: Option<RedisReport>,
    /// The program of the service `redis`. Release 0.3.0 does not send it.
    pub redis_program: Option<RedisProgram>,
    /// The client hosts whose replies or requests take another path because of this node.
    #[serde(default)]
    pub rerouted_hosts: u64,
    /// The members that its long packets do not reach. Earlier releases do not send it.
    #[serde(default)]
    pub narrow_paths: Vec<u8>,
    /// The observers that have recently told this node that they are stale, with their reasons.
    #[serde(default)]
    pub stale_observers: Vec<(SocketAddr, String)>,
    /// Its record of observers, including the removed ones. Earlier releases do not send it.
    #[serde(default)]
    pub observers: Vec<KnownObserver>,
    /// The entry in which its server is busy. Release 0.2.0 does not send it.
    pub slow_entry: Option<SlowEntry>,
    /// The setting `encryption` that is in force. Release 0.2.0 does not send it.
    pub encryption: Option<String>,
    /// Whether the cluster's state has raised it above the node's cluster.ron.
    #[serde(default)]
    pub is_encryption_overruled: bool,
    /// The last comparison of at least two members' states that this node has heard of.
    pub last_comparison: Option<Compared>,
    /// Why this leader's last comparison failed, unless a complete one has followed.
    pub comparison_failure: Option<String>,
    /// The time until its certificate expires, if a renewal is overdue. It is negative after the expiry.
    pub certificate_seconds_left: Option<i64>,
    /// Why it has started without its certificate.
    pub certificate_problem: Option<String>,
    /// How the service's snapshots fail. Earlier releases do not send it.
    pub snapshot_fault: Option<String>,
    /// Why its last trial restore could not run. Earlier releases do not send it.
    pub trial_obstacle: Option<String>,
    /// The entry at which its replay has reached the recorded bytes in another order.
    pub reordered_replay: Option<u64>,
    /// Whether the state of its last trial restore gave the same bytes in another order.
    #[serde(default)]
    pub reordered_restore: bool,
    /// How the state from `--restore` differs from its file.
    pub changed_backup: Option<String>,
    /// What `keys rotate` has left on this node. Earlier releases do not send it.
    #[serde(default)]
    pub rotation: RotationRecord,
    /// The usage of a key-value store. Release 0.4.1 sends none of the fields from here on.
    pub store: Option<StoreReport>,
    /// The last verdict that it has received on each observer.
    #[serde(default)]
    pub observer_verdicts: Vec<ObserverVerdict>,
    /// The IDs in the cluster.ron that its next start would read.
    pub listed_members: Option<Vec<u8>>,
}

/// The metrics of a key-value store that `health` uses.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct StoreReport {
    pub keys: u64,
    pub bytes: u64,
    pub capacity_keys: u64,
    pub capacity_bytes: u64,
}

/// A node's record of key rotations. It names keys by their check values.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct RotationRecord {
    /// The new key of an unfinished rotation.
    pub target: Option<String>,
    pub retired: Vec<String>,
    /// Whether the node ignores its key file.
    pub is_file_outdated: bool,
}

impl Noticed {
    /// The setting `encryption`, as cluster.ron spells it. A node of release 0.2.0 cannot encrypt.
    pub(crate) fn encryption_word(&self) -> &str {
        self.encryption.as_deref().unwrap_or(encryption_word(Encryption::Off))
    }

    pub(crate) fn has_encryption(&self, setting: Encryption) -> bool {
        self.encryption_word() == encryption_word(setting)
    }
}

/// A value of the setting `encryption`, as cluster.ron spells it.
pub fn encryption_word(encryption: Encryption) -> &'static str {
    match encryption {
        Encryption::Off => "off",
        Encryption::Preferred => "preferred",
        _ => "required",
    }
}

/// An entry that takes long on a node of the service `server` (HC29).
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct SlowEntry {
    /// Its log index.
    pub index: u64,
    /// The time since the slow step began.
    pub elapsed_ms: u64,
    /// The server's CPU time in that step.
    pub cpu_ms: u64,
    /// The setting `abort_after`.
    pub limit_ms: Option<u64>,
    /// Whether it has ended on this node, and waits for the leader.
    pub has_ended: bool,
    /// Why it cannot be aborted.
    pub obstacle: Option<String>,
}

impl SlowEntry {
    /// What happens next, and what an operator can do.
    #[must_use]
    pub fn advice(&self) -> String {
        const COMMAND: &str = "`hovercraft-ctl server abort` closes all connections, and restarts the server on its \
                               files as they were before the entry";
        match (&self.obstacle, self.limit_ms) {
            (Some(obstacle), _) => format!("It cannot be aborted, because {obstacle}"),
            _ if self.has_ended => {
                "It has ended here, and waits until the leader has ended it too".to_owned()
            }
            (None, Some(limit_ms)) => {
                format!(
                    "It is aborted after {} s of CPU time. To end it now: {COMMAND}",
                    limit_ms / 1_000
                )
            }
            (None, None) => format!("Wait, or end it: {COMMAND}"),
        }
    }
}

/// The metrics of the service `redis` that `health` uses, in bytes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct MemoryReport {
    /// 0 is no limit.
    pub limit: u64,
    pub used: u64,
    pub evictable: u64,
}

/// The real memory of a node's Redis server, and the state of an import.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct RedisReport {
    pub resident_bytes: u64,
    pub has_import_failed: bool,
    /// 0 without an import.
    pub import_idle_seconds: u64,
}

/// The running and the installed Redis program of a node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct RedisProgram {
    /// The flavor and version, such as `Redis 7.0.15`.
    pub running: String,
    /// `None` if the installed program cannot be used.
    pub installed: Option<String>,
    /// Why it cannot be used.
    pub install_problem: Option<String>,
    /// Whether it is another release, or another build of the running release.
    pub differs: bool,
    /// Whether it has the flavor and the minor version of the running one.
    pub is_same_series: bool,
    /// Why the data directory has no working copy of the running program.
    pub copy_problem: Option<String>,
}

/// The metrics of the service `server` that `health` uses.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ServerReport {
    pub is_listening: bool,
    pub starts: u64,
    /// Exits that no restart asked for.
    pub crashes: u64,
    /// Those of them that were aborts. Release 0.2.0 does not send it.
    #[serde(default)]
    pub aborts: u64,
}

/// What a node has done about its own divergence since it started (HC26).
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Repairs {
    pub completed: u64,
    /// The index of the snapshot that the last repair installed.
    pub index: u64,
    /// The file with the last diverged state.
    pub image: Option<String>,
    /// Why the present diverged state could not be saved. The repair waits for that.
    pub save_failure: Option<String>,
}

/// The last entry of a log. The greater value belongs to the more advanced log.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[non_exhaustive]
pub struct LogEnd {
    pub term: u64,
    pub index: u64,
}

impl LogEnd {
    pub fn new(term: u64, index: u64) -> Self {
        Self { term, index }
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Bootstrap {
    /// 16 hex digits.
    pub cluster_id: String,
    /// The cluster was bootstrapped without a snapshot.
    pub empty: bool,
    pub seconds_ago: u64,
}

impl Bootstrap {
    pub fn new(cluster_id: u64, empty: bool, seconds_ago: u64) -> Self {
        Self { cluster_id: format!("{cluster_id:016x}"), empty, seconds_ago }
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Compared {
    pub seconds_ago: u64,
    #[serde(flatten)]
    pub comparison: Comparison,
}

impl Compared {
    pub fn new(seconds_ago: u64, comparison: Comparison) -> Self {
        Self { seconds_ago, comparison }
    }
}

/// The disk's status in `GET /noticed`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct DiskReport {
    pub folder: String,
    /// A [`hovercraft::disk::Room`].
    pub full: u8,
    pub free_bytes: Option<u64>,
    /// Space needed for the next snapshot and for the log until then.
    pub wanted_bytes: u64,
    /// The longest sync of the last minute, if the disk counts as slow.
    pub slow_ms: Option<u64>,
    /// Its file system is in memory. Earlier releases do not send it.
    #[serde(default)]
    pub volatile: bool,
    /// The last entry that the snapshot on disk covers. Earlier releases do not send it.
    #[serde(default)]
    pub snapshot_index: u64,
}

/// The response to `GET /service` on a node that runs a state machine.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct MachineReport {
    /// The lowest and the highest version that the program supports.
    pub supports: (u16, u16),
    /// The version and the settings in force.
    pub version: u16,
    pub settings: String,
    /// Whether `settings` is a placeholder, because the request was not an operator's.
    #[serde(default)]
    pub settings_hidden: bool,
    /// Whether the last change of either has panicked on this node.
    #[serde(default)]
    pub configure_panicked: bool,
    /// The applied index at the time of this report, or 0 if it is not known.
    #[serde(default)]
    pub applied: u64,
    /// The last change that this node has executed since it loaded a snapshot, or 0.
    #[serde(default)]
    pub change_index: u64,
    /// The last change that it has undone since then, or 0.
    #[serde(default)]
    pub undone_index: u64,
}

/// How full a stream is that keeps its events until they are acknowledged.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Unacknowledged {
    pub bytes: u64,
    /// The size at which calls are rejected.
    pub bytes_max: u64,
}

/// A timer that has panicked, and was dropped.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct TimerPanic {
    /// The name of its method.
    pub timer: String,
    pub index: u64,
    /// The log time since then.
    pub seconds_ago: u64,
}

/// Something that is wrong with the NIC.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// The name of a [`Check`].
    pub(crate) check: String,
    pub trouble: String,
    pub remedy: String,
}

impl Problem {
    pub fn new(check: Check, trouble: String, remedy: &str) -> Self {
        Self { check: check.name().to_owned(), trouble, remedy: remedy.to_owned() }
    }

    pub fn check(&self) -> Check {
        Check::named(&self.check)
    }
}

/// Two nodes with the same ID.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Namesake {
    pub node: u8,
    /// The member's address.
    pub member: SocketAddr,
    /// The other node's address.
    pub other: SocketAddr,
}

impl Namesake {
    pub const REMEDY: &str =
        "stop the second node, or give it its own ID (in --id and cluster.ron)";

    pub fn new(node: u8, member: SocketAddr, other: SocketAddr) -> Self {
        Self { node, member, other }
    }
}

impl fmt::Display for Namesake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, member, other } = self;
        write!(
            f,
            "two nodes have the ID {node}: the running member at {member}, and a node at {other} that is waiting to replace it"
        )
    }
}
