//! Finds a `restore` that accepts a snapshot and loses part of it: the restored state must give that snapshot again.
//!
//! The order of the bytes is ignored, as it is when a replay decides whether a node may start (HC18e).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use r2p2::service::{Context, Outcome, Reply, RestoreError, Service, Snapshot};

use crate::checksum::{Checksums, Counted, Sum};
use crate::snapshot_faults::{NotPassed, caught};

/// The instance of a trial restore. Clones share it, because the reader of a snapshot file consumes its service.
#[derive(Clone)]
pub struct Spare(Arc<Mutex<Instance>>);

struct Instance {
    service: Box<dyn Service + Send>,
    /// What `restore` has read.
    input: Sum,
}

impl Spare {
    pub fn new(service: Box<dyn Service + Send>) -> Self {
        Self(Arc::new(Mutex::new(Instance { service, input: Sum::default() })))
    }

    fn instance(&self) -> MutexGuard<'_, Instance> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The size of the snapshot that it has restored.
    pub fn bytes(&self) -> u64 {
        self.instance().input.bytes
    }

    /// Compares a snapshot of the restored state with the one that was restored.
    pub fn check(&self) -> Result<(), NotPassed> {
        let input = self.instance().input;
        let panicked =
            |_| NotPassed::Failed("the restored state cannot write a snapshot".to_owned());
        let output = caught(|| Sum::of(&mut *self.snapshot())).map_err(panicked)?;
        if output == input {
            return Ok(());
        }
        // A service provides a digest for comparisons if its equal states give unequal snapshots.
        let compared = caught(|| Checksums::of(self.snapshot())).map_err(panicked)?;
        if compared.letters != output.letters {
            return Ok(());
        }
        Err(NotPassed::Failed(format!(
            "`restore` loses or changes data: it read {} bytes, and the restored state gives {} different bytes",
            input.bytes, output.bytes
        )))
    }
}

impl Service for Spare {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.instance().service.execute(context, request, reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.instance().service.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let (mut instance, mut counted) = (self.instance(), Counted::new(snapshot));
        instance.service.restore(&mut counted)?;
        instance.input = counted.sum;
        Ok(())
    }
}

impl core::fmt::Debug for Spare {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Spare")
    }
}

#[cfg(test)]
mod tests {
    use r2p2::service::{SnapshotBytes, SnapshotReader};

    use super::*;

    /// Whatever it restores, its snapshot is `dump`.
    #[derive(Clone, Copy)]
    struct Fixed {
        dump: &'static [u8],
        digest: Option<&'static [u8]>,
    }

    impl Snapshot for Fixed {
        fn read(&mut self, buffer: &mut [u8]) -> usize {
            std::io::Read::read(&mut self.dump, buffer).unwrap()
        }

        fn only_compared(&mut self) {
            self.dump = self.digest.unwrap_or(self.dump);
        }
    }

    impl Service for Fixed {
        fn execute(&mut self, _: &Context, _: &[u8], _: &mut Reply<'_>) -> Outcome {
            Outcome::Done
        }

        fn snapshot(&self) -> Box<dyn Snapshot> {
            Box::new(*self)
        }

        fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
            SnapshotReader::new(snapshot).array::<3>().map(drop)
        }
    }

    fn passes(dump: &'static [u8], digest: Option<&'static [u8]>) -> bool {
        let mut spare = Spare::new(Box::new(Fixed { dump, digest }));
        spare.restore(&mut SnapshotBytes::new(b"abc".to_vec())).unwrap();
        spare.check().is_ok()
    }

    #[test]
    fn a_restored_state_must_give_the_same_bytes_in_any_order() {
        assert!(passes(b"abc", None) && passes(b"cab", None));
        assert!(!passes(b"ab", None) && !passes(b"abd", None) && !passes(b"", None));
    }

    #[test]
    fn a_service_with_a_digest_may_give_other_bytes() {
        assert!(passes(b"xyz", Some(b"digest")));
    }
}
