//! What a node was told is durable, kept beside its files: nothing that it says may rest on more (HC1c, HC11d), and no start may find less
//! (HC15).

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;

use hovercraft::disk::Record;
use hovercraft::wire::{self, MacKey, NodeMessage, Way};
use hovercraft_storage::{Opened, Point, SimulatedDisk};
use raft_core::ids::{LogIndex, Member, Term};
use raft_core::message::Message;

use super::Disk;
use crate::checks::book::digest;
use crate::checks::{Found, Violation};

#[derive(Clone, Debug, Default)]
pub(super) struct Promises {
    synced: Log,
    /// The batches that are not yet durable. Each is found whole with all those before it, or not at all.
    writing: VecDeque<Vec<Record>>,
    /// The highest index that was ever durable.
    pub(super) highest: LogIndex,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Log {
    vote: (Term, Option<Member>),
    behind: Point,
    /// Term, and a digest of all bytes.
    entries: BTreeMap<LogIndex, (Term, u64)>,
}

impl Log {
    fn take(&mut self, record: &Record) {
        match *record {
            Record::Vote { term, vote } => self.vote = (term, vote),
            Record::Behind { index, term } => {
                (self.behind, self.entries) = (Point { index, term }, BTreeMap::new())
            }
            Record::Entry { index, ref entry, ref bytes } => self.put(index, entry, bytes),
            Record::Membership(_) | Record::Committed(_) => {}
        }
    }

    fn put(&mut self, index: LogIndex, entry: &[u8; 64], bytes: &[u8]) {
        while self
            .entries
            .last_entry()
            .filter(|last| *last.key() >= index)
            .map(|last| last.remove())
            .is_some()
        {}
        let term = wire::entries::read(entry).expect("it was written").term;
        self.entries.insert(index, (term, digest(entry) ^ digest(bytes)));
    }

    fn last(&self) -> LogIndex {
        self.entries.keys().next_back().copied().unwrap_or(self.behind.index)
    }

    /// What a snapshot up to `point` leaves of it (Raft, section 7).
    fn behind(mut self, point: Point) -> Self {
        if point.index > self.behind.index {
            let joins = self.entries.get(&point.index).is_some_and(|entry| entry.0 == point.term);
            self.entries.retain(|index, _| joins && *index > point.index);
            self.behind = point;
        }
        self
    }
}

impl Promises {
    pub(super) fn writes(&mut self, record: Record, begins_batch: bool) {
        if begins_batch {
            self.writing.push_back(Vec::new());
        }
        self.writing.back_mut().expect("a batch has begun").push(record);
    }

    pub(super) fn was_writing(&self) -> bool {
        !self.writing.is_empty()
    }

    pub(super) fn synced(&mut self) {
        for record in self.writing.pop_front().expect("a batch was written") {
            self.synced.take(&record);
            self.highest = self.highest.max(self.synced.last());
        }
    }

    /// What a folder holds; panics unless that is what was promised.
    pub(super) fn find(&self, opened: &Opened<SimulatedDisk>) -> Log {
        let (standing, behind) =
            (&opened.survey.standing, opened.survey.snapshot.unwrap_or_default().0);
        let mut found = Log { vote: (standing.term, standing.vote), behind, ..Log::default() };
        let replayed = opened.survey.replay(&opened.files, |one| {
            found.put(one.index, one.entry, one.bytes);
            Ok::<(), Infallible>(())
        });
        replayed.expect("it was read before");
        let mut more = self.synced.clone();
        let mut with_batch = |batch: &Vec<Record>| {
            batch.iter().for_each(|record| more.take(record));
            found == more.clone().behind(behind)
        };
        assert!(
            with_batch(&Vec::new()) || self.writing.iter().any(with_batch),
            "HC15: synced were {:?} and entries up to {}; found are {:?} and entries up to {}",
            self.synced.vote,
            self.synced.last(),
            found.vote,
            found.last()
        );
        found
    }

    /// A node goes on from this.
    pub(super) fn begin_with(&mut self, found: Log) {
        *self = Self {
            highest: self.highest.max(found.last()),
            synced: found,
            writing: VecDeque::new(),
        };
    }
}

impl Disk {
    /// Its node sends a message to others.
    pub(crate) fn backs(&self, packet: &[u8], mac: Option<&MacKey>) -> Found {
        let decrypted = crate::access::decrypted(packet, mac);
        let (packet, mac) = decrypted.as_deref().map_or((packet, mac), |clear| (clear, None));
        let Ok((head, message)) = wire::parse(packet, mac) else { return Ok(()) };
        let log = &self.promises.synced;
        let (rule, term, is_backed) = match message {
            NodeMessage::Raft(Message::Ack { term, index, .. }) => {
                ("HC1c", term, index <= log.last())
            }
            NodeMessage::Append { append, .. } => {
                ("HC1c", append.term, head.way == Way::Direct || append.last_index() <= log.last())
            }
            NodeMessage::Raft(
                Message::Vote { term, pre: false, granted: true }
                | Message::RequestVote { term, pre: false, .. },
            ) => ("HC11d", term, log.vote.1.is_some()),
            _ => return Ok(()),
        };
        if term < log.vote.0 || (term == log.vote.0 && is_backed) {
            return Ok(());
        }
        let (node, vote, last) = (head.sender.id, log.vote, log.last());
        Err(Violation::new(
            rule,
            format!(
                "{node} has synced {vote:?} and entries up to {last}, and says more:\n{message:?}"
            ),
        ))
    }
}
