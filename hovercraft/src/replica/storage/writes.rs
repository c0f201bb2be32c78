//! Turns the core's requests to persist into [`Write`]s for the driver, in the same order (design HC1c, HC11d, HC15).
//!
//! In memory mode none of this runs, and a write counts as durable at once. On disk, the driver calls these methods:
//!
//! ```text
//!   new ──► [resume ──► found, for each entry ──► found_all ──►] keep_on_disk ──► poll_write ... persisted
//! ```
//!
//! Invariants:
//! - D1. A membership record is written before any vote or entry of that cluster.
//! - D2. Entries are written together with the commit index of the earlier ones, if it has changed. The entries that an
//!   earlier run had not released therefore fit the log's ring again, however long the log on disk is.

use core::hint::cold_path;
use std::collections::VecDeque;

use planted::Plant;
use r2p2::Instant;
use r2p2::buffer::Body;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, Seq, Term};
use raft_core::output::Persist;

use super::Disk;
use crate::disk::{CHECKPOINT, Membership, Record, Write};
use crate::entry::Request;
use crate::replica::{Replica, Stage};
use crate::wire::{self, NoSnapshot};

impl Replica {
    /// Enables disk mode: no acknowledgement or vote is sent before it is durable. Call this before the first packet.
    /// `starts` must increase with each run of an incarnation.
    pub fn keep_on_disk(&mut self, starts: u64) {
        self.storage.resumed_to = self.core.last_index();
        self.inherit_leases();
        self.core.set_volatile(false);
        self.encoder.keep_on_disk();
        self.catch_up.count_streams_from(starts);
        let mut disk = Box::new(Disk { committed: self.core.commit(), ..Disk::default() });
        if self.membership.stage() == Stage::Member {
            // A snapshot may have brought a later term than the stored one.
            disk.write(Seq::ZERO, Record::Vote { term: self.core.term(), vote: self.core.vote() });
        }
        self.storage.disk = Some(disk);
    }

    /// The number of writes that [`Self::poll_write`] has queued.
    #[must_use]
    #[inline]
    pub fn writes_waiting(&self) -> usize {
        self.storage.disk.as_ref().map_or(0, |disk| disk.writes.len())
    }

    /// The last sequence number that [`Self::persisted`] has yet to report, if any.
    #[must_use]
    pub fn awaited_write(&self) -> Option<Seq> {
        self.storage.disk.as_ref()?.owed.map(|(seq, _)| seq)
    }

    /// The next record to write, in order. The log accepts no requests while thousands of records are queued.
    #[inline]
    pub fn poll_write(&mut self) -> Option<Write> {
        self.storage.disk.as_mut()?.writes.pop_front()
    }

    /// The next records to write, like at most `count` calls of [`Self::poll_write`]. They are removed even if the
    /// caller does not take them all. `None` in memory mode.
    #[inline]
    pub fn drain_writes(&mut self, count: usize) -> Option<impl Iterator<Item = Write>> {
        let writes = &mut self.storage.disk.as_mut()?.writes;
        Some(writes.drain(..count.min(writes.len())))
    }

    /// Reports that all writes up to this sequence number are durable.
    pub fn persisted(&mut self, now: Instant, seq: Seq) {
        self.trace.at(now);
        let silenced = self.is_silenced();
        let Some(disk) = self.storage.disk.as_mut().filter(|_| !silenced) else { return };
        disk.owed = disk.owed.filter(|&(last, _)| last > seq).map(|(last, _)| (last, now));
        self.storage.pending_snapshot.take_if(|pending| *pending <= seq);
        self.core.persisted(now, seq);
        self.drain_core(now, now);
        self.release_held(now, seq);
    }

    /// Asks the application half for a snapshot to store on disk, under the stream number [`CHECKPOINT`].
    ///
    /// # Errors
    ///
    /// [`NoSnapshot`] if this node is busy, or has dispatched nothing after `covered`.
    pub fn checkpoint(&mut self, covered: LogIndex) -> Result<(), NoSnapshot> {
        self.begin_snapshot(CHECKPOINT, covered.next())
    }

    /// The term and index of the last entry. Of two logs, the one with the greater pair holds every committed entry of
    /// the other.
    #[must_use]
    pub fn log_end(&self) -> (Term, LogIndex) {
        let last = self.core.last_index();
        (self.core.term_at(last).unwrap_or(Term::ZERO), last)
    }

    /// The entries that are not yet dispatched, with their bodies, for a cluster recovery. This also works in memory
    /// mode.
    #[must_use]
    pub fn unapplied_entries(&self) -> Vec<Record> {
        let mut writes = VecDeque::new();
        self.write_entries(self.dispatch.dispatched().next(), self.core.last_index(), &mut writes);
        writes.into_iter().map(|write| write.what).collect()
    }

    /// Queues a membership record, after this incarnation has joined a cluster or adopted a configuration (D1).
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

    /// Turns the core's requests into writes, with the entries and bodies that the log has now.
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
                    self.storage.pending_snapshot = Some(seq);
                    disk.write(seq, Record::Behind { index, term });
                }
                Persist::Entries { from, to } => {
                    let committed = self.core.commit().min(from.prev());
                    if committed > disk.committed {
                        disk.committed = committed;
                        disk.write(Seq::ZERO, Record::Committed(committed));
                    }
                    self.write_entries(from, to, &mut disk.writes);
                    disk.writes.back_mut().expect("a request names at least one entry").seq = seq;
                }
            }
        }
        self.storage.disk = Some(disk);
    }

    /// Adds a write for each entry from `from` to `to`, without a sequence number.
    fn write_entries(&self, from: LogIndex, to: LogIndex, writes: &mut VecDeque<Write>) {
        let (older, newer) = self.core.entries(from, to);
        let count = (older.len() + newer.len()) as u64;
        assert!(count == to.next().since(from), "an entry to be written is not in the log");
        let mut index = from.prev();
        for run in [older, newer] {
            writes.extend(run.iter().map(
                #[inline(always)]
                |entry| {
                    index = index.next();
                    let bytes = self.stored_bytes(index, entry);
                    let what = Record::Entry { index, entry: wire::entries::write(entry), bytes };
                    Write { seq: Seq::ZERO, what }
                },
            ));
        }
    }

    /// What is stored with an entry: a request's body, or a configuration.
    #[inline(always)]
    fn stored_bytes(&self, index: LogIndex, entry: &Entry<Request>) -> Body {
        if let Payload::Command(_) = entry.payload {
            let bound = self.meta.get(index).and_then(|meta| meta.body);
            return self.store.body(bound.expect("HC1a: no entry without its body")).clone();
        }
        cold_path();
        let mut bytes = Vec::new();
        if entry.payload == Payload::Configuration {
            let encoded =
                wire::configuration::encode(self.core.configuration_at(index), &mut bytes);
            encoded.expect("a configuration in the log was checked");
        }
        Body::copy_from(&bytes)
    }
}
