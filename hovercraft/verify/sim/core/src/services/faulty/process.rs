//! What the parts of one node's process share when its service may fail.

use std::sync::Arc;

use hovercraft::snapshot::{Beginning, SnapshotError};
use hovercraft_integrity::round_trip::Spare;
use hovercraft_integrity::snapshot_faults::{FaultRecord, NotPassed, caught, may_replace_log};
use hovercraft_machine::Runtime;
use r2p2::service::Snapshot;

use super::{Bank, Case, Rule};
use crate::services::Recorder;

#[derive(Clone, Debug)]
pub(crate) struct Process {
    node: u8,
    case: Case,
    pub(crate) faults: Arc<FaultRecord>,
}

impl Process {
    pub(super) fn new(node: u8, case: Case) -> Self {
        Self { node, case, faults: FaultRecord::new(|_| {}) }
    }

    pub(crate) fn instance(&self) -> Recorder {
        let mut recorder =
            Recorder::new(Box::new(Runtime::new(Bank::new(self.node, self.case))), 1);
        recorder.faults = Some(Arc::clone(&self.faults));
        recorder
    }

    /// Runs a restore, and records its result.
    pub(crate) fn restore<T>(
        &self,
        restore: impl FnOnce() -> Result<T, SnapshotError>,
    ) -> Result<T, NotPassed> {
        let result = caught(restore).unwrap_or(Err(SnapshotError::Panicked));
        match &result {
            Ok(_) => self.faults.restored(self.faults.failures()),
            Err(error @ (SnapshotError::Service(_) | SnapshotError::Panicked)) => {
                self.faults.not_restored(&error.to_string())
            }
            Err(_) => {}
        }
        result.map_err(|error| NotPassed::Failed(error.to_string()))
    }

    fn trial(&self, snapshot: &mut dyn Snapshot) -> Result<(), NotPassed> {
        let spare = Spare::new(Box::new(self.instance()));
        self.restore(|| Beginning::read(spare.clone(), snapshot))?;
        let result = if self.case.has(Rule::RoundTrip) { spare.check().map(drop) } else { Ok(()) };
        if let Err(NotPassed::Failed(why)) = &result {
            self.faults.not_restored(why);
        }
        result
    }

    /// Restores a snapshot on trial, and returns whether it may replace the log.
    pub(crate) fn accepts(&self, snapshot: &mut dyn Snapshot) -> bool {
        let has_failed = self.faults.is_unrestorable() && self.case.has(Rule::FailureSticks);
        // The node runs short of memory after two failures.
        let trial = match self.case.has(Rule::Trials) && self.faults.failures() < 2 {
            true => self.trial(snapshot),
            false => Err(NotPassed::Skipped("no memory".to_owned())),
        };
        may_replace_log(&trial, has_failed)
    }
}
