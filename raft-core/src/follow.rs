//! The follower's handling of appends (Raft, section 5.3) and of an aggregator's quorum acknowledgements (design HC9a).
//!
//! Invariants:
//! - F1. Matching entries are never erased, in whatever order appends arrive (faults.md R8). Only a conflicting term at
//!   the same index truncates the log, and never at or below the commit index.
//! - F2. An acknowledged prefix equals the leader's log, and does not extend beyond the append that is answered (HC1b).
//! - F3. Only a round above the last one seen in this term shows that the leader is alive (HC9b).

use core::fmt::Debug;
use core::hint::cold_path;

use planted::Plant;

use crate::Instant;
use crate::election::Role;
use crate::entry::{Command, Configuration, Entry, Payload};
use crate::ids::{LogIndex, Member, NodeSet, Seq, Term};
use crate::message::{Append, Message};
use crate::output::Output;
use crate::raft::Raft;

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// Processes an append with its `entries`. The caller may drop trailing entries if it lowers `append.count` to
    /// match. If the last entry is a configuration, pass its value in `configuration`.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained, or `append.count` is not the number of `entries`.
    #[inline]
    pub fn append(
        &mut self,
        now: Instant,
        from: Member,
        append: Append,
        entries: &[Entry<E>],
        configuration: Option<&Configuration<C>>,
    ) {
        self.assert_drained();
        assert_eq!(usize::from(append.count), entries.len(), "an append's count and its entries");
        if self.follow(now, from, &append) {
            self.commit.hear(append.commit);
            if !self.agrees_with(append.previous_index, append.previous_term) {
                self.advance_commit();
                self.refuse(from, &append);
            } else if let Some(end) = self.take(&append, entries, configuration) {
                self.commit.verify(end);
                self.advance_commit();
                self.acknowledge(from, &append);
            } else {
                self.counters.impossible += 1;
            }
        }
        self.save_vote();
    }

    /// Processes only the header of an append. Its entries, and some before them, are parked by the caller until a
    /// missing body arrives (HC1a). The append is acknowledged up to the end of the log, and is never rejected because
    /// of the gap.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn append_parked(&mut self, now: Instant, from: Member, append: Append) {
        self.assert_drained();
        if self.follow(now, from, &append) {
            self.commit.hear(append.commit);
            self.advance_commit();
            self.acknowledge(from, &append);
        }
        self.save_vote();
    }

    /// The index to acknowledge for an append (F2).
    fn to_acknowledge(&self, append: &Append) -> LogIndex {
        if planted::is(Plant::H2) {
            return append.last_index();
        }
        if planted::is(Plant::Hc1bLast) {
            return self.log.last();
        }
        self.commit.verified().min(append.last_index())
    }

    /// Whether this append comes from the current term's leader. It may be the first message that identifies that
    /// leader.
    #[inline(always)]
    fn follow(&mut self, now: Instant, from: Member, append: &Append) -> bool {
        if append.term < self.election.term {
            self.counters.stale += 1;
            self.refuse(from, append);
            return false;
        }
        let newer = append.term > self.election.term;
        let usurper = !newer
            && (self.election.role == Role::Leader
                || self.election.leader.is_some_and(|leader| leader != from));
        if usurper || from.id == self.me.id || append.first_of_term == LogIndex::ZERO {
            self.counters.impossible += 1;
            return false;
        }
        if newer || self.election.role != Role::Follower || self.election.leader.is_none() {
            self.become_follower(now, append.term, Some(from));
        }
        self.commit.name_first_of_term(append.first_of_term);
        if self.commit.hear_round(append.round) {
            self.heard_leader(now); // F3
        }
        true
    }

    /// Whether this log holds the entry before an append. What is committed is in every leader's log.
    #[inline(always)]
    fn agrees_with(&self, previous: LogIndex, term: Term) -> bool {
        previous <= self.commit.index()
            || (previous <= self.log.last() && self.log.term_at(previous) == Some(term))
    }

    /// Adds the new entries of a matching append. Returns the index up to which the log is now known to match, or
    /// `None` for entries that no correct leader sends.
    #[inline(always)]
    fn take(
        &mut self,
        append: &Append,
        entries: &[Entry<E>],
        configuration: Option<&Configuration<C>>,
    ) -> Option<LogIndex> {
        let previous = append.previous_index;
        if planted::is(Plant::R11) && previous < self.log.base() {
            let plain = entries.iter().take_while(|entry| !is_configuration(entry)).count();
            self.extend(entries, plain, configuration);
            self.save_entries();
            return Some(append.last_index());
        }
        let at = if previous < self.log.last() { self.count_held(previous, entries) } else { 0 };
        if at == entries.len() {
            let next = append.last_index().next().max(self.commit.index().next());
            if planted::is(Plant::R8) && next <= self.log.last() {
                self.cut(next);
            }
            return Some(append.last_index());
        }
        let (fresh, matched) = (&entries[at..], previous.plus(at as u64));
        let plain = count_plain(fresh, self.log.term_at(matched), append.term)?;
        if matched < self.log.last() {
            if matched < self.commit.verified() {
                return None;
            }
            self.cut(matched.next());
        }
        let taken = self.extend(fresh, plain, configuration);
        self.save_entries();
        Some(matched.plus(taken as u64))
    }

    /// How many leading `entries` this log holds already. They follow `previous`.
    #[inline(never)]
    fn count_held(&self, previous: LogIndex, entries: &[Entry<E>]) -> usize {
        // Committed entries match without a check.
        let known = self.commit.index().since(previous);
        let mut at = usize::try_from(known).map_or(entries.len(), |known| known.min(entries.len()));
        let mut index = previous.plus(at as u64 + 1);
        while at < entries.len() && self.log.term_at(index) == Some(entries[at].term) {
            at += 1;
            index = index.next();
        }
        at
    }

    /// Cuts off `from` and what follows: another leader's, and not committed.
    #[cold]
    pub(crate) fn cut(&mut self, from: LogIndex) {
        assert!(from > self.commit.index(), "F1: {from} is committed");
        self.log.truncate(from);
        self.disk.truncate(from);
        // If this node was leader until this input, it has just submitted its appends since the previous burst to
        // storage.
        self.outputs.forget_entries(from);
        if self.configurations.truncate(from) {
            self.reconsider_standing();
        }
        self.counters.truncations += 1;
        self.outputs.push(Output::Truncated { from });
    }

    /// Adds as many of `entries` as fit, and returns their number. The first `plain` of them are not configurations. A
    /// configuration is accepted only as an append's last entry.
    #[inline(always)]
    fn extend(
        &mut self,
        entries: &[Entry<E>],
        plain: usize,
        configuration: Option<&Configuration<C>>,
    ) -> usize {
        let room = self.log.room();
        self.log.extend(&entries[..plain.min(room)]);
        if plain >= room {
            cold_path();
            self.counters.entries_refused += (entries.len() - room) as u64;
            return room;
        }
        if plain == entries.len() {
            return plain;
        }
        cold_path();
        let index = self.log.last().next();
        let Some(value) = configuration
            .filter(|value| plain + 1 == entries.len() && value.epoch == index && value.is_sound())
        else {
            self.counters.impossible += 1;
            return plain;
        };
        self.configurations.push(value.clone());
        self.log.push(entries[plain]);
        self.configurations.prune(self.log.base());
        self.reconsider_standing();
        plain + 1
    }

    /// HC11b. A node that learns of its removal from the log has been added again since then. A leader that has
    /// committed that far sends only to members of its configuration.
    #[inline(always)]
    fn answers(&self, append: &Append) -> bool {
        let is_named_since = || {
            let left_out = self.committed_configuration().epoch;
            left_out > LogIndex::ZERO && append.commit >= left_out
        };
        append.answer
            && (self.election.standing.named || (!self.election.silent && is_named_since()))
    }

    #[inline(always)]
    fn acknowledge(&mut self, to: Member, append: &Append) {
        if !self.answers(append) {
            return;
        }
        let index = self.to_acknowledge(append);
        self.counters.acks_sent = self.counters.acks_sent.wrapping_add(1);
        self.save_vote();
        let needs = self.disk.needs_entries(index);
        let (epoch, term, round) = (append.epoch, append.term, append.round);
        self.send(to.id, Message::Ack { epoch, term, index, round }, needs);
    }

    /// Rejects an append with a hint at where the logs may match: the newest entry whose index and term do not exceed
    /// those of the append's previous entry. If the hint is that very index, the leader's entry there has the later
    /// term, and the leader skips that term.
    #[cold]
    fn refuse(&mut self, to: Member, append: &Append) {
        if !self.answers(append) {
            return;
        }
        let (previous_index, term, round) =
            (append.previous_index, self.election.term, append.round);
        let hint = self.log.newest(previous_index, |term| term <= append.previous_term);
        let hint = hint.max(self.commit.index());
        self.counters.rejects_sent += 1;
        self.send(to.id, Message::Reject { term, previous_index, hint, round }, Seq::ZERO);
    }

    /// An aggregator reports that `set` holds the log up to `index`. This is an upper bound on the commit index, and
    /// does not prove that this node's log matches (HC2b).
    pub(crate) fn on_quorum_ack(
        &mut self,
        epoch: LogIndex,
        term: Term,
        index: LogIndex,
        set: NodeSet,
    ) {
        if self.hear_quorum(epoch, term, index, set) {
            self.advance_commit();
        }
    }

    /// Returns whether the report is accepted.
    #[inline(always)]
    fn hear_quorum(&mut self, epoch: LogIndex, term: Term, index: LogIndex, set: NodeSet) -> bool {
        let newest = self.configurations.newest();
        let of_this_term = (term == self.election.term || planted::is(Plant::H4))
            && self
                .commit
                .first_of_term()
                .is_some_and(|first| index >= first || planted::is(Plant::Hc9aFirst));
        let by_majority = epoch == newest.epoch
            && !newest.is_joint()
            && newest.is_quorum(set)
            && self.election.leader.is_some_and(|leader| set.contains(leader.id));
        // The aggregator counts the leader implicitly, so the leader sends it only entries that are durable locally
        // (HC1c).
        let held = self.election.role != Role::Leader || index <= self.disk.index();
        if !(of_this_term && by_majority && held) {
            self.counters.quorum_acks_refused += 1;
            return false;
        }
        self.counters.quorum_acks += 1;
        self.commit.hear(index);
        if self.election.role == Role::Leader || planted::is(Plant::H1) {
            self.commit.verify(self.log.last());
        }
        true
    }
}

/// The number of entries before the first configuration. `None` if terms fall, from the entry before on, or pass that
/// of the leader who sends them.
#[inline(always)]
fn count_plain<E>(entries: &[Entry<E>], before: Option<Term>, leader: Term) -> Option<usize> {
    let (mut term, mut plain) = (before.unwrap_or(Term::ZERO), entries.len());
    for (place, entry) in entries.iter().enumerate() {
        if entry.term < term {
            return None;
        }
        term = entry.term;
        if is_configuration(entry) {
            cold_path();
            plain = plain.min(place);
        }
    }
    (term <= leader).then_some(plain)
}

fn is_configuration<E>(entry: &Entry<E>) -> bool {
    matches!(entry.payload, Payload::Configuration)
}
