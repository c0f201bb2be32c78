//! Records whether the service's snapshots work, for `hovercraft-ctl health` and `/metrics`.
//!
//! Invariants:
//! - F1. A panic in `Service::snapshot` never unwinds the service's thread. The returned reader unwinds instead, so
//!   every consumer handles one kind of failure, with [`caught`] or [`read`].
//! - F2. Only a snapshot or a restore that began after a failure clears it.
//! - F3. A fault does not quote a panic, whose message may contain client data. The log has it.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use r2p2::service::{Snapshot, SnapshotBytes};

const NOT_WRITTEN: &str = "the service failed to write its snapshot. The node's log has the cause";

/// Runs code that reads a snapshot. A service's reader can only report a failure by unwinding.
pub fn caught<T>(reading: impl FnOnce() -> T) -> Result<T, &'static str> {
    catch_unwind(AssertUnwindSafe(reading)).map_err(|_| NOT_WRITTEN)
}

/// [`Snapshot::read`], with an error if the service fails.
pub fn read(snapshot: &mut dyn Snapshot, buffer: &mut [u8]) -> std::io::Result<usize> {
    caught(|| snapshot.read(buffer)).map_err(std::io::Error::other)
}

/// Why a snapshot has not passed a trial.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum NotPassed {
    /// The service cannot restore it.
    Failed(String),
    /// The trial cannot run.
    Skipped(String),
    /// Another trial is running, or the caller has ended this one.
    Interrupted(&'static str),
}

/// Whether a checkpoint may replace the log after this trial. `has_failed` means that the last restore has failed.
pub fn may_replace_log(trial: &Result<(), NotPassed>, has_failed: bool) -> bool {
    match trial {
        Ok(()) => true,
        Err(NotPassed::Skipped(_)) => !has_failed,
        Err(NotPassed::Failed(_) | NotPassed::Interrupted(_)) => false,
    }
}

/// Shared by all instances of a node's service.
#[derive(Debug)]
pub struct FaultRecord {
    faults: Mutex<Faults>,
    log: fn(Change<'_>),
}

/// An event for the node's log.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Change<'a> {
    CannotWrite,
    WritesAgain,
    CannotRestore(&'a str),
}

#[derive(Debug, Default)]
struct Faults {
    failures: u64,
    /// The highest purpose for which a snapshot could not be written.
    unwritten: Option<Purpose>,
    /// Why a snapshot could not be restored.
    unrestored: Option<String>,
}

/// A service may write only a digest for a comparison. Its success then says nothing about whole snapshots.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Purpose {
    Comparison,
    Restore,
}

impl FaultRecord {
    pub fn new(log: fn(Change<'_>)) -> Arc<Self> {
        Arc::new(Self { faults: Mutex::default(), log })
    }

    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a snapshot whose reader records its success or failure.
    pub fn watch(self: &Arc<Self>, take: impl FnOnce() -> Box<dyn Snapshot>) -> Box<dyn Snapshot> {
        let earlier_failures = self.failures();
        let snapshot =
            catch_unwind(AssertUnwindSafe(take)).unwrap_or_else(|panic| Box::new(Failed(panic)));
        Box::new(Reader {
            snapshot,
            faults: Arc::clone(self),
            earlier_failures,
            purpose: Purpose::Restore,
        })
    }

    /// What the service cannot do, while a fault is open.
    pub fn inability(&self) -> Option<String> {
        let faults = self.faults();
        let unwritten = faults.unwritten.map(|_| "write a snapshot".to_owned());
        unwritten.or_else(|| Some(format!("restore a snapshot: {}", faults.unrestored.as_ref()?)))
    }

    pub fn failures(&self) -> u64 {
        self.faults().failures
    }

    pub fn is_unrestorable(&self) -> bool {
        self.faults().unrestored.is_some()
    }

    pub fn not_restored(&self, why: &str) {
        let mut faults = self.faults();
        faults.failures += 1;
        let before = faults.unrestored.replace(why.to_owned());
        drop(faults);
        if before.is_none() {
            (self.log)(Change::CannotRestore(why));
        }
    }

    /// Records a restore that began after this many failures (F2).
    pub fn restored(&self, earlier_failures: u64) {
        let mut faults = self.faults();
        if faults.failures == earlier_failures {
            faults.unrestored = None;
        }
    }
}

/// F1.
struct Failed(Box<dyn Any + Send>);

impl Snapshot for Failed {
    fn read(&mut self, _: &mut [u8]) -> usize {
        resume_unwind(core::mem::replace(&mut self.0, Box::new(())))
    }
}

struct Reader {
    snapshot: Box<dyn Snapshot>,
    faults: Arc<FaultRecord>,
    /// F2.
    earlier_failures: u64,
    purpose: Purpose,
}

impl Reader {
    fn record_failure(&self) {
        let mut faults = self.faults.faults();
        let before = faults.unwritten;
        faults.failures += 1;
        faults.unwritten = before.max(Some(self.purpose));
        drop(faults);
        if before.is_none() {
            (self.faults.log)(Change::CannotWrite);
        }
    }

    fn record_success(&self) {
        let mut faults = self.faults.faults();
        let is_newer = faults.failures == self.earlier_failures;
        let cleared = faults.unwritten.take_if(|failed| is_newer && *failed <= self.purpose);
        drop(faults);
        if cleared.is_some() {
            (self.faults.log)(Change::WritesAgain);
        }
    }
}

impl Snapshot for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let len =
            catch_unwind(AssertUnwindSafe(|| self.snapshot.read(buffer))).unwrap_or_else(|panic| {
                self.record_failure();
                resume_unwind(panic)
            });
        if len == 0 && !buffer.is_empty() {
            // This releases the captured state, even if the consumer has more to do.
            self.snapshot = Box::new(SnapshotBytes::default());
            self.record_success();
        }
        len
    }

    fn only_compared(&mut self) {
        self.purpose = Purpose::Comparison;
        self.snapshot.only_compared();
    }

    fn make_backup(&mut self) {
        self.snapshot.make_backup();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f2_neither_an_older_snapshot_nor_a_digest_clears_a_fault() {
        let faults = FaultRecord::new(|_| {});
        let good = || faults.watch(|| Box::new(SnapshotBytes::default()));
        let older = good();
        assert!(read(&mut *faults.watch(|| resume_unwind(Box::new(()))), &mut [0]).is_err());
        let mut digest = good();
        digest.only_compared();
        for (mut snapshot, stays_open) in [(older, true), (digest, true), (good(), false)] {
            assert_eq!(snapshot.read(&mut [0]), 0);
            assert_eq!(faults.inability().is_some(), stays_open);
        }
    }
}
