//! Finds a `restore` that accepts a snapshot and loses part of it: the restored state must give that snapshot again.
//!
//! The same bytes in another order are no failure, as in the check of a replay (HC18e).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use r2p2::service::{Context, Outcome, Reply, RestoreError, Service, Snapshot};

use crate::checksum::{Checksums, Counted};
use crate::snapshot_faults::{NotPassed, caught};

/// How the bytes of a restored state are ordered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Order {
    Kept,
    Changed,
}

/// Calls `restore`, and returns the checksums of what it has read.
pub fn restore(
    service: &mut dyn Service,
    snapshot: &mut dyn Snapshot,
) -> Result<Checksums, RestoreError> {
    let mut counted = Counted::new(snapshot);
    service.restore(&mut counted).map(|()| counted.checksums())
}

/// Compares a snapshot of a restored state with the one that was restored.
pub fn check(service: &dyn Service, input: Checksums) -> Result<Order, String> {
    let panicked = |_| "the restored state cannot write a snapshot".to_owned();
    let output = caught(|| Checksums::of_bytes(&mut *service.snapshot())).map_err(panicked)?;
    if output == input {
        return Ok(Order::Kept);
    }
    // A service provides a digest for comparisons if its equal states give unequal snapshots.
    let compared = caught(|| Checksums::of(service.snapshot())).map_err(panicked)?;
    if compared.letters != output.letters {
        return Ok(Order::Kept);
    }
    if output.letters == input.letters {
        return Ok(Order::Changed);
    }
    Err(format!(
        "`restore` loses or changes data: it read {} bytes, and the restored state gives {} different bytes",
        input.bytes, output.bytes
    ))
}

/// The instance of a trial restore. Clones share it, because the reader of a snapshot file consumes its service.
#[derive(Clone)]
pub struct Spare(Arc<Mutex<Instance>>);

struct Instance {
    service: Box<dyn Service + Send>,
    /// What `restore` has read.
    input: Checksums,
}

impl Spare {
    pub fn new(service: Box<dyn Service + Send>) -> Self {
        Self(Arc::new(Mutex::new(Instance { service, input: Checksums::default() })))
    }

    fn instance(&self) -> MutexGuard<'_, Instance> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The size of the snapshot that it has restored.
    pub fn bytes(&self) -> u64 {
        self.instance().input.bytes
    }

    /// See [`check`].
    pub fn check(&self) -> Result<Order, NotPassed> {
        let instance = self.instance();
        check(&*instance.service, instance.input).map_err(NotPassed::Failed)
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
        let mut instance = self.instance();
        instance.input = restore(&mut *instance.service, snapshot)?;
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

    fn order(dump: &'static [u8], digest: Option<&'static [u8]>) -> Option<Order> {
        let mut spare = Spare::new(Box::new(Fixed { dump, digest }));
        spare.restore(&mut SnapshotBytes::new(b"abc".to_vec())).unwrap();
        spare.check().ok()
    }

    #[test]
    fn a_restored_state_must_give_the_same_bytes_in_any_order() {
        assert_eq!(order(b"abc", None), Some(Order::Kept));
        assert_eq!(order(b"cab", None), Some(Order::Changed));
        assert_eq!([order(b"ab", None), order(b"abd", None), order(b"", None)], [None; 3]);
    }

    #[test]
    fn a_service_with_a_digest_may_give_other_bytes() {
        assert_eq!(order(b"xyz", Some(b"digest")), Some(Order::Kept));
    }
}
