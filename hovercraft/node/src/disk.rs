//! A node with `durability: disk`: how it begins on its folder (design HC11d), and who writes that while it serves.
//!
//! ```text
//!   network half ── writes (ring) ──► hc-log          one write and one sync for all that gathered
//!        ▲── durable, room, a snapshot wanted ── hc-files   files made ahead and used again
//!   application half ── snapshot ──► hc-checkpoint
//! ```

use core::time::Duration;
use std::path::{Path, PathBuf};
use std::time::Instant;

use dataplane::udp::Waker;
use hovercraft::application::Application;
use hovercraft::disk::{Found, FoundError};
use hovercraft::replica::Replica;
use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::Mode;
use hovercraft_storage::{Folder, Identity, Opened, Owner, StorageError};
use r2p2::service::Service;
use tracing::{info, warn};

use crate::execution;
use crate::plan::Plan;
use crate::predecessor::take;
use crate::recovery::skip_advice;
use crate::replay::Replay;
use crate::start_error::StartError;

mod copies;
mod meter;
mod port;
mod threads;

pub(crate) use meter::{DiskReport, Meter};
pub(crate) use port::DiskPort;

const NOT_MOUNTED: &str = "the directory does not exist, and `require_data_dir` is set: is its volume mounted? For a new node, or \
    one whose data is lost, create the directory";

const BORN_WITHOUT_KEY: &str = "its cluster has no cluster key, and cannot get one in place. Take `key_file` out of cluster.ron to start \
    it again. To add a key, save a backup and restore it into empty directories (docs/operations/recovery.md)";

/// A node's folder, locked and read.
#[derive(Debug)]
pub(crate) struct Disk {
    path: PathBuf,
    opened: Opened<Folder>,
    began: Instant,
}

impl Disk {
    /// The plan's folder, if it has one; the plan is of the life that it holds from now on.
    pub(crate) fn open(plan: &mut Plan) -> Result<Option<Self>, StartError> {
        let (group, member, began) = (&plan.group, plan.member.id, Instant::now());
        let Some(path) = plan.cluster.data_dir(group, member) else { return Ok(None) };
        let owner = Owner {
            cluster: plan.cluster.name.clone(),
            group: group.name.clone(),
            member,
            // An aggregator may come and go.
            mode: if group.mode == Mode::Raft { "raft" } else { "hovercraft" }.to_owned(),
            service: group.service.clone(),
        };
        let new = Identity::new(owner, plan.replica.incarnation, group.node.storage.snapshot_after);
        if group.node.storage.require_data_dir && !path.exists() {
            let cause = StorageError::Unusable(NOT_MOUNTED.to_owned());
            return Err(StartError::Storage { path, cause });
        }
        let folder = take(|| Folder::take(&path));
        match folder.and_then(|folder| hovercraft_storage::open(folder, &new)) {
            Ok(opened) => {
                plan.replica.incarnation = opened.survey.identity.incarnation;
                Ok(Some(Self { path, opened, began }))
            }
            Err(cause) => Err(StartError::Storage { path, cause }),
        }
    }

    /// Whether a cluster may still be born here from the snapshot with this hash; an error when the folder has one that began otherwise.
    pub(crate) fn awaits_birth(&self, origin: u64) -> Result<bool, StartError> {
        match &self.opened.survey.membership {
            Some(one) if one.origin != origin => {
                let cause = StorageError::Unusable(format!(
                    "this folder has cluster {:016x}, and --restore would begin another one. To go on with it, leave --restore out; to go back \
                     to the snapshot, move the folders of all nodes aside",
                    one.cluster_id
                ));
                Err(StartError::Storage { path: self.path.clone(), cause })
            }
            membership => Ok(membership.is_none()),
        }
    }

    /// Brings two fresh halves to where the folder stands, and starts those who write it. `wake` ends the network thread's sleep.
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
        if folder.is_volatile() {
            warn!(folder = %path.display(), "this file system is in memory: a power cut loses the log, despite `durability: disk`");
        }
        if survey.fills_last_file() {
            warn!(next = %survey.end().file, "the log fills its last file exactly: if newer files were removed, their entries are lost");
        }
        if survey.torn > 0 {
            let end = survey.end();
            info!(file = %end.file, offset = end.offset, bytes = survey.torn, "the last write was torn, as by a power cut: the log is cut there");
        }
        info!(
            folder = %path.display(),
            incarnation = format_args!("{:016x}", survey.identity.incarnation.to_wire()),
            snapshot = survey.snapshot.map(|(point, _)| point.index.to_wire()),
            last = survey.standing.last.index.to_wire(),
            writes = if folder.is_direct() { "direct" } else { "through the page cache, for the file system has no O_DIRECT" },
            took_ms = began.elapsed().as_millis(),
            "{}",
            if survey.membership.is_some() { "going on from the folder" } else { "the folder has no cluster yet" }
        );
        let mut meter = Meter::new(
            path,
            running.ledger.clone(),
            plan.group.timing,
            (survey.torn > 0, folder.is_direct()),
        );
        meter.is_volatile = folder.is_volatile();
        Ok(threads::start(running, folder, meter, wake)?)
    }
}

/// Executes the entries that are known to be committed, and keeps the rest in the log.
fn replay_log<S: Service + Send + 'static>(
    plan: &Plan,
    (path, Opened { files, survey }): (&Path, &Opened<Folder>),
    found: Found,
    mut replay: Replay<'_, S>,
) -> Result<(), StorageError> {
    let unusable = |error: FoundError| {
        let had_no_key = error == FoundError::Key(KeyCheck::of(ClusterKeys::NONE.first()));
        StorageError::Unusable(if had_no_key {
            BORN_WITHOUT_KEY.to_owned()
        } else {
            error.to_string()
        })
    };
    if let Some(index) = execution::interrupted_at(path) {
        warn!(
            "the last process ended while executing entry {index}. If that entry ends it again: {}",
            skip_advice(index)
        );
    }
    if let Err(error) = plan.execution.begin_replay(path, survey.last().index.to_wire()) {
        warn!(%error, "cannot write the file `executing`: an entry that ends the process will not be named");
    }
    replay.resume(found).map_err(unusable)?;
    let committed = survey.standing.committed;
    survey.replay(files, |one| replay.entry(committed, (one.index, one.entry), one.bytes))?;
    plan.execution.end_replay();
    replay.replica.found_all().map_err(unusable)
}
