//! The initial state of a cluster that was started with `--restore`.

use std::sync::mpsc::{Sender, channel};

use hovercraft::snapshot::{Beginning, SnapshotError};
use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
};

/// Loads a file of `hovercraft-ctl snapshot save` into `service`. Returns its log index, for [`Options::begin`].
///
/// # Errors
///
/// If the backup is corrupt, or belongs to another service.
///
/// [`Options::begin`]: crate::Options::begin
pub fn restore_backup(service: &mut dyn Service, backup: Vec<u8>) -> Result<u64, SnapshotError> {
    let (sender, state) = channel();
    let beginning = Beginning::read(Extractor(sender), &mut SnapshotBytes::new(backup))?;
    service.restore(&mut SnapshotBytes::new(state.try_iter().flatten().collect()))?;
    Ok(beginning.head().point.index.to_wire())
}

/// Passes on the service's part of a backup. [`Beginning`] keeps the service that it has read into.
struct Extractor(Sender<Vec<u8>>);

impl Service for Extractor {
    fn execute(&mut self, _: &Context, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Failed
    }

    fn query(&self, _: &Context, _: &[u8], _: &mut Reply<'_>) -> Result<Outcome, ChangesState> {
        Ok(Outcome::Failed)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut piece = vec![0; 1 << 16];
        while let len @ 1.. = snapshot.read(&mut piece) {
            // The receiver outlives this call.
            let _ = self.0.send(piece[..len].to_vec());
        }
        Ok(())
    }
}
