//! What follows when the service unwinds out of an entry (A3, A4).

use core::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use hovercraft_types::steps::Superseded;
use r2p2::refusal::Reason;
use r2p2::service::Service;

use super::{Application, Ended};

impl<S: Service + 'static> Application<S> {
    /// Whether a panic ended the service (A3).
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// A panic happens on every node alike (design, section 3), so the entry is answered "failed".
    #[cold]
    pub(super) fn end_panicked(&mut self, payload: Box<dyn Any + Send>) -> Ended {
        if payload.is::<Superseded>() {
            self.stop_after(payload);
            (self.started, self.applied) = (self.applied, self.applied.prev());
            return Ended::Discarded;
        }
        self.counters.panics += 1;
        let service = &mut self.service;
        let stands = catch_unwind(AssertUnwindSafe(|| service.undo_panicked()));
        self.stopped |= !stands.unwrap_or(false);
        Ended::Refused(Reason::Failed)
    }

    /// Stops the service, which has unwound with this payload (A3, A4).
    #[cold]
    pub(super) fn stop_after(&mut self, payload: Box<dyn Any + Send>) {
        self.stopped = true;
        self.is_superseded = payload.downcast::<Superseded>().is_ok();
        if self.is_superseded {
            // This only tells the service's wrappers that the entry has ended.
            _ = catch_unwind(AssertUnwindSafe(|| self.service.undo_panicked()));
        } else {
            self.counters.panics += 1;
        }
    }
}
