//! The actions that the core asks its caller to perform.

use alloc::vec::Vec;

use crate::ids::{LogIndex, Member, NodeId, NodeSet, Seq, Term};
use crate::message::{Append, Message};

/// An action for the caller. Outputs must be handled in order. `needs` names the write that must be durable first.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Output {
    /// Make this durable, then call `persisted(seq)`. In memory mode, call it immediately.
    Persist {
        /// To be reported.
        seq: Seq,
        /// What changed.
        what: Persist,
    },
    /// Send this message once, after `needs` is durable. Loss is tolerated.
    Send {
        /// Destination.
        to: NodeId,
        /// The message, without entries or addresses. The caller encodes it.
        message: Message,
        /// The write that must be durable first, or zero.
        needs: Seq,
    },
    /// Send the same append to each of `to`: its entries are in the log, its configuration beside it.
    Append {
        /// Destinations.
        to: NodeSet,
        /// The head; entries are `log[previous_index + 1 ..= previous_index + count]`. An append whose last entry is a
        /// configuration carries it; a configuration is always an append's last entry.
        append: Append,
        /// Zero: direct appends need nothing.
        needs: Seq,
    },
    /// Entries from `from` on were truncated. The caller must release what they referred to.
    Truncated {
        /// First entry that is gone.
        from: LogIndex,
    },
    /// Entries up to here are committed.
    Committed(LogIndex),
    /// This node leads `term`; its no-op is at `first`.
    BecameLeader {
        /// The term.
        term: Term,
        /// Its first index.
        first: LogIndex,
    },
    /// This node follows in `term`; `leader` when known.
    BecameFollower {
        /// The term.
        term: Term,
        /// The new leader; none while it is unknown.
        leader: Option<NodeId>,
    },
}

/// What must survive a restart.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Persist {
    /// Term and vote.
    Vote {
        /// The term.
        term: Term,
        /// For whom this node voted in it.
        vote: Option<Member>,
    },
    /// Entries from `from` to `to`, replacing what stood there.
    Entries {
        /// First.
        from: LogIndex,
        /// Last.
        to: LogIndex,
    },
    /// A snapshot, and no entry before or after it.
    Snapshot {
        /// The last entry covered.
        index: LogIndex,
        /// Its term.
        term: Term,
    },
}

/// The output queue. It is drained before each input, so it never wraps around.
#[derive(Clone, Debug)]
pub(crate) struct Outputs {
    list: Vec<Output>,
    /// How many of them are taken.
    taken: usize,
}

impl Outputs {
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self { list: Vec::with_capacity(capacity), taken: 0 }
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, output: Output) {
        self.list.push(output);
    }

    /// Cancels this input's pending writes of the entries from `from` on, which were truncated.
    pub(crate) fn forget_entries(&mut self, from: LogIndex) {
        let (taken, mut place) = (self.taken, 0);
        self.list.retain_mut(|output| {
            place += 1;
            match output {
                Output::Persist { what: Persist::Entries { from: first, to }, .. }
                    if place > taken =>
                {
                    *to = (*to).min(from.prev());
                    first <= to
                }
                _ => true,
            }
        });
    }

    #[inline]
    pub(crate) fn take(&mut self) -> Option<&Output> {
        if self.taken >= self.list.len() {
            self.list.clear();
            self.taken = 0;
            return None;
        }
        let output = &self.list[self.taken];
        self.taken += 1;
        Some(output)
    }

    /// Whether all are taken.
    pub(crate) const fn is_empty(&self) -> bool {
        self.taken == self.list.len()
    }
}
