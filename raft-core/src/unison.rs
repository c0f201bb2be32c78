//! Lockstep replication: followers that keep up are tracked as one.
//!
//! If an aggregator serves all followers, each append goes to all of them and has the same effect on each. It is
//! recorded here once, and each [`Progress`] is updated only when a follower must be handled separately. The leader's
//! cost per append therefore does not grow with the number of followers.
//!
//! Invariants:
//! - U1. In lockstep, all followers have the same next entry, and no follower's window is full (P3).
//! - U2. [`Unison::settle`] runs before anything reads or changes what a follower is to be sent.

use alloc::vec::Vec;

use crate::ids::{LogIndex, NodeSet};
use crate::message::Append;
use crate::progress::Progress;

/// The shared progress of followers in lockstep.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unison {
    /// All followers, or none if they are not in lockstep.
    to: NodeSet,
    /// The next entry to be sent.
    next: LogIndex,
    /// The highest commit index that all were sent, or heard of.
    commit: LogIndex,
    /// How many more appends every follower's window allows.
    room: usize,
    /// Last indexes of the appends that are not yet recorded in the followers' progress.
    ends: Vec<LogIndex>,
}

impl Unison {
    /// Starts a term in which `window` appends may be in flight to a follower.
    pub(crate) fn reset(&mut self, window: u16) {
        self.to = NodeSet::EMPTY;
        self.ends.clear();
        self.ends.reserve(window.into());
    }

    /// Enters lockstep if possible. All followers know of `commit`.
    pub(crate) fn begin(&mut self, followers: &[Progress], commit: LogIndex) {
        let Some(first) = followers.first() else { return };
        let (mut to, mut room) = (NodeSet::EMPTY, usize::MAX);
        for progress in followers {
            if progress.next != first.next || !progress.keeps_up() {
                return;
            }
            to.insert(progress.member.id);
            room = room.min(progress.room());
        }
        (self.to, self.next, self.commit, self.room) = (to, first.next, commit, room);
    }

    /// The next entry to send to all followers. `None` if they are not in lockstep.
    pub(crate) fn next(&self) -> Option<LogIndex> {
        (self.room > 0 && !self.is_over()).then_some(self.next)
    }

    /// Whether all followers were sent the entries before `next` and know of `commit`.
    pub(crate) fn knows(&self, next: LogIndex, commit: LogIndex) -> bool {
        !self.is_over() && self.next == next && self.commit >= commit
    }

    /// Records an append to all followers, and returns that set.
    pub(crate) fn sent(&mut self, append: &Append) -> NodeSet {
        let last = append.last_index();
        self.ends.push(last);
        self.room -= 1;
        self.next = last.next();
        self.commit = self.commit.max(append.commit);
        self.to
    }

    /// Records that `nodes` know this commit index. Returns `false` unless they are all followers and in lockstep.
    pub(crate) fn heard_by(&mut self, nodes: NodeSet, commit: LogIndex) -> bool {
        let all = !self.is_over() && self.to.without(nodes).is_empty();
        if all {
            self.commit = self.commit.max(commit);
        }
        all
    }

    /// Whether each follower's progress is up to date.
    pub(crate) fn is_over(&self) -> bool {
        self.to == NodeSet::EMPTY
    }

    /// Ends lockstep and updates each follower's progress (U2).
    #[inline]
    pub(crate) fn settle(&mut self, followers: &mut [Progress]) {
        self.settle_above(LogIndex::ZERO, followers);
    }

    /// The same, before each follower acknowledges at least `held`. Appends up to `held` are no longer in flight.
    #[inline]
    pub(crate) fn settle_above(&mut self, held: LogIndex, followers: &mut [Progress]) {
        if !self.is_over() {
            self.end(held, followers);
        }
    }

    #[inline(never)]
    fn end(&mut self, held: LogIndex, followers: &mut [Progress]) {
        self.to = NodeSet::EMPTY;
        let first = self.ends.partition_point(|&end| end <= held);
        for progress in followers {
            progress.sent_all(&self.ends[first..], self.next, self.commit);
        }
        self.ends.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Incarnation, Member, NodeId, Round, Term};

    const WINDOW: u16 = 4;

    fn index(number: u64) -> LogIndex {
        LogIndex::from_wire(number)
    }

    /// Three followers that have entry 5, and take what comes next.
    fn followers() -> Vec<Progress> {
        let life = Incarnation::from_wire(1);
        let member = |number| Member { id: NodeId::new(number).unwrap(), incarnation: life };
        let round = Round::ZERO.next();
        let follower = |number| {
            let mut progress = Progress::new(member(number), index(5), WINDOW);
            progress.sent(index(5), index(0), round);
            progress.acknowledged(index(5), round, round);
            progress
        };
        (2..5).map(follower).collect()
    }

    fn append(previous: u64, count: u16, commit: u64) -> Append {
        Append {
            epoch: index(1),
            term: Term::from_wire(1),
            previous_index: index(previous),
            previous_term: Term::from_wire(1),
            first_of_term: index(1),
            commit: index(commit),
            round: Round::ZERO.next(),
            count,
            answer: true,
        }
    }

    #[test]
    fn u1_each_progress_learns_what_it_would_have_learned_alone() {
        let (mut together, mut alone) = (followers(), followers());
        let mut unison = Unison::default();
        unison.begin(&together, index(5));
        for sent in [append(5, 2, 5), append(7, 1, 6)] {
            assert_eq!(unison.next(), Some(sent.previous_index.next()));
            assert_eq!(unison.sent(&sent).len(), 3);
            for progress in &mut alone {
                progress.sent(sent.last_index(), sent.commit, sent.round);
            }
        }
        assert!(unison.knows(index(9), index(6)) && !unison.knows(index(9), index(7)));
        unison.settle(&mut together);
        assert_eq!(together, alone);
        assert_eq!(unison.next(), None);
        unison.settle(&mut together);
        assert_eq!(together, alone, "once");
        // They acknowledge some of what was noted before it is told.
        unison.begin(&together, index(6));
        for sent in [append(8, 1, 6), append(9, 1, 6)] {
            unison.sent(&sent);
            for progress in &mut alone {
                progress.sent(sent.last_index(), sent.commit, sent.round);
            }
        }
        unison.settle_above(index(9), &mut together);
        for progress in together.iter_mut().chain(&mut alone) {
            progress.acknowledged(index(9), Round::ZERO, Round::ZERO);
        }
        assert_eq!(together, alone);
    }

    #[test]
    fn u1_nobody_is_sent_more_than_its_window_takes() {
        let mut followers = followers();
        followers[1].sent(index(6), index(5), Round::ZERO);
        let mut unison = Unison::default();
        unison.begin(&followers, index(5));
        assert_eq!(unison.next(), None, "one is ahead");
        for other in [0, 2] {
            followers[other].sent(index(6), index(5), Round::ZERO);
        }
        unison.begin(&followers, index(5));
        for previous in 6..9 {
            assert!(unison.next().is_some());
            unison.sent(&append(previous, 1, 5));
        }
        assert_eq!(unison.next(), None, "four are in flight");
        unison.settle(&mut followers);
        assert!(followers.iter().all(|one| one.in_flight() == WINDOW.into() && !one.may_send()));
    }
}
