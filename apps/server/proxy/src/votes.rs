//! Compares the members' events for `check: before`.
//!
//! Invariants:
//! - V1. An event is released only if a majority of the voters sent it with the same number, log index and bytes.
//! - V2. A member's event that arrives after the release is still compared, by its hash.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use foldhash::fast::FixedState;

/// The released events whose hashes are kept (V2).
const RELEASED_MAX: usize = 4_096;

/// An event's log index and body.
type Vote = (u64, Vec<u8>);

#[derive(Debug)]
pub(crate) struct Votes {
    /// Each member's events that are not released yet, with their numbers. The connections' windows bound them.
    queues: Vec<VecDeque<(u64, Vote)>>,
    /// The number of the next event to release.
    next: u64,
    released: VecDeque<u64>,
    /// Since when a majority has voted on the next event without agreeing.
    disputed_since: Option<Instant>,
    /// How long such a dispute waits for the remaining members.
    patience: Duration,
    /// The members that differed from a majority, each with the log index. The caller drains it.
    pub(crate) dissent: Vec<(usize, u64)>,
}

fn hash(vote: &Vote) -> u64 {
    FixedState::default().hash_one(vote)
}

impl Votes {
    pub(crate) fn new(members: usize, patience: Duration) -> Self {
        let (released, dissent) = Default::default();
        Self {
            queues: vec![VecDeque::new(); members],
            next: 1,
            released,
            disputed_since: None,
            patience,
            dissent,
        }
    }

    /// Drops the pending votes, because the members changed. The new ones send all unreleased events again.
    pub(crate) fn set_members(&mut self, members: usize) {
        (self.queues, self.disputed_since) = (vec![VecDeque::new(); members], None);
    }

    /// Adds a member's next event.
    pub(crate) fn add(&mut self, member: usize, number: u64, vote: Vote) {
        if number >= self.next {
            return self.queues[member].push_back((number, vote));
        }
        let age = usize::try_from(self.next - 1 - number).unwrap_or(usize::MAX);
        if self.released.get(age).is_some_and(|&agreed| agreed != hash(&vote)) {
            self.dissent.push((member, vote.0));
        }
    }

    /// The number and body of the next event, once a majority agrees on it. An error has the log index of an event on
    /// which none does.
    pub(crate) fn release(&mut self, now: Instant) -> Result<Option<(u64, Vec<u8>)>, u64> {
        let (members, majority) = (self.queues.len(), self.queues.len() / 2 + 1);
        let cast = || {
            let fronts =
                self.queues.iter().enumerate().filter_map(|(at, it)| Some((at, it.front()?)));
            fronts.filter(|(_, (number, _))| *number == self.next).map(|(at, (_, vote))| (at, vote))
        };
        let count = cast().count();
        let tallies =
            cast().map(|(at, one)| (cast().filter(|(_, it)| *it == one).count(), at, one.0));
        let Some((agreeing, winner, index)) = tallies.max().filter(|_| count >= majority) else {
            return Ok(None);
        };
        if agreeing < majority {
            let is_hopeless = agreeing + (members - count) < majority;
            let is_late = now >= *self.disputed_since.get_or_insert(now) + self.patience;
            return if is_hopeless || is_late { Err(index) } else { Ok(None) };
        }
        let Some((number, agreed)) = self.queues[winner].pop_front() else { return Ok(None) };
        for (member, queue) in self.queues.iter_mut().enumerate() {
            let own = queue.pop_front_if(|(it, _)| *it == number);
            self.dissent.extend(own.filter(|(_, vote)| *vote != agreed).map(|_| (member, index)));
        }
        self.released.truncate(RELEASED_MAX - 1);
        self.released.push_front(hash(&agreed));
        (self.next, self.disputed_since) = (number + 1, None);
        Ok(Some((number, agreed.1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(9);

    fn cast(
        votes: &mut Votes,
        member: usize,
        number: u64,
        body: &str,
    ) -> Result<Option<String>, u64> {
        votes.add(member, number, (10 * number, body.into()));
        Ok(votes.release(Instant::now())?.map(|(_, body)| String::from_utf8(body).unwrap()))
    }

    #[test]
    fn v1_a_majority_outvotes_a_member_that_is_early_or_late() {
        let votes = &mut Votes::new(3, PATIENCE);
        assert_eq!(cast(votes, 0, 1, "wrong"), Ok(None));
        assert_eq!(cast(votes, 1, 1, "a"), Ok(None));
        assert_eq!(cast(votes, 2, 1, "a"), Ok(Some("a".into())));
        assert_eq!(cast(votes, 2, 2, "b"), Ok(None));
        assert_eq!(cast(votes, 2, 3, "c"), Ok(None));
        assert_eq!(cast(votes, 0, 2, "b"), Ok(Some("b".into())));
        assert_eq!(cast(votes, 0, 3, "c"), Ok(Some("c".into())));
        assert_eq!(cast(votes, 1, 2, "b"), Ok(None));
        assert_eq!(cast(votes, 1, 3, "wrong"), Ok(None));
        assert_eq!(votes.dissent, [(0, 10), (1, 30)]);
    }

    #[test]
    fn a_dispute_fails_when_no_majority_is_possible_or_none_comes() {
        let votes = &mut Votes::new(3, PATIENCE);
        assert_eq!(cast(votes, 0, 1, "a"), Ok(None));
        assert_eq!(
            votes.release(Instant::now() + 2 * PATIENCE),
            Ok(None),
            "one vote is no dispute"
        );
        assert_eq!(cast(votes, 1, 1, "b"), Ok(None));
        assert_eq!(votes.release(Instant::now() + 2 * PATIENCE), Err(10));
        assert_eq!(cast(votes, 2, 1, "c"), Err(10));
    }
}
