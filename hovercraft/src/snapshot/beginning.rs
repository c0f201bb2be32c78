//! Bootstrapping a new cluster from a snapshot (design HC7, HC11c).
//!
//! All initial members start from the same state. Its hash is part of their reports and of the cluster ID. The log
//! continues after the snapshot's index, so the service never sees indexes or log time decrease.
//!
//! Sessions, request IDs and stored replies are discarded, because they belong to the old cluster's clients. As after
//! any snapshot, the log does not start at the beginning. A node that joins later without the same initial state gets a
//! snapshot, and never replays this log on an empty service.
//!
//! A *renumbered* cluster skips the indexes that earlier clusters may have used after the backup. Its first index follows
//! from the founders' incarnations, on which the bootstrap agrees. Its initial state has another hash, so no cluster has
//! founders that disagree about renumbering. An empty cluster can be renumbered too, so that it repeats no index of a
//! cluster that has lost its data.

use r2p2::service::events::Event;
use r2p2::service::{Context, Service, Snapshot};
use raft_core::SnapshotPoint;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Member, Term};

use super::reader::Reader;
use super::{ApplicationPart, SnapshotError, SnapshotHead};
use crate::access::AccessList;
use crate::application::kept::KeptReplies;
use crate::birth::cluster_id_of;
use crate::wire::{BodyHashKey, ClusterKeys, GroupConfig};

/// A cluster's initial state, and its position in the previous cluster's log.
#[derive(Clone, Debug)]
pub struct Beginning {
    /// Hash of the whole snapshot, or zero for an empty initial state.
    pub(crate) hash: u64,
    pub(crate) head: SnapshotHead,
    pub(crate) state: ApplicationPart,
    settings: String,
    sealed_access: Option<Vec<u8>>,
    renumber: Option<fn(LogIndex, &[Member]) -> LogIndex>,
    /// [`ApplicationPart::notify`] for the type of the service.
    notify: fn(&ApplicationPart, &Context, Event<'_>),
}

impl Beginning {
    /// Reads an operator's snapshot into `service`. Memory use is bounded only by the limits in the snapshot itself, so
    /// the source must be trusted.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`]. The service must not be used afterwards.
    pub fn read<S: Service + Send + 'static>(
        mut service: S,
        stream: &mut dyn Snapshot,
    ) -> Result<Self, SnapshotError> {
        let mut reader = Reader::new(stream);
        let head = reader.head()?;
        let point = &head.point;
        if point.index == LogIndex::ZERO || point.term > point.known_in {
            return Err(SnapshotError::Unreadable(reader.read));
        }
        let limits = point.configuration.data.limits;
        let mut table = reader.table(&limits, 0)?;
        reader.kept(&mut table, &limits, |_, _| ())?;
        reader.service(|bytes| service.restore(bytes))?;
        let (hash, whole) = reader.hash()?;
        if !whole {
            return Err(SnapshotError::Hash);
        }
        let sealed_access = table.access.as_deref().map(<[u8]>::to_vec);
        Ok(Self { sealed_access, ..Self::new(service, hash, head) })
    }

    fn new<S: Service + Send + 'static>(service: S, hash: u64, head: SnapshotHead) -> Self {
        Self {
            hash: hash.max(1),
            head,
            settings: service.machine_info().map_or("", |it| it.settings()).to_owned(),
            state: ApplicationPart::new(KeptReplies::default(), service),
            sealed_access: None,
            renumber: None,
            notify: ApplicationPart::notify::<S>,
        }
    }

    /// An initial state that the service imported from a file in its own format. `hash` is that file's hash. The state
    /// is at index 1.
    #[must_use]
    pub fn imported<S: Service + Send + 'static>(service: S, hash: u64, data: GroupConfig) -> Self {
        let (voters, outgoing, learners) = Default::default();
        let configuration =
            Configuration { epoch: LogIndex::ZERO, voters, outgoing, learners, data };
        let (index, term) = (LogIndex::from_wire(1), Term::from_wire(1));
        let point = SnapshotPoint { known_in: term, index, term, configuration };
        Self::new(service, hash, SnapshotHead { cluster_id: 0, point, stamp_us: 0, panicked: None })
    }

    /// An empty initial state at index 1, which is of use only [renumbered](Self::renumbered). `service` is a new state
    /// machine. It gets version 1 here, because version 0 does not record which indexes were skipped.
    #[must_use]
    pub fn empty<S: Service + Send + 'static>(mut service: S, data: GroupConfig) -> Self {
        let context = Context { index: 1, log_time_us: 0 };
        service.handle_event(&context, Event::Configure { version: 1, settings: None });
        Self { hash: 0, ..Self::imported(service, 0, data) }
    }

    /// Whether this hash of an initial state is that of an empty one, renumbered or not.
    #[must_use]
    pub fn is_empty_origin(hash: u64) -> bool {
        hash == 0 || hash == !0
    }

    /// Lets the log continue after the index that `renumber` derives from the snapshot's index and the founders. All
    /// founders need the same function. If one of them has none, the log continues after the snapshot's index.
    #[must_use]
    pub fn renumbered(self, renumber: fn(LogIndex, &[Member]) -> LogIndex) -> Self {
        Self { renumber: Some(renumber), ..self }
    }

    /// The hash that this node reports first. It differs from [`Self::hash`] after [`Self::renumbered`].
    #[must_use]
    pub fn proposed_hash(&self) -> u64 {
        if self.renumber.is_some() { (!self.hash).max(1) } else { self.hash }
    }

    /// Makes this the initial state of the cluster with this ID and hash. Returns whether that is possible.
    pub(crate) fn adapt_to(&mut self, cluster_id: u64, hash: u64, voters: &[Member]) -> bool {
        let Some(renumber) = self.renumber.filter(|_| hash == self.proposed_hash()) else {
            return hash == self.hash && hash != 0;
        };
        // A node that joins after a change of voters does not know the founders, and fetches a snapshot.
        if cluster_id_of(voters, hash) != cluster_id {
            return false;
        }
        let index = renumber(self.head.point.index, voters);
        let backup = core::mem::replace(&mut self.head.point.index, index).to_wire();
        let context = Context { index: index.to_wire(), log_time_us: self.head.stamp_us };
        (self.notify)(&self.state, &context, Event::Renumbered { backup });
        true
    }

    /// The service's settings in the snapshot.
    #[must_use]
    pub fn settings(&self) -> &str {
        &self.settings
    }

    /// Whether the snapshot's cluster had an access list. The new cluster does not inherit it.
    #[must_use]
    pub fn restricts_clients(&self) -> bool {
        self.sealed_access().is_some_and(|it| !AccessList::is_sealed_open(it))
    }

    /// The snapshot's access list, with encrypted secrets.
    #[doc(hidden)]
    #[must_use]
    pub fn sealed_access(&self) -> Option<&[u8]> {
        self.sealed_access.as_deref()
    }

    /// The snapshot's access list, if one of these keys decrypts it (HC16d).
    #[doc(hidden)]
    #[must_use]
    pub fn access(&self, keys: &ClusterKeys) -> Option<AccessList> {
        let (sealed, cluster_id) = (self.sealed_access()?, self.head.cluster_id);
        if let Some((list, _)) = AccessList::decrypt_logged(sealed, keys, cluster_id) {
            return Some(list);
        }
        let wrapped = &self.head.point.configuration.data.wrapped_hash_key;
        let of_hashes = BodyHashKey::unwrap(wrapped, keys, cluster_id).map(|it| it.for_sealing());
        let mut keys = keys.for_sealing(cluster_id).map(|(_, key)| key).chain(of_hashes);
        keys.find_map(|key| AccessList::unseal(sealed, &key))
    }

    /// Whether the snapshot's cluster required encryption. The new cluster does not inherit that either.
    #[must_use]
    pub fn requires_encryption(&self) -> bool {
        self.sealed_access().is_some_and(AccessList::requires_encryption)
    }

    /// Hash of the whole snapshot, on which the members of a bootstrap must agree.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The snapshot's position in its own cluster's log.
    #[must_use]
    pub fn head(&self) -> &SnapshotHead {
        &self.head
    }
}
