//! A replica, and the BPF offload beside it. Every input to the replica first revokes the offload's state (HC17a).

use core::ops::{Deref, DerefMut};
use core::time::Duration;

use hovercraft::outbox::Output;
use hovercraft::replica::{Replica, Settings};
use hovercraft::snapshot::Part;
use raft_core::ids::LogIndex;

use crate::kernel::Kernel;

mod compat;

/// A replica and its offload. Mutable access to the replica counts as an input.
pub struct Beside {
    replica: Replica,
    pub(crate) kernel: Option<Box<Kernel>>,
}

impl Beside {
    /// A replica without any state, and without an offload.
    #[must_use]
    pub fn new(settings: Settings, now: Duration) -> Self {
        Self { replica: Replica::new(settings, now), kernel: None }
    }

    /// A turn begins.
    pub(crate) fn recall(&mut self) {
        if let Some(kernel) = &mut self.kernel {
            kernel.recall(|now, kept| self.replica.receive_kept(now, kept));
        }
    }

    /// A turn has ended.
    pub(crate) fn lend(&mut self, now: Duration) {
        if let Some(kernel) = &mut self.kernel {
            kernel.lend(now, &self.replica);
        }
    }

    /// As [`Replica::take_unwanted`], for all there is. It is not an input.
    pub fn drop_unwanted(&mut self) {
        while self.replica.take_unwanted().is_some() {}
    }

    /// As [`Replica::take_snapshot_part`]. It is not an input.
    pub fn take_snapshot_part(&mut self) -> Option<Part> {
        self.replica.take_snapshot_part()
    }

    /// As [`Replica::drain_tap`]. It is not an input.
    pub(crate) fn drain_tap(&mut self, take: impl FnOnce(&[u8])) -> LogIndex {
        self.replica.drain_tap(take)
    }

    /// As [`Replica::poll_output`]. It is not an input.
    pub fn poll_output(&mut self) -> Option<Output<'_>> {
        self.replica.poll_output()
    }
}

impl Deref for Beside {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl DerefMut for Beside {
    fn deref_mut(&mut self) -> &mut Replica {
        self.recall();
        &mut self.replica
    }
}
