//! A node's state for a model checker: everything that determines its behaviour, without absolute times, counters or
//! sequence numbers.

use alloc::borrow::Cow;
use core::fmt::Debug;
use core::hash::{Hash, Hasher};

use crate::commit::Commit;
use crate::election::{Role, Standing};
use crate::entry::{Command, Configuration};
use crate::ids::{LogIndex, Member, Round, Term};
use crate::log::Log;
use crate::progress::Progress;
use crate::raft::Raft;
use crate::succession::Rank;

/// A borrowed view that can be compared and hashed; by [`Raft::protocol_state`].
#[derive(Debug, Eq, Hash, PartialEq)]
pub struct ProtocolState<'a, E: Copy, C> {
    me: Member,
    term: Term,
    vote: Option<Member>,
    role: Role,
    leader: Option<Member>,
    votes: &'a [Member],
    standing: Standing,
    delayed: bool,
    successor: Option<Rank>,
    log: LogState<'a, E>,
    configurations: &'a [Configuration<C>],
    adopted: Option<&'a Configuration<C>>,
    commit: &'a Commit,
    /// The last submitted index and the last durable index.
    stable: (LogIndex, LogIndex),
    vote_is_stable: bool,
    followers: Cow<'a, [Progress]>,
    /// The newest round, and the one from which on answers count.
    rounds: (Round, Round),
    /// Entries whose commit notification is deferred.
    late: Option<(LogIndex, LogIndex)>,
    /// The target of a leadership transfer, and whether it was told to campaign.
    transfer: Option<(Member, Option<Round>)>,
}

#[derive(Debug)]
struct LogState<'a, E>(&'a Log<E>, LogIndex);

impl<E: Copy + PartialEq> PartialEq for LogState<'_, E> {
    fn eq(&self, other: &Self) -> bool {
        (self.0.base(), self.0.released()) == (other.0.base(), other.0.released())
            && self.0.iter_after(self.1).eq(other.0.iter_after(other.1))
    }
}

impl<E: Copy + Eq> Eq for LogState<'_, E> {}

impl<E: Copy + Hash> Hash for LogState<'_, E> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.0.base(), self.0.released(), self.0.last()).hash(state);
        self.0.iter_after(self.1).for_each(|entry| entry.hash(state));
    }
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// The state that determines this node's behaviour.
    #[must_use]
    pub fn protocol_state(&self) -> ProtocolState<'_, E, C> {
        self.protocol_state_after(LogIndex::ZERO)
    }

    /// [`Self::protocol_state`] without the entries up to `index`.
    #[must_use]
    pub fn protocol_state_after(&self, index: LogIndex) -> ProtocolState<'_, E, C> {
        let election = &self.election;
        let transfer = self.leading.transfer.as_ref();
        ProtocolState {
            me: self.me,
            term: election.term,
            vote: election.vote,
            role: election.role,
            leader: election.leader,
            votes: &election.votes,
            standing: election.standing,
            delayed: election.delayed,
            successor: election.successor,
            log: LogState(&self.log, index),
            configurations: self.configurations.as_slice(),
            adopted: self.adopted.as_ref(),
            commit: &self.commit,
            stable: (self.disk.written(), self.disk.index()),
            vote_is_stable: self.disk.needs_vote() == crate::ids::Seq::ZERO,
            followers: self.leading.settled(),
            rounds: (self.leading.round, self.leading.check_from),
            late: self.leading.late.map(|late| (late.after, late.last)),
            transfer: transfer.map(|transfer| (transfer.to, transfer.ordered)),
        }
    }
}
