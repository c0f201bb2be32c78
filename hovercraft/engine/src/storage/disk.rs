//! Support for `durability: disk`: startup from the data directory (HC11d), and the threads that write to it.
//!
//! ```text
//!   network half ── writes (ring) ──► hc-log          one write and one sync per batch, on up to four threads
//!        ▲── durable, free space, snapshot request ── hc-files   preallocates and reuses files
//!   application half ── snapshot ──► hc-checkpoint
//! ```
//!
//! The leader sends an append before its own sync, so all disks work in parallel. An append through an aggregator waits
//! for that sync (HC1c). The log also waits while a received snapshot is written.
//!
//! A node reads its data directory only at startup. It scans the log once, loads the snapshot, and executes the
//! remaining entries. It serves a lagging follower from memory or by a snapshot.

use core::time::Duration;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use dataplane::udp::Waker;
use hovercraft::application::Application;
use hovercraft::disk::{Found, FoundError};
use hovercraft::replica::Replica;
use hovercraft::snapshot::Beginning;
use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::{Group, Mode};
use hovercraft_storage::{Folder, Identity, Name, Opened, Owner, StorageError};
use r2p2::service::Service;
use raft_core::ids::LogIndex;
use tracing::{info, warn};

use super::replay::{Replay, read_verdicts};
use super::replay_check::Recorded;
use crate::admin_client::remedies::skip_advice;
use crate::os::predecessor::take;
use crate::plan::Plan;
use crate::plan::start_error::StartError;
use crate::service::{execution, steps};

mod copies;
mod log_threads;
mod meter;
mod port;
mod threads;

pub(crate) use meter::Meter;
pub(crate) use port::DiskPort;

const ON_TMPFS: &str = "this file system is in memory (tmpfs or ramfs), so a restart of the host would lose the log. \
    Mount the directory's volume, or choose a directory on a disk. For a test, add `allow_tmpfs: true` to the group";

const BOOTSTRAPPED_WITHOUT_KEY: &str = "it was written without a cluster key. If its cluster has no cluster key yet, \
    put the line `none` above the key in the key file (docs/reference/encryption.md). If the other nodes already \
    send with the key, put `none` below it until this node has caught up, or move the data directory aside while they \
    serve";

pub(crate) const WRITTEN_WITH_KEY: &str = "it was written under a cluster key, but cluster.ron has no key_file. Give \
    this node the cluster's current cluster.ron and key file";

const KEY_IS_LOST: &str = "If that key is lost and no node starts, run `hovercraft-node recover --output FILE \
    DIRECTORY...`, and move the directories aside. Check that cluster.ron lists no revoked client key, and start each \
    node with `--restore FILE --restore-changed-clients` (docs/operations/recovery.md)";

/// The mode in the identity of an observer's directory. No member starts on it.
pub const OBSERVER_MODE: &str = "observer";

/// What to do about corruption in an observer's directory.
pub const OBSERVER_REMEDY: &str = "If the members serve, move the directory aside, and the observer fetches the \
    state again. Otherwise save the readable part with `hovercraft-node recover --output FILE DIRECTORY`. If that \
    fails, the directory's .snapshot file is an older backup, which `hovercraft-ctl snapshot show` checks";

/// The file that marks an observer's directory of release 0.2.0, until its conversion is complete.
pub(crate) const OLD_OBSERVER_SNAPSHOT: &str = "observer.snapshot";

/// The pause after an attempt at a checkpoint that took this long, and that failed because of the service.
pub(crate) fn retry_pause(took: Duration) -> Duration {
    Duration::from_secs(1) + 10 * took
}

/// Fails for a directory that has data which only an observer can read.
pub fn refuse_unconverted(path: &Path) -> Result<(), StorageError> {
    // A member may keep a backup of that name in its own directory.
    let identity = std::fs::read_to_string(path.join(Name::Identity.to_string()));
    let is_members =
        identity.is_ok_and(|text| !text.contains(&format!("\nmode {OBSERVER_MODE}\n")));
    if is_members || !path.join(OLD_OBSERVER_SNAPSHOT).exists() {
        return Ok(());
    }
    Err(StorageError::Unusable(format!(
        "{OLD_OBSERVER_SNAPSHOT} marks this as the directory of an observer of release 0.2.0. No member can use it. \
         Start an observer on it to complete its conversion, and the tools can then read it"
    )))
}

/// Fails for a new directory on a file system in memory, unless the group allows that.
pub(crate) fn refuse_volatile(
    folder: &Folder,
    path: &Path,
    group: &Group,
) -> Result<(), StorageError> {
    let is_new = !path.join(Name::Identity.to_string()).exists();
    if is_new && folder.is_volatile() && !group.node.storage.allow_tmpfs {
        return Err(StorageError::Unusable(ON_TMPFS.to_owned()));
    }
    Ok(())
}

/// A node's data directory, locked and scanned.
#[derive(Debug)]
pub(crate) struct Disk {
    path: PathBuf,
    opened: Opened<Folder>,
    began: Instant,
}

impl Disk {
    /// Opens the plan's data directory, if it has one. The plan takes the incarnation that the directory holds.
    pub(crate) fn open(plan: &mut Plan) -> Result<Option<Self>, StartError> {
        let (group, member, began) = (&plan.group, plan.member.id, Instant::now());
        let Some(path) = plan.cluster.data_dir(group, member) else { return Ok(None) };
        let owner = Owner {
            cluster: plan.cluster.name.clone(),
            group: group.name.clone(),
            member,
            // The stored mode does not depend on the aggregator, which may be added or removed.
            mode: if group.mode == Mode::Raft { "raft" } else { "hovercraft" }.to_owned(),
            service: group.service.clone(),
        };
        let new = Identity::new(owner, plan.replica.incarnation, group.node.storage.snapshot_after);
        if path.join(super::marks::HISTORY_CONFLICT).exists() {
            let cause = StorageError::Unusable(format!(
                "a leader's log has contradicted entries that this node has committed. {}",
                crate::admin_client::remedies::HISTORY
            ));
            return Err(StartError::Storage { path, cause });
        }
        let folder = refuse_unconverted(&path).and_then(|()| take(|| Folder::take(&path)));
        let folder =
            folder.and_then(|folder| refuse_volatile(&folder, &path, group).map(|()| folder));
        match folder.and_then(|folder| hovercraft_storage::open(folder, &new)) {
            Ok(opened) => {
                plan.replica.incarnation = opened.survey.identity.incarnation;
                Ok(Some(Self { path, opened, began }))
            }
            Err(cause) => Err(StartError::Storage { path, cause }),
        }
    }

    /// Whether the directory belongs to a cluster.
    pub(crate) fn has_cluster(&self) -> bool {
        self.opened.survey.membership.is_some()
    }

    /// Whether a cluster can still bootstrap here from this snapshot. Fails if the directory holds a
    /// cluster that started from another state.
    pub(crate) fn awaits_bootstrap(&self, origin: &Beginning) -> Result<bool, StartError> {
        match &self.opened.survey.membership {
            Some(one) if ![origin.hash(), origin.proposed_hash()].contains(&one.origin) => {
                let cause = StorageError::Unusable(format!(
                    "the data directory holds cluster {:016x}, and --restore would bootstrap another one. To keep this \
                     cluster, omit --restore. To return to the snapshot, move the data directories of all nodes aside",
                    one.cluster_id
                ));
                Err(StartError::Storage { path: self.path.clone(), cause })
            }
            membership => Ok(membership.is_none()),
        }
    }

    /// Restores two new halves from the directory and starts the disk threads. `wake` wakes the network thread.
    pub(crate) fn start<S: Service + Send + 'static>(
        self,
        plan: &Plan,
        (replica, application): (&mut Replica, &mut Application<S>),
        make: impl FnOnce() -> S,
        now: impl Fn() -> Duration,
        wake: Option<Waker>,
    ) -> Result<DiskPort, StartError> {
        let Self { path, opened, began } = self;
        let failed = |cause| StartError::Storage { path: path.clone(), cause };
        let found = opened.found(make, plan.replica.seed).map_err(failed)?;
        let (survey, folder) = (opened.survey.clone(), opened.files.clone());
        if let Some(found) = found {
            let replay = Replay { now: now(), replica, application };
            replay_log(plan, (&path, &opened), found, replay).map_err(failed)?;
            if let Some(why) = copies::original(plan, replica) {
                return Err(failed(StorageError::Unusable(why)));
            }
        }
        replica.keep_on_disk(survey.standing.starts);
        let running = opened.start(plan.group.node.storage.snapshot_after).map_err(failed)?;
        if folder.is_volatile() && !plan.group.node.storage.allow_tmpfs {
            warn!(folder = %path.display(), "this file system is in memory: a power failure loses the log despite `durability: disk`");
        }
        if survey.fills_last_file() {
            warn!(next = %survey.end().file, "the log fills its last file exactly: if newer files were removed, their entries are lost");
        }
        if survey.torn > 0 {
            let end = survey.end();
            info!(file = %end.file, offset = end.offset, bytes = survey.torn, "truncated the log at a torn write, probably from a power failure");
        }
        info!(
            folder = %path.display(),
            incarnation = format_args!("{:016x}", survey.identity.incarnation.to_wire()),
            snapshot = survey.snapshot.map(|(point, _)| point.index.to_wire()),
            last = survey.standing.last.index.to_wire(),
            writes = if folder.is_direct() { "direct" } else { "through the page cache (the file system has no O_DIRECT)" },
            took_ms = began.elapsed().as_millis(),
            "{}",
            if survey.membership.is_some() { "resuming from the data directory" } else { "the data directory holds no cluster yet" }
        );
        let mut meter = Meter::new(
            path,
            running.ledger.clone(),
            plan.group.timing,
            (survey.torn > 0, folder.is_direct()),
        );
        (meter.is_volatile, meter.steps) =
            (folder.is_volatile(), Arc::clone(&plan.execution.steps));
        Ok(threads::start(running, folder, meter, plan.trials(), wake)?)
    }
}

/// Executes the entries that are known to be committed, and keeps the rest in the log.
fn replay_log<S: Service + Send + 'static>(
    plan: &Plan,
    (path, opened @ Opened { files, survey }): (&Path, &Opened<Folder>),
    found: Found,
    mut replay: Replay<'_, S>,
) -> Result<(), StorageError> {
    let unusable = |error: FoundError| {
        let had_no_key = error == FoundError::Key(KeyCheck::of(ClusterKeys::NONE.first()));
        StorageError::Unusable(if had_no_key {
            BOOTSTRAPPED_WITHOUT_KEY.to_owned()
        } else if matches!(error, FoundError::Key(_)) && plan.cluster.key_path().is_none() {
            WRITTEN_WITH_KEY.to_owned()
        } else if matches!(error, FoundError::Key(_)) {
            format!("{error}. {KEY_IS_LOST}")
        } else {
            error.to_string()
        })
    };
    if let Some(index) = execution::interrupted_at(path) {
        warn!(
            "the previous process exited while executing entry {index}. If that entry crashes the node again: {}",
            skip_advice(index)
        );
    }
    if let Err(error) = plan.execution.begin_replay(path, survey.last().index.to_wire()) {
        warn!(%error, "cannot write the file `executing`: if an entry crashes the process, its index will not be reported");
    }
    replay.resume(found).map_err(unusable)?;
    let recorded = Recorded::load(path, survey, plan);
    if recorded.is_none() && survey.standing.committed > survey.snapshot.unwrap_or_default().0.index
    {
        info!("no state was recorded for the entries of this log, so their replay is not checked");
    }
    let committed = recorded.iter().map(|it| it.index).fold(survey.standing.committed, Ord::max);
    let has_steps = plan.execution.steps.first_version.get().is_some();
    let (verdicts, decided) =
        if has_steps { read_verdicts(opened, committed)? } else { Default::default() };
    // HC29: an entry that may never end waits until this node can hear its verdict. The node has applied all entries
    // that its log ring could not have held any longer, and all up to a recorded state.
    let beyond_ring = survey.last().index.to_wire().saturating_sub(plan.replica.log_entries.into());
    let applied =
        recorded.iter().map(|it| it.index).fold(LogIndex::from_wire(beyond_ring), Ord::max);
    let safe = decided.max(applied).min(committed);
    let replayed = steps::replaying(verdicts, || {
        survey.replay(files, |one| {
            let end = if replay.replica.has_steps() { safe } else { committed };
            replay.entry(end, (one.index, one.entry), one.bytes).map_err(|it| it.to_string())?;
            plan.execution.contradiction.get().cloned().map_or(Ok(()), Err)?;
            recorded.iter().try_for_each(|it| it.check(one.index, &mut replay))
        })
    });
    plan.execution.end_replay();
    replayed?;
    replay.replica.found_all().map_err(unusable)
}
