//! Bootstrapping a new cluster from a snapshot (design HC7, HC11c).
//!
//! All initial members start from the same state. Its hash is part of their reports and of the cluster ID. The log
//! continues after the snapshot's index, so the service never sees indexes or log time decrease.
//!
//! Sessions, request IDs and stored replies are discarded, because they belong to the old cluster's clients. As after
//! any snapshot, the log does not start at the beginning. A node that joins later without the same initial state gets a
//! snapshot, and never replays this log on an empty service.

use r2p2::service::{Service, Snapshot};
use raft_core::SnapshotPoint;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Term};

use super::reader::Reader;
use super::{ApplicationPart, SnapshotError, SnapshotHead};
use crate::application::kept::KeptReplies;
use crate::wire::GroupConfig;

/// A cluster's initial state, and its position in the previous cluster's log.
#[derive(Clone, Debug)]
pub struct Beginning {
    /// Hash of the whole snapshot. It is never zero, which means an empty initial state.
    pub(crate) hash: u64,
    pub(crate) head: SnapshotHead,
    pub(crate) state: ApplicationPart,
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
        let state = ApplicationPart::new(KeptReplies::default(), service);
        Ok(Self { hash: hash.max(1), head, state })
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
        let head = SnapshotHead { cluster_id: 0, point, stamp_us: 0, panicked: None };
        Self {
            hash: hash.max(1),
            head,
            state: ApplicationPart::new(KeptReplies::default(), service),
        }
    }

    /// Hash of the whole snapshot, on which the members of a bootstrap must agree.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Where the log of the new cluster begins.
    #[must_use]
    pub fn head(&self) -> &SnapshotHead {
        &self.head
    }
}
