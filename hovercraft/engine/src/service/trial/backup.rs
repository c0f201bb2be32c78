//! The trial of an uploaded backup, before it replaces the state (design HC31).

use std::sync::{Arc, OnceLock};
use std::thread;

use hovercraft::restore::Backup;
use hovercraft::snapshot::{SnapshotError, adopt, load, service_version};
use r2p2::service::Context;
use r2p2::service::change::Change;

use super::{NotPassed, RESERVE, STACK_BYTES, Trials, spare};
use crate::os::{ffi, memory, wall_clock};
use crate::service::machine::ServiceView;

/// A higher version would come into force, and stop the members that lack it.
fn check_version(version: u16, in_force: Option<(u16, &str)>) -> Result<(), NotPassed> {
    in_force.filter(|it| it.0 < version).map_or(Ok(()), |(lower, _)| {
        Err(NotPassed::Failed(format!(
            "the backup has version {version} of the service, and the cluster runs version {lower}. Run \
             `hovercraft-ctl upgrade` first"
        )))
    })
}

impl Trials {
    /// Whether the service keeps its state in a server's processes.
    pub(crate) fn is_isolated(&self) -> bool {
        self.execution.trials.lock().isolated.is_some()
    }

    /// Does in a spare instance what the restore's entry would do. `in_force` is a machine's version and settings.
    /// A failure is one of the file, so it is not recorded as a fault of this node.
    pub(crate) fn try_backup(
        &self,
        backup: &Backup,
        (cluster, context): (u64, Context),
        in_force: Option<(u16, &str)>,
    ) -> Result<(), NotPassed> {
        check_version(service_version(backup), in_force)?;
        self.why_no_restores().map(NotPassed::Skipped).map_or(Ok(()), Err)?;
        let _slot = self.take_slot()?;
        let make = self.execution.trials.factory();
        let isolated = self.execution.trials.lock().isolated.clone();
        let reserve = RESERVE + isolated.as_ref().map_or(0, |_| memory::of_descendants());
        self.check_memory(|memory| memory.used + reserve)?;
        self.check_resources(reserve, backup.received())?;
        let body = || {
            ffi::lower_priority();
            let obstacle = Arc::<OnceLock<String>>::default();
            let mut service = spare::instance(make.as_ref(), isolated.as_deref(), &obstacle)?;
            let head = load(&mut *service, backup).map_err(|error| {
                let reason = service.machine_info().and_then(|it| it.restore_error());
                // The live instance would meet the same obstacle, and end the node.
                let reason = obstacle.get().map(String::as_str).or(reason);
                NotPassed::Failed(reason.map_or_else(|| error.to_string(), str::to_owned))
            })?;
            check_version(service.machine_info().map_or(0, |it| it.status().version), in_force)?;
            // An isolated instance can only restore.
            if isolated.is_none() {
                let change =
                    in_force.zip(service.machine_info()).map(|((version, settings), machine)| {
                        Change::of(&machine.support(), version, settings, wall_clock::date_us())
                    });
                adopt(&mut *service, &context, (cluster, &head), change.as_ref(), 0);
                if ServiceView::of(&*service, context.index).has_configure_panicked() {
                    let why =
                        "the service panicked at the change to the version and settings in force";
                    return Err(NotPassed::Failed(why.to_owned()));
                }
            }
            Ok(())
        };
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("hc-trial".to_owned()).stack_size(STACK_BYTES);
            let thread = thread
                .spawn_scoped(scope, body)
                .map_err(|error| NotPassed::Skipped(format!("cannot start a thread: {error}")))?;
            let panicked = |_| Err(NotPassed::Failed(SnapshotError::Panicked.to_string()));
            thread.join().unwrap_or_else(panicked)
        })
    }
}
