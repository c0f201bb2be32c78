//! A snapshot as the beginning of another cluster (design HC7, HC11c).
//!
//! All first members begin with the same state: its hash is part of what they report and of the cluster's id. The log goes on behind the
//! snapshot's place, so that indexes and log time never fall for the service. Sessions, plain ids and kept replies stay behind: their
//! clients' cluster is gone, and no request of theirs is known in another one. As after any snapshot, the log does not reach back to
//! nothing: whoever joins later and has not the same beginning gets a snapshot, and never replays this log over an empty service.

use r2p2::service::{Service, Snapshot};
use raft_core::SnapshotPoint;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Term};

use super::reader::Reader;
use super::{ApplicationPart, SnapshotError, SnapshotHead};
use crate::application::kept::KeptReplies;
use crate::wire::GroupConfig;

/// The state with which a cluster begins, and where that stood in the one before.
#[derive(Clone, Debug)]
pub struct Beginning {
    /// Of the whole snapshot; never zero, which stands for an empty beginning.
    pub(crate) hash: u64,
    pub(crate) head: SnapshotHead,
    pub(crate) state: ApplicationPart,
}

impl Beginning {
    /// Reads an operator's snapshot to its end into `service`. Its limits are its own: for bytes from a place that is trusted with memory.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`]: the service is not to be used then.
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

    /// A service whose state comes from no cluster, but from a file in its own format, of which `hash` is taken. It stands at index 1.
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

    /// Of the whole snapshot: what the members of a birth agree on.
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
