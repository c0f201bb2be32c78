//! The replica's part in observers: it copies applied entries for them, and executes those copies on an observer.
//!
//! A copy is a record, big endian: `index 8 · length 4 · entry 64 · body or configuration`. The length is that of the
//! last field.
//!
//! Invariants:
//! - O1. Only applied entries are copied, so every record is committed.
//! - O2. The tap never grows its buffer. An entry that does not fit, or that a snapshot replaces, leaves a gap in the
//!   indexes. So does one with an aborted step (HC29).
//! - O3. An observer accepts only the next entry or a later snapshot of its cluster, so its state never goes back.

use r2p2::Instant;
use r2p2::header::DATAGRAM_MAX;
use raft_core::entry::{Configuration, Payload};
use raft_core::ids::{LogIndex, Term};
use raft_core::{Installed, Start};

use crate::disk::FoundError;
use crate::entry::ENTRY_LEN;
use crate::replica::{Replica, Stage};
use crate::snapshot::Built;
use crate::wire::{self, NUMBER_MAX};

/// The term of an observer's core, which accepts entries of all terms. No member reaches it.
pub(in crate::replica) const OBSERVER_TERM: Term = Term::from_wire(NUMBER_MAX);

/// The length of a record without its body.
const RECORD_HEAD: usize = 12 + ENTRY_LEN;

impl Replica {
    /// Copies each entry that is applied from now on into the spare capacity of `buffer`. `None` turns that off, which
    /// is the default. Returns the previous buffer.
    pub fn set_tap(&mut self, buffer: Option<Vec<u8>>) -> Option<Vec<u8>> {
        core::mem::replace(&mut self.storage.tap, buffer)
    }

    /// Passes the copied records to `take`, if there are any, and empties the buffer. A record is, big endian,
    /// `index 8 · length 4 · entry 64 · body or configuration`. Indexes rise, and may have gaps.
    /// Returns the applied index. An entry up to it that has not been passed never will be.
    #[inline]
    pub fn drain_tap(&mut self, take: impl FnOnce(&[u8])) -> LogIndex {
        if let Some(tap) = self.storage.tap.as_mut().filter(|tap| !tap.is_empty()) {
            take(tap);
            tap.clear();
        }
        self.dispatch.applied()
    }

    /// Copies the entries up to `applied`. Call it before their metadata is drained.
    #[inline]
    pub(in crate::replica) fn tap_applied(&mut self, applied: LogIndex) {
        if self.storage.tap.is_some() {
            self.copy_applied(applied);
        }
    }

    #[inline(never)]
    fn copy_applied(&mut self, applied: LogIndex) {
        let Some(mut tap) = self.storage.tap.take() else { return };
        for index in self.meta.first().to_wire()..=applied.min(self.meta.last()).to_wire() {
            let index = LogIndex::from_wire(index);
            let Some(entry) = self.core.entry(index) else { continue };
            let body = self.meta.get(index).and_then(|meta| meta.body);
            let body = body.map_or(&[][..], |body| &self.store.body(body)[..]);
            let is_configuration = matches!(entry.payload, Payload::Configuration);
            let len_max = if is_configuration { DATAGRAM_MAX } else { body.len() };
            if tap.capacity() - tap.len() < RECORD_HEAD + len_max
                || self.may_have_aborted_step(index)
            {
                continue; // O2
            }
            let start = tap.len();
            tap.extend_from_slice(&index.to_wire().to_be_bytes());
            tap.extend_from_slice(&[0; 4]);
            tap.extend_from_slice(&wire::entries::write(entry));
            tap.extend_from_slice(body);
            if is_configuration {
                let encoded =
                    wire::configuration::encode(self.core.configuration_at(index), &mut tap);
                encoded.expect("a configuration in the log was checked");
            }
            let len = u32::try_from(tap.len() - start - RECORD_HEAD).unwrap_or(u32::MAX);
            tap[start + 8..start + 12].copy_from_slice(&len.to_be_bytes());
        }
        self.storage.tap = Some(tap);
    }

    /// Installs a snapshot on an observer. The first call makes a new replica an observer of the snapshot's cluster. An
    /// observer gets no packets and no ticks, and replies to no client.
    ///
    /// # Errors
    ///
    /// [`FoundError::Snapshot`] if the snapshot is of another cluster or not ahead of the state, which is unchanged
    /// then.
    pub fn observe_snapshot(&mut self, now: Instant, built: Built) -> Result<(), FoundError> {
        let head = &built.network.head;
        if self.membership.stage() != Stage::Member {
            let birth = Configuration {
                epoch: LogIndex::ZERO,
                outgoing: Vec::new(),
                learners: Vec::new(),
                ..head.point.configuration.clone()
            };
            if !birth.is_sound() {
                return Err(FoundError::Snapshot);
            }
            self.membership.remember_cluster(head.cluster_id, 0);
            self.storage.resumed_to = LogIndex::from_wire(u64::MAX);
            let start = Start { term: OBSERVER_TERM, ..Start::default() };
            self.begin(now, head.cluster_id, birth, start);
        }
        if head.cluster_id != self.membership.cluster_id()
            || head.point.known_in >= OBSERVER_TERM
            || self.core.install(now, &head.point) != Ok(Installed::Replaced)
        {
            return Err(FoundError::Snapshot); // O3
        }
        self.take_over(now, built);
        self.drain_core(now, now);
        Ok(())
    }

    /// Commits the next entry on an observer, with the fields of a record. Execute the resulting commands before the
    /// next call.
    ///
    /// # Errors
    ///
    /// [`FoundError`] if the entry is not the next one, this release cannot read it, or its body does not fit.
    pub fn observe_entry(
        &mut self,
        now: Instant,
        (index, entry): (LogIndex, &[u8; ENTRY_LEN]),
        bytes: &[u8],
    ) -> Result<(), FoundError> {
        if self.core.term() != OBSERVER_TERM || index != self.core.last_index().next() {
            return Err(raft_core::FoundError::Gap.into()); // O3
        }
        self.store.release(self.dispatch.applied(), &mut self.pool);
        self.pool.trim(now);
        self.found(now, index, (index, entry), bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Completion;
    use crate::replica::fixtures::replica;

    /// The records of entries 4 to 6, whose bodies are `more`.
    fn tapped(capacity: usize) -> Vec<u8> {
        let mut replica = replica(Instant::ZERO);
        replica.set_tap(Some(Vec::with_capacity(capacity)));
        replica.drain_tap(|_| panic!("O1: decided entries are not applied yet"));
        let completion =
            Completion { commands: 3, applied: LogIndex::from_wire(6), stopped: false };
        replica.completed(Instant::from_secs(1), completion);
        let mut records = Vec::new();
        assert_eq!(replica.drain_tap(|bytes| records.extend(bytes)), completion.applied);
        assert_eq!(
            replica.set_tap(None).map(|tap| (tap.len(), tap.capacity())),
            Some((0, capacity))
        );
        records
    }

    #[test]
    fn o1_applied_entries_are_copied_with_their_bodies() {
        let records = tapped(1_000);
        assert_eq!(records.len(), 3 * 80);
        for (index, record) in (4..).zip(records.chunks(80)) {
            assert_eq!(record[..12], [0, 0, 0, 0, 0, 0, 0, index, 0, 0, 0, 4]);
            assert_eq!(&record[76..], b"more");
        }
    }

    #[test]
    fn o2_a_full_buffer_does_not_grow() {
        assert_eq!(tapped(200).len(), 2 * 80);
    }
}
