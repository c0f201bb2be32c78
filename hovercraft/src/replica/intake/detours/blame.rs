//! Finds a follower whose replies never reach a host, although no request is overdue (design HC27c).
//!
//! The leader answers the first retry of each such write, so every one costs a retry and none costs three. Random loss
//! hits all repliers alike. Here the retries keep pointing at the same one.

use core::time::Duration;

use r2p2::Instant;
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use super::{Detours, KEPT, host_of, request_key};
use crate::replica::Replica;

/// The score at which a replier has failed. Its lost reply adds one, and that of another node takes [`DOUBT`].
const PROVEN: u32 = 16;
const DOUBT: u32 = 4;

/// The evidence must last for this many sample intervals. A follower that has crashed no longer counts by then.
const LASTING: u32 = 6;

/// The replier that most of a host's recent retries point at.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Blame {
    node: NodeId,
    score: u32,
    since: Instant,
    last_at: Instant,
}

impl Blame {
    /// Notes a lost reply of `node`, and returns whether that node has failed.
    fn add(&mut self, now: Instant, node: NodeId, interval: Duration) -> bool {
        let is_current = self.score > 0 && now < self.last_at + interval * KEPT;
        if !is_current {
            *self = Self { node, score: 0, since: now, last_at: now };
        }
        if node != self.node {
            self.score = self.score.saturating_sub(DOUBT);
            return false;
        }
        (self.score, self.last_at) = ((self.score + 1).min(PROVEN), now);
        self.score == PROVEN && now >= self.since + interval * LASTING
    }
}

impl Detours {
    pub(in crate::replica::intake) fn is_retried(&mut self, id: &RequestId) -> bool {
        self.find(request_key(id)).is_some_and(|it| it.count > 0)
    }
}

impl Replica {
    /// The repliers that a detour may be left with. A node whose service hangs and whose queue is full is never chosen,
    /// so it would never be found to fail.
    pub(super) fn dependable_repliers(&mut self) -> NodeSet {
        let all = self.detour_repliers();
        all.and(self.executing()).or(self.ordering.repliers().with_room(all))
    }

    /// The repliers whose services do not keep up, if the client's host has a detour (D9).
    pub(super) fn lagging_on_detour(&mut self, client: ClientAddress) -> NodeSet {
        if self.avoided_for(client).is_empty() {
            return NodeSet::EMPTY;
        }
        self.detour_repliers().without(self.executing())
    }

    /// Whether the entry at `index` names another replier than the present leader, which then needs the retry (D6).
    pub(in crate::replica::intake) fn was_replier_a_follower(&self, index: LogIndex) -> bool {
        let Some(Payload::Command(request)) = self.core.entry(index).map(|it| it.payload) else {
            return false;
        };
        self.core.leader().is_some_and(|leader| leader != request.replier)
    }

    /// As leader, notes that a client has retried the applied write at `index`.
    #[cold]
    pub(in crate::replica::intake) fn blame_replier(
        &mut self,
        now: Instant,
        client: ClientAddress,
        index: LogIndex,
    ) {
        let Some(Payload::Command(request)) = self.core.entry(index).map(|it| it.payload) else {
            return;
        };
        // D2. The write is decided, but a slow service may still be executing it everywhere.
        let is_executed = self.dispatch.applied().max(self.ordering.repliers().furthest()) >= index;
        if !is_executed
            || self.scheduler.are_links_full(now)
            || !self.avoided_for(client).is_empty()
        {
            return;
        }
        let (node, host, interval) = (request.replier, host_of(client), self.sample_interval());
        let has_failed = self.intake.detours.place_for(host).blame.add(now, node, interval);
        if has_failed && node != self.settings.me && self.detour_repliers().contains(node) {
            let until = self.detour_end(now);
            self.intake.detours.change_host(host, until, |host| {
                host.avoided.insert(node);
                host.blame = Blame::default();
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first of 200 retries, 10 ms apart, at which a node has failed.
    fn proven_at(replier: impl Fn(u64) -> u8) -> Option<u64> {
        let mut blame = Blame::default();
        (0..200).find(|&at| {
            let node = NodeId::new(replier(at)).unwrap();
            blame.add(Duration::from_millis(10 * at), node, Duration::from_millis(75))
        })
    }

    #[test]
    fn only_lasting_losses_of_one_replier_prove_its_failure() {
        assert_eq!(proven_at(|_| 2), Some(45));
        assert_eq!(proven_at(|at| if at % 20 == 19 { 3 } else { 2 }), Some(45));
        assert_eq!(proven_at(|at| if at % 4 == 3 { 3 } else { 2 }), None);
        assert_eq!(proven_at(|at| if at < 40 || at % 2 == 0 { 2 } else { 1 }), None);
    }
}
