//! With long replies, the links are the bottleneck and not the execution queues (design HC4d).
//!
//! Every node executes every write, so for a write the choice of its replier moves only bytes. The leader counts the
//! bytes that it has given each link, its own appends included, and picks the link with the fewest. It leaves out a node
//! that lags. While replies wait for full links, that is one which owes far more replies than another.

use raft_core::ids::{NodeId, NodeSet};

use super::choice::among;
use super::{NODES, ReplierPolicy, Repliers};

/// Links matter for replies above this length.
const LONG: u32 = 1_024;
/// A node's queue may be twice the shortest one, and this much longer. Its report is older than the leader's own.
const SLACK: u64 = 16;
/// A link that was left out makes up for at most so many replies.
const CREDIT_MAX: u64 = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct Links {
    /// The length of recent replies; zero while they are short.
    reply_bytes: u32,
    /// Whether replies wait in the nodes for their links (HC20e).
    are_full: bool,
    bytes: [u64; NODES],
}

impl Links {
    #[inline]
    pub(super) fn matter(&self) -> bool {
        self.reply_bytes > 0
    }
}

impl Repliers {
    #[inline]
    pub(crate) fn set_reply_bytes(&mut self, bytes: u32) {
        let is_jbsq = matches!(self.policy, ReplierPolicy::Jbsq | ReplierPolicy::JbsqRotating);
        self.links.reply_bytes = if bytes > LONG && is_jbsq { bytes } else { 0 };
    }

    #[inline]
    pub(crate) fn set_links_full(&mut self, are_full: bool) {
        self.links.are_full = are_full;
    }

    /// The leader has sent a message of `len` bytes to each of these.
    #[inline]
    pub(crate) fn sent(&mut self, leader: NodeId, len: usize, to: NodeSet) {
        if self.links.matter() {
            self.links.bytes[leader.place()] += len as u64 * u64::from(to.len());
        }
    }

    #[inline(never)]
    pub(super) fn choose_by_link(&mut self, eligible: NodeSet, leader: NodeId) -> Option<NodeId> {
        let open = among(self.candidates(eligible, leader), |node| self.has_room(node));
        let able = if self.links.are_full {
            let fewest = open.iter().map(|node| self.owed(node)).min()?;
            among(open, |node| self.owed(node) <= fewest + SLACK)
        } else {
            let shortest = open.iter().map(|node| self.queue(node)).min()?;
            among(open, |node| self.queue(node) <= 2 * shortest + SLACK + self.slack)
        };
        let Links { reply_bytes, bytes, .. } = &mut self.links;
        let busiest = able.iter().map(|node| bytes[node.place()]).max()?;
        let floor = busiest.saturating_sub(CREDIT_MAX * u64::from(*reply_bytes));
        let chosen = able.iter().min_by_key(|node| bytes[node.place()])?;
        bytes[chosen.place()] = bytes[chosen.place()].max(floor) + u64::from(*reply_bytes);
        Some(chosen)
    }
}
