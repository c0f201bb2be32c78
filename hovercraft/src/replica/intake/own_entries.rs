//! Appends the entries that no client has requested: access lists, upgrades, ticks and changes of settings.

use r2p2::Instant;
use r2p2::request_id::RequestId;
use raft_core::ids::LogIndex;

use crate::access::CLUSTER;
use crate::entry::{EntryKind, Request};
use crate::replica::{NotNewer, Replica};
use crate::replier::Work;
use crate::store::BodyKey;
use crate::wire::{HKDF_KEYS, is_upgrade_level};

/// The part of the log that an entry may use.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) enum Space {
    /// The same as a request.
    Ordinary,
    /// Also the reserve.
    Reserve,
}

impl Replica {
    /// Appends an `Open` entry whose client is the cluster: an access list with `level` 0, or an upgrade entry (HC14).
    /// Followers recover a list like any other body.
    #[cold]
    pub(in crate::replica) fn append_own(
        &mut self,
        now: Instant,
        body: &[u8],
        level: u16,
    ) -> Result<LogIndex, NotNewer> {
        self.append_numbered(now, body, level, self.core.last_index().next().to_wire())
    }

    /// Like [`Self::append_own`], with another request number than the entry's index.
    #[cold]
    pub(in crate::replica) fn append_numbered(
        &mut self,
        now: Instant,
        body: &[u8],
        level: u16,
        number: u64,
    ) -> Result<LogIndex, NotNewer> {
        if !self.are_limits_in_force(&self.core) {
            return Err(NotNewer::Busy);
        }
        self.append_in(Space::Ordinary, now, body, level, number)
    }

    /// Like [`Self::append_numbered`], whichever limits are in force.
    #[cold]
    pub(in crate::replica) fn append_in(
        &mut self,
        space: Space,
        now: Instant,
        body: &[u8],
        level: u16,
        number: u64,
    ) -> Result<LogIndex, NotNewer> {
        if self.core.is_transferring() || self.keys.sealed_under().is_some() {
            return Err(NotNewer::Busy);
        }
        let (term, index) = (self.core.term(), self.core.last_index().next());
        let id = RequestId::new(CLUSTER, 0, number);
        let key = BodyKey { id, hash: self.hash_body(&id, body) };
        if self.store.find(&key).is_none() {
            let body = self.pool.copy(body).ok_or(NotNewer::Busy)?;
            self.take_body(now, key, body);
        }
        let at = self.store.find(&key).ok_or(NotNewer::Busy)?;
        let len = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let request = Request {
            id,
            client: CLUSTER,
            plain: false,
            kind: EntryKind::Open,
            hash: key.hash,
            len,
            above_floor: level,
            stamp_us: self.log_time_us(now),
            replier: self.settings.me,
            inline: self.inlining.covers(len),
        };
        let proposed = match space {
            Space::Ordinary => self.core.propose(now, request),
            Space::Reserve => self.core.propose_in_reserve(request),
        };
        proposed.map_err(|_| NotNewer::Busy)?;
        self.bind_own(index, &request, at, term, now);
        self.ordering.appended(Work::Write);
        if is_upgrade_level(level) && level >= HKDF_KEYS {
            self.consider_rewrap(now);
        }
        Ok(index)
    }
}
