//! What `hovercraft-ctl keys rotate` needs to know about a replica (design HC13).

use raft_core::ids::{LogIndex, NodeSet};

use super::membership::newest_configuration;
use super::peers::Peer;
use super::storage::OBSERVER_TERM;
use super::{KeysStatus, Mode, Replica};
use crate::wire::HKDF_KEYS;

/// A replica's part in a rotation of the cluster key.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RotationStatus {
    /// The cluster keys in use.
    pub keys: KeysStatus,
    /// Whether the first key alone opens the state, also after a power cut.
    pub is_rewrapped: bool,
    /// The index of the newest configuration that it knows.
    pub epoch: LogIndex,
    /// The members that answer this leader. `None` unless it leads, and they are a majority.
    pub in_contact: Option<NodeSet>,
    /// Whether the rules in force exclude the releases that read their keys only from the key file.
    pub is_upgraded: bool,
}

impl Replica {
    /// `None` without a cluster key.
    #[doc(hidden)]
    #[must_use]
    pub fn rotation_status(&self) -> Option<RotationStatus> {
        let keys = self.keys_status()?;
        if self.settings.mode == Mode::Unreplicated {
            let in_contact = Some(NodeSet::EMPTY);
            return Some(RotationStatus {
                keys,
                is_rewrapped: true,
                epoch: LogIndex::ZERO,
                in_contact,
                is_upgraded: true,
            });
        }
        // A follower can learn of a commit before its own disk has the entry. An observer stores an entry first.
        let epoch = self.core.committed_configuration().epoch;
        let is_durable = self.core.term() == OBSERVER_TERM || self.core.durable() >= epoch;
        let has_it = keys.lacks.is_none() && is_durable && self.dispatch.applied() >= epoch;
        // A start needs the key of the newest configuration, even if that is not committed.
        let newest = newest_configuration(&self.core).epoch;
        let in_contact = self.leads().then(|| self.peers_that(Peer::answers));
        Some(RotationStatus {
            keys,
            is_rewrapped: keys.wraps == Some(keys.sends) && has_it && newest == epoch,
            epoch: newest,
            in_contact: in_contact.filter(|&all| self.core.configuration().is_quorum(all)),
            is_upgraded: self.dispatch.table().level() >= HKDF_KEYS,
        })
    }
}
