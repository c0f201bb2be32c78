//! The trial of new settings for a service that keeps its state in a server's processes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use r2p2::service::events::Event;
use r2p2::service::{Context, Snapshot};

use super::{NotPassed, RESERVE, Trials, spare};
use crate::os::memory;

impl Trials {
    /// Configures an empty isolated instance, and then restores `state` into it. A failure is one of the settings, so
    /// it is not recorded as a fault of this node.
    ///
    /// It runs at the caller's priority, because its duration predicts that of the change.
    pub(crate) fn try_settings(
        &self,
        mut state: Box<dyn Snapshot>,
        version: u16,
        settings: &str,
    ) -> Result<(), NotPassed> {
        self.why_no_restores().map(NotPassed::Skipped).map_or(Ok(()), Err)?;
        let _slot = self.take_slot()?;
        let isolated = self.execution.trials.lock().isolated.clone();
        self.check_resources(RESERVE + memory::of_descendants(), 0)?;
        let mut service = spare::instance(None, isolated.as_deref(), &Arc::default())?;
        let restored = catch_unwind(AssertUnwindSafe(|| {
            let event = Event::Configure { version, settings: Some(settings) };
            service.handle_event(&Context::default(), event);
            service.restore(&mut *state)
        }));
        let restored = restored.map_err(|_| {
            NotPassed::Failed("the state cannot be copied. The node's log has the cause".to_owned())
        })?;
        restored.map_err(|error| {
            let reason = service.machine_info().and_then(|it| it.restore_error());
            NotPassed::Failed(reason.map_or_else(|| error.to_string(), str::to_owned))
        })
    }
}
