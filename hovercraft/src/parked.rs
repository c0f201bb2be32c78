//! Appends that wait for a missing body (design HC1a).
//!
//! An append is cut at its first missing body; what follows stays here until recovery brings it and is then handled as
//! if it came at that moment. An append that continues a parked one is parked behind it: it would not fit the log yet,
//! and a missing body is no mismatch.
//!
//! Invariants:
//! - P1. The list is bounded. When it is full, the new append is dropped and the leader retransmits it.
//! - P2. The list holds appends of only one term. A higher term empties it.

use core::net::SocketAddr;

use planted::Plant;
use r2p2::Instant;
use raft_core::entry::{Configuration, Entry};
use raft_core::ids::{LogIndex, Member, Round, Term};
use raft_core::message::Append;

use crate::entry::Request;
use crate::wire::{Ticket, Way};

/// How an append came by an aggregator.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Came {
    pub(crate) by: SocketAddr,
    /// The leader's, of the last index.
    pub(crate) ticket: Ticket,
    pub(crate) last: LogIndex,
}

impl Came {
    /// None when it came directly.
    pub(crate) fn of(from: SocketAddr, way: Way, append: &Append) -> Option<Self> {
        match way {
            Way::Direct => None,
            Way::Switch(ticket) => Some(Self { by: from, ticket, last: append.last_index() }),
        }
    }
}

/// An append, or the rest of one, with what came beside it.
#[derive(Clone, Debug)]
pub(crate) struct ParkedAppend<C> {
    /// The leader that sent it.
    pub from: Member,
    /// Its head: `previous_index` is just before the first entry kept here.
    pub append: Append,
    /// How it came by an aggregator, which wants the answer.
    pub came: Option<Came>,
    /// Own time at which it came (HC3c counts from there).
    pub arrived: Instant,
    /// Its entries.
    pub entries: Vec<Entry<Request>>,
    /// The configuration of its last entry, if that is one.
    pub configuration: Option<Configuration<C>>,
}

/// Sender, head, way of the answer, entries, whether a configuration came with them.
pub(crate) type ParkedState = (Member, Append, Option<Came>, Vec<Entry<Request>>, bool);

/// The parked appends of one node.
#[derive(Clone, Debug)]
pub(crate) struct Parked<C> {
    appends: Vec<ParkedAppend<C>>,
    spare: Vec<Vec<Entry<Request>>>,
    /// Appends dropped because the list was full. Total.
    pub dropped: u64,
}

impl<C: Clone> Parked<C> {
    /// The configurations that the parked appends carry.
    pub(crate) fn configurations(&self) -> impl Iterator<Item = &Configuration<C>> {
        self.appends.iter().filter_map(|parked| parked.configuration.as_ref())
    }

    /// At most `max` appends of `entries_max` entries.
    #[must_use]
    pub(crate) fn new(max: u32, entries_max: usize) -> Self {
        let max = max as usize;
        let spare = (0..max).map(|_| Vec::with_capacity(entries_max)).collect();
        Self { appends: Vec::with_capacity(max), spare, dropped: 0 }
    }

    /// Parks entries `append.previous_index + 1 ..`; one that stands here already is replaced.
    pub(crate) fn park(
        &mut self,
        from: Member,
        append: Append,
        came: Option<Came>,
        arrived: Instant,
        entries: impl Iterator<Item = Entry<Request>>,
        configuration: Option<Configuration<C>>,
    ) {
        self.enter(append.term);
        let same = |parked: &ParkedAppend<C>| {
            parked.append.previous_index == append.previous_index
                && parked.append.count >= append.count
        };
        if self.appends.iter().any(same) {
            return;
        }
        let more = planted::is(Plant::Hc12Parked).then(Vec::new);
        let Some(mut kept) = self.spare.pop().or(more) else {
            self.dropped += 1;
            return;
        };
        kept.clear();
        kept.extend(entries);
        self.appends.push(ParkedAppend {
            from,
            append,
            came,
            arrived,
            entries: kept,
            configuration,
        });
    }

    /// Whether an append of `term` after `previous` continues what is parked behind `last`, the end of the log, without
    /// a gap: a gap is a lost append, and the leader has to hear of it.
    pub(crate) fn covers(&self, term: Term, last: LogIndex, previous: LogIndex) -> bool {
        let mut reach = last;
        loop {
            let further = self.appends.iter().filter(|parked| {
                parked.append.term == term && parked.append.previous_index <= reach
            });
            let end = further.map(|parked| parked.append.last_index()).max().unwrap_or(reach);
            if end <= reach {
                return !self.appends.is_empty() && previous <= reach;
            }
            reach = end;
        }
    }

    /// Takes out the first append that follows directly on `last` or earlier; its list of entries comes back by
    /// [`Self::done`].
    pub(crate) fn take_ready(&mut self, last: LogIndex) -> Option<ParkedAppend<C>> {
        let ready = (0..self.appends.len())
            .filter(|&at| self.appends[at].append.previous_index <= last)
            .min_by_key(|&at| order(&self.appends[at].append))?;
        Some(self.appends.swap_remove(ready))
    }

    /// Puts an append back as it was taken.
    pub(crate) fn put_back(&mut self, parked: ParkedAppend<C>) {
        self.appends.push(parked);
    }

    /// The append was handled; its list is used again.
    pub(crate) fn done(&mut self, entries: Vec<Entry<Request>>) {
        self.spare.push(entries);
    }

    /// Forgets everything (P2).
    pub(crate) fn clear(&mut self) {
        while let Some(parked) = self.appends.pop() {
            self.done(parked.entries);
        }
    }

    /// Forgets appends of terms before `term` (P2); true when there were some.
    pub(crate) fn enter(&mut self, term: Term) -> bool {
        let old = self.term().is_some_and(|parked| parked < term);
        if old {
            self.clear();
        }
        old
    }

    /// What decides: who sent what, and which way the answer goes, the lowest first. When it came does not.
    pub(crate) fn protocol_state(&self) -> Vec<ParkedState> {
        let state = |parked: &ParkedAppend<C>| {
            let ParkedAppend { from, append, came, entries, configuration, .. } = parked;
            (*from, *append, *came, entries.clone(), configuration.is_some())
        };
        let mut appends: Vec<_> = self.appends.iter().map(state).collect();
        appends.sort_by_key(|(_, append, ..)| order(append));
        appends
    }

    /// Whether none is parked.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    /// Appends parked.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.appends.len()
    }

    fn term(&self) -> Option<Term> {
        self.appends.first().map(|parked| parked.append.term)
    }
}

/// In which order they go on: by what they say, never by the places that they happen to have.
fn order(append: &Append) -> (LogIndex, u16, Round, LogIndex, bool) {
    (append.previous_index, append.count, append.round, append.commit, append.answer)
}
