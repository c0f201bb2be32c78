//! Trial restores: a spare instance of the service restores a snapshot, and must give that snapshot again
//! (docs/reference/snapshots.md).
//!
//! ```text
//!   checkpoint, backup or probe ── blocks ──► hc-trial
//! ```
//!
//! Invariants:
//! - T1. A node has at most one spare instance for trial restores.
//! - T2. A trial starts only if the node and its servers could double their memory. It ends if only [`RESERVE`] is left,
//!   or if its files would take more than half of the free space.
//! - T3. A `restore` that hangs blocks no other thread for good. Time is counted in polls, so a pause of the whole
//!   process is no hang.
//! - T4. After a failed restore, only a checkpoint that passes its trial is accepted.
//! - T5. The trials of checkpoints take one part in [`SHARE`] of the time. An early checkpoint is postponed, as far as
//!   the log may grow. Sampled trials take one part in [`SAMPLED_SHARE`], and leave an early checkpoint untried.

use core::fmt;
use core::time::Duration;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use crossbeam_channel::{self as channel, SendTimeoutError, Sender};
use hovercraft::snapshot::{BLOCK_LEN, SnapshotError};
use hovercraft_integrity::round_trip::{Order, Spare};
pub(crate) use hovercraft_integrity::snapshot_faults::NotPassed;
use hovercraft_integrity::snapshot_faults::may_replace_log;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use r2p2::service::Snapshot;
use rustix::time::{ClockId, clock_gettime};
use tracing::warn;

use self::spare::{Blocks, Isolated, restore};
use super::Make;
use super::execution::{AnyService, Execution};
use super::profile::TrialRestores;
use super::snapshot_faults::read;
use crate::admin_client::size;
use crate::http::metrics::{count, describe};
use crate::os::ffi;
use crate::os::memory::{self, Memory};

mod backup;
mod settings;
pub(crate) mod spare;
#[cfg(test)]
mod tests;

const SKIP_VARIABLE: &str = "HOVERCRAFT_SKIP_TRIAL_RESTORES";
const EVERY_VARIABLE: &str = "HOVERCRAFT_TRY_EVERY_SNAPSHOT";

/// T2, in bytes. The available memory is checked each time that `CHECK_EVERY` bytes were passed on.
const RESERVE: u64 = 64 << 20;
const CHECK_EVERY: u64 = 1 << 20;

/// A stack overflow would end the process. This exceeds the stack of every other thread that restores.
const STACK_BYTES: usize = 64 << 20;

const BLOCKS_WAITING: usize = 16;
const POLL: Duration = Duration::from_millis(5);

/// How long a trial waits for an earlier one.
const BUSY_WAIT: Duration = Duration::from_secs(5);

/// A `restore` hangs if it neither reads nor returns for this long, plus a microsecond for each byte that it got.
const HANG_AFTER: Duration = Duration::from_secs(60);

/// T5.
const SHARE: u32 = 100;
const SAMPLED_SHARE: u32 = 500;

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| value == "1")
}

/// The CPU time of the calling thread.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// What all trials of a node share.
#[derive(Default)]
pub(crate) struct TrialRecord(Mutex<Record>);

#[derive(Default)]
struct Record {
    make: Option<Make<AnyService>>,
    /// Replaces `make` in trial restores.
    isolated: Option<Arc<Isolated>>,
    is_running: bool,
    has_reordered: bool,
    passed: u64,
    failed: u64,
    skipped: u64,
    total_time: Duration,
    cpu_time: Duration,
    next_sample: Option<Instant>,
    next_checkpoint: Option<Instant>,
    /// Why the last trial could not run, unless trials are off.
    obstacle: Option<String>,
}

impl fmt::Debug for TrialRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TrialRecord")
    }
}

impl TrialRecord {
    fn lock(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the ordinary instances of the service.
    pub(super) fn factory(&self) -> Option<Make<AnyService>> {
        self.lock().make.clone()
    }

    pub(crate) fn set_factory(&self, make: Make<AnyService>) {
        self.lock().make = Some(make);
    }

    pub(crate) fn set_isolated(&self, isolated: Isolated) {
        self.lock().isolated = Some(Arc::new(isolated));
    }

    /// Why the last trial could not run, unless trials are off.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.lock().obstacle.clone()
    }

    /// Whether the state of the last trial that passed gave its bytes in another order.
    pub(crate) fn has_reordered(&self) -> bool {
        self.lock().has_reordered
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let Record { passed, failed, skipped, total_time, cpu_time, .. } = *self.lock();
        let help = "Trial restores by result: passed, failed, or skipped because none could run";
        let mut trials = describe(encoder, "snapshot_trials", help, MetricType::Counter)?;
        for (result, total) in [("passed", passed), ("failed", failed), ("skipped", skipped)] {
            count(&mut trials.encode_family(&[("result", result)])?, total)?;
        }
        for (name, help, time) in [
            ("snapshot_trial_seconds", "Duration of all trial restores", total_time),
            (
                "snapshot_trial_cpu_seconds",
                "CPU time of trial restores in the node's own process",
                cpu_time,
            ),
        ] {
            describe(encoder, name, help, MetricType::Counter)?
                .encode_counter::<[(&str, &str); 0], _, f64>(&time.as_secs_f64(), None)?;
        }
        Ok(())
    }
}

/// T1. The trial's thread holds it until the spare instance is dropped.
struct Slot {
    execution: Arc<Execution>,
    began: Instant,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let (mut record, took) = (self.execution.trials.lock(), self.began.elapsed());
        record.is_running = false;
        record.total_time += took;
        record.next_sample = Some(self.began + took * SAMPLED_SHARE);
    }
}

/// Runs the trials of a node.
#[derive(Clone, Debug)]
pub(crate) struct Trials {
    execution: Arc<Execution>,
    policy: TrialRestores,
    memory: fn() -> Option<Memory>,
    hang_after: Duration,
}

/// Returns whether to keep waiting for a trial.
pub(crate) type GoOn<'a> = &'a mut dyn FnMut() -> bool;

impl Trials {
    pub(crate) fn new(execution: &Arc<Execution>, policy: TrialRestores) -> Self {
        Self {
            execution: Arc::clone(execution),
            policy,
            memory: Memory::now,
            hang_after: HANG_AFTER,
        }
    }

    /// Why this node runs no trial in an ordinary instance of its service.
    pub(crate) fn why_off(&self) -> Option<String> {
        if self.policy == TrialRestores::Never {
            return Some("a second instance of this service would have side effects".to_owned());
        }
        Self::why_turned_off()
    }

    fn why_turned_off() -> Option<String> {
        is_set(SKIP_VARIABLE).then(|| format!("the node runs with {SKIP_VARIABLE}=1"))
    }

    /// Why this node runs no trial restores, not even in an isolated instance.
    pub(crate) fn why_no_restores(&self) -> Option<String> {
        let is_isolated = self.execution.trials.lock().isolated.is_some();
        if is_isolated { Self::why_turned_off() } else { self.why_off() }
    }

    fn is_sampled(&self) -> bool {
        self.policy != TrialRestores::Always && !is_set(EVERY_VARIABLE)
    }

    /// Whether the next checkpoint should wait (T5).
    pub(crate) fn postpones_checkpoint(&self) -> bool {
        self.execution.trials.lock().next_checkpoint.is_some_and(|next| Instant::now() < next)
    }

    /// Whether this checkpoint may replace the previous one and the log.
    pub(crate) fn accepts(&self, checkpoint: &mut dyn Snapshot, go_on: GoOn<'_>) -> bool {
        let has_failed =
            self.execution.snapshots.is_unrestorable() && self.why_no_restores().is_none();
        let Record { is_running, next_sample, cpu_time: earlier_trials, .. } =
            *self.execution.trials.lock();
        let is_early = is_running || next_sample.is_some_and(|next| Instant::now() < next);
        let is_sampled = self.is_sampled();
        if is_sampled && is_early && !has_failed {
            return true;
        }
        let (began, before_reading) = (Instant::now(), cpu_time());
        let result = self.run(checkpoint, go_on);
        let mut record = self.execution.trials.lock();
        record.cpu_time += cpu_time().saturating_sub(before_reading);
        // The CPU time lacks that of an isolated instance's processes.
        let cost = if record.isolated.is_some() {
            began.elapsed()
        } else {
            record.cpu_time.saturating_sub(earlier_trials)
        };
        record.next_checkpoint = (result.is_ok() && !is_sampled).then(|| began + cost * SHARE);
        may_replace_log(&result, has_failed) // T4
    }

    /// Restores this snapshot, and records the result. Only a trial that passes is sure to read all of it.
    pub(crate) fn run(
        &self,
        snapshot: &mut dyn Snapshot,
        go_on: GoOn<'_>,
    ) -> Result<(), NotPassed> {
        let (mut trial, mut block) = (self.begin(), vec![0; BLOCK_LEN]);
        while trial.running.is_ok() {
            match read(snapshot, &mut block) {
                Ok(0) => break,
                Ok(len) => trial.feed(&block[..len], go_on),
                Err(_) => return Err(NotPassed::Interrupted("the snapshot is incomplete")),
            }
        }
        trial.finish(go_on)
    }

    /// Starts a trial. Dropping it records no result.
    pub(crate) fn begin(&self) -> Trial<'_> {
        Trial {
            trials: self,
            earlier_failures: self.execution.snapshots.failures(),
            running: self.spawn(),
            bytes: 0,
        }
    }

    fn spawn(&self) -> Result<Running, NotPassed> {
        self.why_no_restores().map(NotPassed::Skipped).map_or(Ok(()), Err)?;
        let slot = self.take_slot()?;
        let make = self.execution.trials.factory();
        let isolated = self.execution.trials.lock().isolated.clone();
        // A server loads its data only after the last block, so its memory must stay available until then.
        let reserve = RESERVE + isolated.as_ref().map_or(0, |_| memory::of_descendants());
        self.check_memory(|memory| memory.used + reserve)?;
        let (blocks, queue) = channel::bounded(BLOCKS_WAITING);
        let may_end = Arc::new(AtomicBool::new(isolated.is_none()));
        let input = Blocks::new(queue, Arc::clone(&may_end));
        // An isolated instance cannot write a snapshot, and tests cover the round trip of a sampled service.
        let (trials, only_restores) = (self.clone(), isolated.is_some() || self.is_sampled());
        let body = move || {
            ffi::lower_priority();
            let result = restore(make.as_ref(), isolated.as_deref(), input).and_then(|spare| {
                if only_restores { Ok(()) } else { trials.check_round_trip(&spare) }
            });
            slot.execution.trials.lock().cpu_time += cpu_time();
            drop(slot);
            result
        };
        let thread = thread::Builder::new().name("hc-trial".to_owned()).stack_size(STACK_BYTES);
        let no_thread =
            |error: io::Error| NotPassed::Skipped(format!("cannot start a thread: {error}"));
        Ok(Running { blocks, may_end, reserve, thread: thread.spawn(body).map_err(no_thread)? })
    }

    /// The service may serialize its whole state at once. Without memory for that, the restore alone decides, unless
    /// an earlier trial has failed (T4).
    fn check_round_trip(&self, spare: &Spare) -> Result<(), NotPassed> {
        match self.check_memory(|_| spare.bytes() + RESERVE) {
            Ok(()) => {
                let order = spare.check()?;
                self.execution.trials.lock().has_reordered = order == Order::Changed;
                Ok(())
            }
            Err(NotPassed::Skipped(why)) if !self.execution.snapshots.is_unrestorable() => {
                warn!(
                    "a snapshot restores, but the restored state was not compared with it: {why}"
                );
                Ok(())
            }
            skipped => skipped,
        }
    }

    /// An instance for the trial of a migration, if the memory suffices (T2). It takes no slot, because a migration
    /// that hangs must not hold up checkpoints.
    pub(crate) fn instance_for_migration(&self) -> Result<AnyService, String> {
        if let Err(NotPassed::Skipped(why)) = self.check_memory(|memory| memory.used + RESERVE) {
            return Err(why);
        }
        let make = self.execution.trials.factory();
        make.map(|make| make()).ok_or_else(|| "the program cannot create an instance".to_owned())
    }

    fn take_slot(&self) -> Result<Slot, NotPassed> {
        let end = Instant::now() + BUSY_WAIT.min(self.hang_after);
        while core::mem::replace(&mut self.execution.trials.lock().is_running, true) {
            if Instant::now() >= end {
                let why = "another trial is running on the node";
                self.execution.trials.lock().obstacle = Some(why.to_owned());
                return Err(NotPassed::Interrupted(why));
            }
            thread::sleep(POLL);
        }
        Ok(Slot { execution: Arc::clone(&self.execution), began: Instant::now() })
    }

    /// T2.
    fn check_memory(&self, needed: impl Fn(Memory) -> u64) -> Result<(), NotPassed> {
        Err(NotPassed::Skipped(match (self.memory)() {
            Some(memory) if memory.available >= needed(memory) => return Ok(()),
            Some(memory) => format!(
                "a trial needs {} of available memory, and the node has {}",
                size(needed(memory)),
                size(memory.available)
            ),
            None => "the node cannot read its available memory from /proc".to_owned(),
        }))
    }

    /// T2, after `bytes` of the snapshot.
    fn check_resources(&self, reserve: u64, bytes: u64) -> Result<(), NotPassed> {
        self.check_memory(|_| reserve)?;
        let isolated = self.execution.trials.lock().isolated.clone();
        isolated.map_or(Ok(()), |isolated| spare::check_space(&isolated.directory, RESERVE + bytes))
    }

    /// T3. `is_done` waits for up to [`POLL`].
    fn wait(
        &self,
        bytes: u64,
        go_on: GoOn<'_>,
        mut is_done: impl FnMut() -> bool,
    ) -> Result<(), NotPassed> {
        let (mut waited, limit) = (Duration::ZERO, self.hang_after + Duration::from_micros(bytes));
        while go_on() {
            if is_done() {
                return Ok(());
            }
            waited += POLL;
            if waited >= limit {
                return Err(NotPassed::Failed(format!(
                    "`restore` made no progress for {} s",
                    limit.as_secs()
                )));
            }
        }
        Err(NotPassed::Interrupted("the service took too long to restore it"))
    }

    fn record(&self, result: &Result<(), NotPassed>, earlier_failures: u64) {
        let is_on = self.why_no_restores().is_none();
        let (faults, mut record) = (&self.execution.snapshots, self.execution.trials.lock());
        match result {
            Ok(()) => {
                (record.passed, record.obstacle) = (record.passed + 1, None);
                faults.restored(earlier_failures);
            }
            Err(NotPassed::Failed(why)) => {
                (record.failed, record.obstacle) = (record.failed + 1, None);
                faults.not_restored(why);
            }
            Err(NotPassed::Skipped(why)) => {
                record.skipped += 1;
                let is_new = is_on && record.obstacle.replace(why.clone()).is_none();
                if is_new {
                    warn!("a snapshot was not restored on trial: {why}");
                } else if record.skipped == 1 {
                    tracing::info!("snapshots are not restored on trial: {why}");
                }
            }
            // An interrupted trial has no result.
            Err(_) => {}
        }
    }
}

/// One trial. It ignores further blocks once it cannot pass.
pub(crate) struct Trial<'a> {
    trials: &'a Trials,
    earlier_failures: u64,
    running: Result<Running, NotPassed>,
    bytes: u64,
}

struct Running {
    blocks: Sender<Vec<u8>>,
    /// See [`Blocks`].
    may_end: Arc<AtomicBool>,
    /// The memory that must stay available, in bytes.
    reserve: u64,
    thread: JoinHandle<Result<(), NotPassed>>,
}

impl Trial<'_> {
    /// Passes the snapshot's next bytes to the spare instance.
    pub(crate) fn feed(&mut self, block: &[u8], go_on: GoOn<'_>) {
        let Ok(Running { blocks, reserve, .. }) = &self.running else { return };
        let checks = self.bytes.div_ceil(CHECK_EVERY);
        self.bytes += block.len() as u64;
        // A closed channel means that the thread has its result.
        let send = || {
            !matches!(blocks.send_timeout(block.to_vec(), POLL), Err(SendTimeoutError::Timeout(_)))
        };
        let mut result = self.trials.wait(self.bytes, go_on, send);
        if self.bytes.div_ceil(CHECK_EVERY) > checks {
            result = result.and_then(|()| self.trials.check_resources(*reserve, self.bytes));
        }
        if let Err(why) = result {
            self.running = Err(why);
        }
    }

    /// Waits for the result after the last block, and records it.
    pub(crate) fn finish(self, go_on: GoOn<'_>) -> Result<(), NotPassed> {
        let result = self.running.and_then(|Running { blocks, may_end, thread, .. }| {
            may_end.store(true, Ordering::Release);
            drop(blocks);
            self.trials.wait(self.bytes, go_on, || {
                thread::sleep(POLL);
                thread.is_finished()
            })?;
            thread
                .join()
                .unwrap_or_else(|_| Err(NotPassed::Failed(SnapshotError::Panicked.to_string())))
        });
        self.trials.record(&result, self.earlier_failures);
        result
    }
}
