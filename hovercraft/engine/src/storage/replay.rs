//! Executes a stored log on a replica that sends nothing: at a start, and for a recovery.

use core::time::Duration;

use hovercraft::application::Application;
use hovercraft::disk::{Found, FoundError};
use hovercraft::entry::ENTRY_LEN;
use hovercraft::replica::Replica;
use hovercraft::snapshot::Taken;
use hovercraft::verdict::Verdicts;
use hovercraft_storage::{Folder, Opened, StorageError};
use r2p2::service::Service;
use raft_core::ids::LogIndex;

use crate::os::wall_clock;
use crate::plan::Plan;

/// Creates both halves of a node, around a service in its initial state.
pub(crate) fn new_halves<S: Service + 'static>(
    plan: &Plan,
    service: S,
    now: Duration,
) -> (Replica, Application<S>) {
    // It belongs to `now`, and the replica takes a while to allocate.
    let date_us = wall_clock::date_us();
    let mut replica = Replica::new(plan.replica.clone(), now);
    if let Some(machine) = service.machine_info() {
        replica.undo_failed_changes();
        replica.set_wall_clock(now, date_us);
        replica.set_machine(now, machine, plan.group.settings.as_deref().unwrap_or_default());
    }
    plan.execution.steps.first_version.get().inspect(|&&version| replica.enable_steps(version));
    (replica, Application::new(service, plan.application))
}

/// The verdicts of a stored log, and the last entry that those up to `committed` decide (HC29).
pub(crate) fn read_verdicts(
    Opened { files, survey }: &Opened<Folder>,
    committed: LogIndex,
) -> Result<(Verdicts, LogIndex), StorageError> {
    let (mut verdicts, mut decided) = (Verdicts::default(), LogIndex::ZERO);
    survey.replay(files, |one| {
        verdicts.read(one.entry);
        decided = if one.index <= committed { verdicts.decided() } else { decided };
        Ok::<(), String>(())
    })?;
    Ok((verdicts, decided))
}

/// Two new halves. They do not reply to clients (HC3b).
pub(crate) struct Replay<'a, S> {
    pub(crate) now: Duration,
    pub(crate) replica: &'a mut Replica,
    pub(crate) application: &'a mut Application<S>,
}

impl<S: Service + Send + 'static> Replay<'_, S> {
    /// Installs the snapshot, if there is one.
    pub(crate) fn resume(&mut self, found: Found) -> Result<(), FoundError> {
        self.replica.resume(self.now, found).map(|()| self.execute())
    }

    /// Appends the next entry, and executes it if it is at or below `committed`.
    pub(crate) fn entry(
        &mut self,
        committed: LogIndex,
        entry: (LogIndex, &[u8; ENTRY_LEN]),
        bytes: &[u8],
    ) -> Result<(), FoundError> {
        self.replica.found(self.now, committed, entry, bytes).map(|()| self.execute())
    }

    /// The state after the entries that were executed.
    pub(crate) fn snapshot(&mut self) -> Result<Taken, String> {
        if self.application.is_stopped() {
            let index = self.application.applied().to_wire();
            return Err(format!(
                "the service panics at entry {index}. Fix the service, or: {}. A change of the version or the \
                 settings cannot be skipped. To leave it and all later entries out, give `--until {}` instead",
                crate::admin_client::remedies::skip_advice(index),
                index.saturating_sub(1)
            ));
        }
        self.replica.save_snapshot().map_err(|_| "the log has no entry to save")?;
        self.execute();
        self.application
            .take_snapshot()
            .ok_or_else(|| "the service panics in `snapshot`".to_owned())
    }

    fn execute(&mut self) {
        self.execute_with(|_| {});
    }

    /// Executes the replica's commands, and calls `after` after each one.
    pub(crate) fn execute_with(&mut self, mut after: impl FnMut(&Application<S>)) {
        while let Some(command) = self.replica.poll_command() {
            self.application.handle_command(self.now, 0, command, &mut |_, _, _| {});
            drop(self.application.take_replaced());
            after(self.application);
            if let Some(status) = self.application.poll_machine_status() {
                self.replica.set_machine_status(status);
            }
            self.replica.completed(self.now, self.application.take_completion());
        }
        // Nobody receives the packets.
        while self.replica.poll_output().is_some() {}
    }
}
