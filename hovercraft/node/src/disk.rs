//! A node with `durability: disk`: how it begins on its folder (design HC11d), and who writes that while it serves.
//!
//! ```text
//!   network half ── writes (ring) ──► hc-log          one write and one sync for all that gathered
//!        ▲── durable, room, a snapshot wanted ── hc-files   files made ahead and used again
//!   application half ── snapshot ──► hc-checkpoint
//! ```

use core::time::Duration;
use std::path::PathBuf;
use std::time::Instant;

use dataplane::udp::Waker;
use hovercraft::application::Application;
use hovercraft::outbox::Output;
use hovercraft::replica::Replica;
use hovercraft_config::Mode;
use hovercraft_storage::{Folder, Identity, Opened, Owner, StorageError};
use r2p2::service::Service;
use tracing::info;

use crate::plan::Plan;
use crate::predecessor::take;
use crate::start_error::StartError;

mod meter;
mod port;
mod threads;

pub(crate) use meter::{DiskReport, Meter};
pub(crate) use port::DiskPort;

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
            let (now, committed) = (now(), survey.standing.committed);
            let unusable = |error: hovercraft::disk::FoundError| {
                failed(StorageError::Unusable(error.to_string()))
            };
            replica.resume(now, found).map_err(unusable)?;
            execute(now, replica, application);
            let replayed = survey.replay(&folder, |one| {
                replica
                    .found(now, committed, (one.index, one.entry), one.bytes)
                    .map(|()| execute(now, replica, application))
            });
            replayed.map_err(failed)?;
            replica.found_all().map_err(unusable)?;
        }
        replica.keep_on_disk(survey.standing.starts);
        let running = opened.start(plan.group.node.storage.snapshot_after).map_err(failed)?;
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
        let meter = Meter::new(
            path,
            running.ledger.clone(),
            plan.group.timing,
            (survey.torn > 0, folder.is_direct()),
        );
        Ok(threads::start(running, folder, meter, wake)?)
    }
}

/// What was committed before is executed again; nobody is answered (HC3b).
fn execute<S: Service + Send + 'static>(
    now: Duration,
    replica: &mut Replica,
    application: &mut Application<S>,
) {
    while let Some(output) = replica.poll_output() {
        if let Output::Command(command) = output {
            application.handle(now, 0, command, &mut |_, _, _| {});
            drop(application.take_replaced());
            replica.completed(now, application.take_completion());
        }
    }
}
