//! What a node keeps on stable storage (design HC1c, HC11d, HC15).
//!
//! The core says what is to be made durable; here that becomes [`Write`]s for the driver, in the core's order. In memory mode nothing of this is
//! in the way: what stands in memory is as durable as it gets.
//!
//! ```text
//!   new ──► [resume ──► found, for each entry ──► found_all ──►] keep_on_disk ──► poll_write ... persisted
//! ```
//!
//! Invariants:
//! - D1. A membership is written before any vote or entry of it.
//! - D2. With entries goes how far those written before are committed, if that is news. So what an earlier run had not released when it ended
//!   fits the log's ring again, however long the log on disk is.

use planted::Plant;
use r2p2::Instant;
use r2p2::buffer::Body;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, Seq, Term};
use raft_core::output::Persist;

use super::Disk;
use crate::disk::{CHECKPOINT, Membership, Record, Write};
use crate::replica::{Replica, Stage};
use crate::wire::{self, NoSnapshot};

impl Replica {
    /// From now on nothing is acknowledged, and nobody voted for, before that is durable. To be said before the first packet; `starts` is higher
    /// in each run of one life.
    pub fn keep_on_disk(&mut self, starts: u64) {
        self.storage.resumed_to = self.core.last_index();
        self.encoder.keep_on_disk();
        self.catch_up.count_streams_from(starts);
        let mut disk = Box::new(Disk { committed: self.core.commit(), ..Disk::default() });
        if self.membership.stage() == Stage::Member {
            // A snapshot may have brought a later term than was found.
            disk.write(Seq::ZERO, Record::Vote { term: self.core.term(), vote: self.core.vote() });
        }
        self.storage.disk = Some(disk);
    }

    /// How many things [`Self::poll_write`] has.
    #[must_use]
    pub fn writes_waiting(&self) -> usize {
        self.storage.disk.as_ref().map_or(0, |disk| disk.writes.len())
    }

    /// The next thing to write, in order. While thousands are left here the log takes no requests.
    #[inline]
    pub fn poll_write(&mut self) -> Option<Write> {
        self.storage.disk.as_mut()?.writes.pop_front()
    }

    /// Everything up to the write with this number is durable.
    pub fn persisted(&mut self, now: Instant, seq: Seq) {
        self.trace.at(now);
        let silenced = self.is_silenced();
        let Some(disk) = self.storage.disk.as_mut().filter(|_| !silenced) else { return };
        disk.owed = disk.owed.filter(|&(last, _)| last > seq).map(|(last, _)| (last, now));
        self.core.persisted(now, seq);
        self.drain_core(now, now);
        self.release_held(now, seq);
    }

    /// Has the application half give a snapshot of what is applied now, for the disk, under the number [`CHECKPOINT`].
    ///
    /// # Errors
    ///
    /// [`NoSnapshot`]: not now, or nothing is applied behind `covered`.
    pub fn checkpoint(&mut self, covered: LogIndex) -> Result<(), NoSnapshot> {
        self.begin_snapshot(CHECKPOINT, covered.next())
    }

    /// The term and index of the last entry. Of two logs, the one with the greater pair holds every committed entry of the other.
    #[must_use]
    pub fn log_end(&self) -> (Term, LogIndex) {
        let last = self.core.last_index();
        (self.core.term_at(last).unwrap_or(Term::ZERO), last)
    }

    /// The entries that were not handed to the application yet, with their bodies, for a recovery. It works in memory mode too.
    #[must_use]
    pub fn unapplied_entries(&self) -> Vec<Record> {
        let indexes =
            self.dispatch.dispatched().next().to_wire()..=self.core.last_index().to_wire();
        indexes.map(|index| self.logged(LogIndex::from_wire(index))).collect()
    }

    /// D1: this life belongs to a cluster now, or was told so by another configuration.
    pub(in crate::replica) fn write_membership(&mut self) {
        let Some(disk) = &mut self.storage.disk else { return };
        let membership = Membership {
            cluster_id: self.membership.cluster_id(),
            origin: self.membership.bootstrap().origin(),
            birth: self.core.configurations()[0].clone(),
            adopted: self.core.adopted().cloned(),
        };
        disk.write(Seq::ZERO, Record::Membership(Box::new(membership)));
    }

    /// What the core asked for, with the entries and their bodies as they stand in the log.
    #[inline(never)]
    pub(in crate::replica) fn hand_to_disk(&mut self) {
        let Some(mut disk) = self.storage.disk.take() else { return };
        while let Some((seq, what)) = disk.asked.pop_front() {
            match what {
                Persist::Vote { term, vote } => {
                    let vote = vote.filter(|_| !planted::is(Plant::Hc11dVote));
                    disk.write(seq, Record::Vote { term, vote });
                }
                Persist::Snapshot { index, term } => {
                    disk.write(seq, Record::Behind { index, term })
                }
                Persist::Entries { from, to } => {
                    let committed = self.core.commit().min(from.prev());
                    if committed > disk.committed {
                        disk.committed = committed;
                        disk.write(Seq::ZERO, Record::Committed(committed));
                    }
                    for index in (from.to_wire()..=to.to_wire()).map(LogIndex::from_wire) {
                        disk.write(if index == to { seq } else { Seq::ZERO }, self.logged(index));
                    }
                }
            }
        }
        self.storage.disk = Some(disk);
    }

    fn logged(&self, index: LogIndex) -> Record {
        let entry = self.core.entry(index).expect("what is to be written stands in the log");
        let bytes = match entry.payload {
            Payload::NoOp => Body::default(),
            Payload::Command(_) => {
                let bound = self.meta.get(index).and_then(|meta| meta.body);
                self.store.body(bound.expect("HC1a: no entry without its body")).clone()
            }
            Payload::Configuration => {
                let mut bytes = Vec::new();
                let encoded =
                    wire::configuration::encode(self.core.configuration_at(index), &mut bytes);
                encoded.expect("a configuration in the log was checked");
                Body::copy_from(&bytes)
            }
        };
        Record::Entry { index, entry: wire::entries::write(entry), bytes }
    }
}
