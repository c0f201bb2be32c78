//! `GET /restore` and the commands below `/restore/`: the steps of a restore into the running cluster (design HC31).

use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft::replica::RestoreRefusal;
use hovercraft::restore::Operation;
use hovercraft::snapshot::inspect;
use hovercraft_health::restore::Refusal;
use r2p2::service::Context;
use raft_core::ids::LogIndex;

use super::routes::Routes;
use crate::admin_client::restore::{PATIENCE, digest, lack_of_memory};
use crate::control_plane::handle::unavailable;
use crate::data_path::questions::{ApplicationQuestion, NetworkQuestion, RestoreView};
use crate::http::{Answer, Request, Status, json};
use crate::os::memory::Memory;
use crate::service::trial::NotPassed;

/// The commands below `/restore/`.
pub(super) const STEPS: [&str; 6] = ["begin", "upload", "check", "hold", "commit", "cancel"];

const PAUSE: Duration = Duration::from_millis(2);

impl Routes {
    /// Answers `/restore`, or one of [`STEPS`].
    pub(super) fn restore(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        let Some(step) = request.path.strip_prefix("/restore/") else {
            return Ok(json(&self.status_with_memory()?));
        };
        // A body is read only after `admit_body`, which has used up the challenge.
        if request.body.is_empty() {
            self.authorize(request)?;
        }
        let number = |name| {
            let number = request.field(name).and_then(|it| it.parse::<u64>().ok());
            number.ok_or_else(|| {
                Answer::text(Status::BadRequest, &format!("{name} must be a number"))
            })
        };
        let (id, end) = (number("id")?, Instant::now() + PATIENCE);
        let request_step = |operation| self.request_step(&operation, end);
        let index = match step {
            "begin" => {
                let (hash, len) = (number("hash")?, number("len")?);
                if let Some(needed) = self.status_with_memory()?.lacks_memory(len) {
                    return Err(conflict(&lack_of_memory("the leader", needed)));
                }
                request_step(Operation::Begin { id, hash, len })?
            }
            "upload" => self.upload(request, (id, number("offset")?), end)?,
            "check" => return self.check_upload(id, request.has("skip-trial")),
            "hold" => request_step(Operation::Hold { id })?,
            "commit" => {
                let saved = Some(number("saved")?).filter(|&index| index > 0);
                let index = request_step(Operation::Commit { id, saved })?;
                tracing::warn!(%index, saved, "the operator restores a backup, which replaces the service's state");
                index
            }
            _ => request_step(Operation::Cancel { id })?,
        };
        loop {
            let status = self.view_restore()?.status;
            if status.decided >= index.to_wire() {
                return Ok(json(&status));
            }
            if !status.leads || Instant::now() >= end {
                return Err(later("the step is not committed yet"));
            }
            thread::sleep(PAUSE);
        }
    }

    fn view_restore(&self) -> Result<RestoreView, Answer> {
        self.handle.ask_network(NetworkQuestion::Restores).map_err(unavailable)
    }

    fn status_with_memory(&self) -> Result<hovercraft_health::restore::Status, Answer> {
        let mut status = self.view_restore()?.status;
        status.available_memory = Memory::now().map(|it| it.available);
        Ok(status)
    }

    /// Returns the index at which the step is in force.
    fn request_step(&self, operation: &Operation, end: Instant) -> Result<LogIndex, Answer> {
        loop {
            let ask = |to| NetworkQuestion::Restore(operation.clone(), to);
            match self.handle.ask_network(ask).map_err(unavailable)? {
                Ok(index) => return Ok(index),
                Err(RestoreRefusal::Busy) if Instant::now() < end => thread::sleep(PAUSE),
                Err(why @ (RestoreRefusal::NotUpgraded | RestoreRefusal::DiskFull)) => {
                    return Err(conflict(&why.to_string()));
                }
                // The next status tells the operator's tool how to continue.
                Err(why) => return Err(later(&why.to_string())),
            }
        }
    }

    /// Appends the request's body, in as many entries as it needs. Returns the index of the last one.
    fn upload(
        &self,
        request: &Request<'_>,
        (id, mut offset): (u64, u64),
        end: Instant,
    ) -> Result<LogIndex, Answer> {
        if request.field("digest") != Some(&digest(&request.body)) {
            return Err(Answer::text(Status::BadRequest, "the body does not match its digest"));
        }
        let mut index = LogIndex::ZERO;
        for bytes in request.body.chunks(self.view_restore()?.chunk_max) {
            let chunk = Operation::Chunk { id, offset, bytes: bytes.to_vec() };
            index = self.request_step(&chunk, end)?;
            offset = offset.saturating_add(bytes.len() as u64);
        }
        Ok(index)
    }

    /// Checks the bytes that the cluster has received, and lets a spare instance of the service restore them.
    fn check_upload(&self, id: u64, may_skip: bool) -> Result<Answer, Answer> {
        let status = self.view_restore()?.status;
        let upload = self.handle.ask_network(NetworkQuestion::Upload).map_err(unavailable)?;
        let upload = upload.filter(|upload| upload.id == id);
        let upload = upload.ok_or_else(|| later(&RestoreRefusal::NoUpload.to_string()))?;
        let summary = inspect(&mut upload.backup.reader()).ok();
        let summary =
            summary.filter(|it| it.whole && (it.hash, it.bytes) == (upload.hash, upload.len));
        let summary = summary.ok_or_else(|| {
            conflict(
                "the leader cannot read the uploaded backup. The file has changed during the upload, or it needs a \
                 later release",
            )
        })?;
        if status.is_behind(&summary) {
            return Err(conflict(&Refusal::BackupAhead.to_string()));
        }
        let plan = self.handle.plan();
        // Redis and the service `server` store the date as an offset from the log time.
        if summary.head.cluster_id != status.cluster_id && plan.trials().is_isolated() {
            return Err(conflict(
                "the backup comes from another cluster, so the server's date would jump ahead. Bootstrap a new \
                 cluster from it with `--restore` (docs/operations/recovery.md)",
            ));
        }
        let service = self.handle.ask_application(ApplicationQuestion::Service);
        let machine = service.map_err(unavailable)?.machine;
        let in_force = machine.as_ref().map(|it| (it.version, it.settings.as_str()));
        let context = Context { index: status.decided + 1, log_time_us: status.log_time_us };
        match plan.trials().try_backup(&upload.backup, (status.cluster_id, context), in_force) {
            Ok(()) => Ok(Answer::text(Status::Ok, "passed")),
            Err(NotPassed::Failed(why)) => Err(conflict(&format!(
                "the service {} cannot restore this backup: {why}. Check that the file comes from the same service",
                plan.group.service
            ))),
            Err(NotPassed::Skipped(_)) if may_skip => Ok(Answer::text(Status::Ok, "accepted")),
            Err(NotPassed::Skipped(why)) => Err(conflict(&format!(
                "the backup cannot be tried: {why}. Add --skip-trial to restore it untried"
            ))),
            Err(_) => Err(later("another trial is running on the node")),
        }
    }
}

fn conflict(text: &str) -> Answer {
    Answer::text(Status::Conflict, text)
}

fn later(text: &str) -> Answer {
    Answer::text(Status::ServiceUnavailable, text)
}
