//! The leader that an embedded node knows, and its changes.

use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::sync::Arc;

use futures_core::Stream;

use super::NodeError;
use super::state::{Shared, State, Waiter};

/// What a node knows about its group's leader.
///
/// **This is advisory.** The value is about 10 ms old, and a leader that is cut off or paused learns of its successor
/// later still. Two nodes can therefore both report [`Self::is_leader`], but never in the same term. Work that must not
/// run twice needs a check in the service, or a receiver that rejects an earlier [`Self::term`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Leadership {
    /// The leader's member ID. `None` during an election, and after this node has stopped.
    pub leader: Option<u8>,
    /// Whether this node is the leader. Every server in mode `unreplicated` is its own leader.
    pub is_leader: bool,
    /// The Raft term. It starts again in a cluster that is bootstrapped anew, also from a backup.
    pub term: u64,
}

impl Leadership {
    pub(super) fn of(state: &State) -> Self {
        let Some(status) = &state.status else { return Self::default() };
        let is_running = state.end.is_none();
        Self {
            leader: status.leader.filter(|_| is_running),
            is_leader: status.is_leader && is_running,
            term: status.term,
        }
    }
}

/// The current [`Leadership`] of a node and then its changes, from
/// [`NodeHandle::leadership_changes`](super::NodeHandle::leadership_changes).
///
/// A slow reader gets only the latest value. When the node stops, the last value has no leader, and the stream ends.
#[derive(Debug)]
pub struct LeadershipChanges {
    waiter: Waiter,
    last: Option<Leadership>,
}

impl LeadershipChanges {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self { waiter: Waiter::new(shared), last: None }
    }

    /// Blocks until the next value. Returns `None` after `timeout`.
    ///
    /// # Errors
    ///
    /// [`NodeError::Stopped`] or [`NodeError::Failed`] after the last value.
    pub fn wait(&mut self, timeout: Duration) -> Result<Option<Leadership>, NodeError> {
        self.waiter.shared.wait(timeout, |state| next(&mut self.last, state)).transpose()
    }
}

impl Stream for LeadershipChanges {
    type Item = Leadership;

    fn poll_next(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Leadership>> {
        let Self { waiter, last } = self.get_mut();
        waiter.poll(task, |state| next(last, state)).map(Result::ok)
    }
}

fn next(last: &mut Option<Leadership>, state: &State) -> Option<Result<Leadership, NodeError>> {
    let current = Leadership::of(state);
    if last.replace(current) != Some(current) {
        return Some(Ok(current));
    }
    state.end.clone().map(|end| end.and(Err(NodeError::Stopped)))
}
