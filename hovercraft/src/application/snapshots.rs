//! Taking and installing snapshots in the application half.

use std::panic::{AssertUnwindSafe, catch_unwind};

use r2p2::Instant;
use r2p2::service::{Service, Snapshot};

use super::kept::KeptReplies;
use super::{Application, Install};
use crate::snapshot::{Start, Taken};

/// A state that a snapshot has replaced. It may be large, so drop it on a background thread.
#[derive(Debug)]
pub struct Replaced<S> {
    _kept: KeptReplies,
    _service: S,
}

/// Values that wait for the driver to take them. A clone of the application half has none.
#[derive(Debug)]
pub(super) struct Handed<S> {
    taken: Option<Taken>,
    replaced: Option<Replaced<S>>,
}

impl<S> Default for Handed<S> {
    fn default() -> Self {
        Self { taken: None, replaced: None }
    }
}

impl<S> Clone for Handed<S> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl<S: Service + 'static> Application<S> {
    /// The snapshot that the previous command took. Read it on another thread.
    pub fn take_snapshot(&mut self) -> Option<Taken> {
        self.handed.taken.take()
    }

    /// The state that the previous command replaced.
    pub fn take_replaced(&mut self) -> Option<Replaced<S>> {
        self.handed.replaced.take()
    }

    /// Captures the service's state for comparison with other nodes. `None` if the service has panicked or panics now.
    /// [`Self::handled`] counts the time as for any snapshot.
    pub fn state(&mut self, now: Instant) -> Option<Box<dyn Snapshot>> {
        self.trace.at(now);
        self.run.add_snapshot();
        if self.stopped { None } else { self.detach() }
    }

    fn detach(&mut self) -> Option<Box<dyn Snapshot>> {
        let service = &self.service;
        let detached = catch_unwind(AssertUnwindSafe(|| service.snapshot()));
        self.counters.panics += u64::from(detached.is_err());
        detached.ok()
    }

    /// An inconsistent state goes only to an operator, who is warned (A3). A node must ask another node. Tables that
    /// were captured before the panic was known are ahead of the service.
    pub(super) fn take(&mut self, mut start: Start) {
        if self.stopped != start.is_after_panic() {
            return;
        }
        if self.stopped {
            start.panicked_over(self.applied);
        }
        let Some(service) = self.detach() else { return };
        self.counters.snapshots_taken += 1;
        self.run.add_snapshot();
        let kept = if self.stopped { KeptReplies::default() } else { self.kept.share() };
        self.handed.taken = Some(start.taken(kept, service));
    }

    #[allow(
        clippy::expect_used,
        reason = "the driver built it for this very service: a broken invariant stops the node"
    )]
    pub(super) fn install(&mut self, install: &Install) {
        let state = install.state.take::<S>();
        let (kept, service) = state.expect("a state of this service, taken over once");
        let kept = core::mem::replace(&mut self.kept, kept);
        let service = core::mem::replace(&mut self.service, service);
        self.handed.replaced = Some(Replaced { _kept: kept, _service: service });
        self.stopped &= !core::mem::take(&mut self.is_superseded); // A4
        self.long_replies.clear();
        self.applied = install.index;
        self.log_time_us = install.stamp_us;
        self.counters.snapshots_applied += 1;
        self.run.add_snapshot();
        self.done = super::Done::Nothing;
    }
}
