//! Tries a change of a machine's version or settings on a copy of its state, before the entry is appended (HC23a).

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError, TryLockError};

use r2p2::service::Context;
use r2p2::service::change::Change;
use r2p2::service::events::{MachineInfo, Support};
use tracing::{info, warn};

use super::checksums::state_at;
use super::handle::{Handle, unavailable};
use crate::http::{Answer, Status};
use crate::os::wall_clock;
use crate::service::machine::ServiceView;

/// Runs the trial on the caller's thread. The service keeps serving.
///
/// `hashing` is the lock of comparisons. The application half keeps only one request for its state.
pub(crate) fn try_change(
    handle: &Handle,
    version: u16,
    settings: &str,
    hashing: &Mutex<()>,
) -> Result<(), Answer> {
    let _only = match handle.boards().migration_trial.try_lock() {
        Ok(only) => only,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => {
            let text =
                "an earlier trial of a change is still running. If it hangs, restart this node";
            return Err(Answer::text(Status::ServiceUnavailable, text));
        }
    };
    let refuse = |text: &str| {
        warn!("{text}");
        Answer::text(Status::Conflict, text)
    };
    info!(version, "trying the change on a copy of the service's state");
    let no_comparison = hashing.lock().unwrap_or_else(PoisonError::into_inner);
    let (index, mut state) = state_at(handle, None)?;
    drop(no_comparison);
    let log_time_us = handle.view().map_err(unavailable)?.status.log_time_us;
    let restored = catch_unwind(AssertUnwindSafe(|| {
        let mut copy = handle.plan().trials().instance_for_migration()?;
        copy.restore(&mut *state.snapshot).map(|()| copy).map_err(|error| error.to_string())
    }));
    drop(state);
    let mut copy = restored.unwrap_or_else(|_| Err("the service panicked".to_owned())).map_err(|why| {
        refuse(&format!(
            "the state cannot be copied for a trial of the change: {why}. Add --skip-trial to make the change untried"
        ))
    })?;
    let context = Context { index: index.next().to_wire(), log_time_us };
    let support = copy.machine_info().map_or(Support::new(0..=0, false), MachineInfo::support);
    let change = Change::of(&support, version, settings, wall_clock::date_us());
    let handled = catch_unwind(AssertUnwindSafe(|| change.deliver(&mut *copy, &context)));
    if handled.is_err() || ServiceView::of(&*copy, context.index).has_configure_panicked() {
        return Err(refuse(&format!(
            "the service panicked in a trial of version {version} and its settings, on a copy of the state. This \
             node's log has the panic. Correct the program, the data or the settings, and try again"
        )));
    }
    Ok(())
}
