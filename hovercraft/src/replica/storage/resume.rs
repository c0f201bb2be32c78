//! Resumes an incarnation from its data directory (design HC11d). Only retries get replies for the entries read from
//! disk (HC3b).

use r2p2::Instant;
use raft_core::entry::Payload;
use raft_core::ids::LogIndex;
use raft_core::{Installed, Start};

use crate::disk::{Found, FoundError, Membership};
use crate::entry::{ENTRY_LEN, Request};
use crate::replica::Replica;
use crate::replica::membership::newest_configuration;
use crate::store::BodyKey;
use crate::wire;

impl Replica {
    /// Restores the state that an earlier run of this incarnation has stored. Call this on a new replica, before any
    /// other input.
    ///
    /// # Errors
    ///
    /// [`FoundError::Snapshot`]. The replica must not be used after an error.
    pub fn resume(&mut self, now: Instant, found: Found) -> Result<(), FoundError> {
        let Found { membership, term, vote, snapshot } = found;
        let Membership { cluster_id, origin, birth, adopted } = membership;
        self.membership.remember_cluster(cluster_id, origin);
        self.storage.resumed_to = LogIndex::from_wire(u64::MAX);
        self.begin(now, cluster_id, birth, Start { term, vote, ..Start::default() });
        if let Some(configuration) = adopted {
            self.core.adopt(configuration);
        }
        if let Some(built) = snapshot {
            let head = &built.network.head;
            if head.cluster_id != cluster_id
                || self.core.install(now, &head.point) != Ok(Installed::Replaced)
            {
                return Err(FoundError::Snapshot);
            }
            self.take_over(now, built);
        }
        self.drain_core(now, now);
        Ok(())
    }

    /// Supplies the next entry of the log on disk, with its body or configuration. Entries up to `committed` are known
    /// to be committed. Execute the resulting commands before the next call, because applied entries free space in the
    /// log.
    ///
    /// # Errors
    ///
    /// [`FoundError`]. The replica must not be used after an error.
    pub fn found(
        &mut self,
        now: Instant,
        committed: LogIndex,
        (index, entry): (LogIndex, &[u8; ENTRY_LEN]),
        bytes: &[u8],
    ) -> Result<(), FoundError> {
        let mut entry = wire::entries::read(entry).ok_or(FoundError::Unreadable)?;
        self.mark_inline(core::slice::from_mut(&mut entry));
        self.store.bound_entries(&mut self.pool);
        let mut configuration = None;
        match &entry.payload {
            Payload::NoOp => {}
            Payload::Command(request) => self.take_found_body(now, request, bytes)?,
            Payload::Configuration => {
                configuration =
                    Some(wire::configuration::decode(bytes).map_err(|_| FoundError::Unreadable)?);
            }
        }
        self.core.found(index, entry, configuration)?;
        self.drain_core(now, now);
        self.core.found_committed(committed);
        self.drain_core(now, now);
        Ok(())
    }

    /// Reports that the log on disk has no more entries.
    ///
    /// # Errors
    ///
    /// [`FoundError::Key`]. The replica must not be used after an error.
    pub fn found_all(&mut self) -> Result<(), FoundError> {
        let newest = newest_configuration(&self.core);
        if newest.epoch > LogIndex::ZERO {
            let wrapped = newest.data.wrapped_hash_key;
            self.take_hash_key(&wrapped);
        }
        self.keys.sealed_under().map_or(Ok(()), |under| Err(FoundError::Key(under)))
    }

    fn take_found_body(
        &mut self,
        now: Instant,
        request: &Request,
        bytes: &[u8],
    ) -> Result<(), FoundError> {
        if request.len as usize != bytes.len() {
            return Err(FoundError::Unreadable);
        }
        let key = BodyKey { id: request.id, hash: request.hash };
        if self.store.find(&key).is_some() {
            return Ok(());
        }
        let body = loop {
            match self.pool.copy(bytes) {
                Some(body) => break body,
                None if self.store.evict_kept(&mut self.pool) => {}
                None => return Err(FoundError::NoRoom),
            }
        };
        self.take_body(now, key, body);
        self.store.find(&key).map(drop).ok_or(FoundError::NoRoom)
    }
}

#[cfg(test)]
mod tests;
