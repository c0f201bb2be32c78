//! The application half of snapshots: what it gives to whoever reads one, and what it takes over.

use std::panic::{AssertUnwindSafe, catch_unwind};

use r2p2::Instant;
use r2p2::service::{Service, Snapshot};

use super::kept::KeptReplies;
use super::timing::Begun;
use super::{Application, Install};
use crate::snapshot::{Start, Taken};

/// A state that another one has replaced: large, to be dropped where nobody waits.
#[derive(Debug)]
pub struct Replaced<S> {
    _kept: KeptReplies,
    _service: S,
}

/// What waits for the driver. A copy of the application half has none of it.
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
    /// The snapshot that the command before was about: to be read on another thread.
    pub fn take_snapshot(&mut self) -> Option<Taken> {
        self.handed.taken.take()
    }

    /// The state that the command before replaced.
    pub fn take_replaced(&mut self) -> Option<Replaced<S>> {
        self.handed.replaced.take()
    }

    /// The service's state as it is now, detached, to compare it with other nodes'; none of a service that has panicked, or does over this. What
    /// it takes counts as for any snapshot, by [`Self::handled`].
    pub fn state(&mut self, now: Instant) -> Option<Box<dyn Snapshot>> {
        self.trace.at(now);
        self.begun = Begun::Snapshot;
        if self.stopped { None } else { self.detach() }
    }

    fn detach(&mut self) -> Option<Box<dyn Snapshot>> {
        let service = &self.service;
        let detached = catch_unwind(AssertUnwindSafe(|| service.snapshot()));
        self.counters.panics += u64::from(detached.is_err());
        detached.ok()
    }

    /// A state that does not stand is given to nobody but an operator who is told so (A3): a node asks another one. Tables that were made
    /// before the panic was known stand further on than the service.
    pub(super) fn take(&mut self, mut start: Start) {
        if self.stopped != start.is_after_panic() {
            return;
        }
        if self.stopped {
            start.panicked_over(self.applied);
        }
        let Some(service) = self.detach() else { return };
        self.counters.snapshots_taken += 1;
        self.begun = Begun::Snapshot;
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
        self.long_replies.clear();
        self.applied = install.index;
        self.log_time_us = install.stamp_us;
        self.counters.snapshots_applied += 1;
        self.begun = Begun::Snapshot;
        self.done = super::Done::Nothing;
    }
}
