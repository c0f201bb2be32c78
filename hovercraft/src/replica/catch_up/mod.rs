//! Catch-up: brings a node up to date by snapshot when the leader's log no longer has the entries that it needs.
//!
//! | file | job |
//! |---|---|
//! | `snapshots.rs` | snapshot transfer, as source and as receiver (HC1d) |
//! | `install.rs` | replacing the state and the log with a snapshot (HC3b) |
//! | `repair.rs` | replacing a diverged state with a snapshot (HC26b) |
//! | `throttle.rs` | slowing writers so that the receiver can catch up (HC21c) |
//!
//! A node needs a snapshot if the leader reports that its log no longer reaches back far enough. It also needs one if
//! it cannot get a body that a member has applied and released (HC1d). The snapshot carries the members, and the term
//! in which it was known to be committed. A separate thread frees a replaced state, or a snapshot that arrived too
//! late.

use r2p2::Instant;
use raft_core::ids::{LogIndex, Member};

use super::Replica;
use crate::snapshot::fetch::Fetch;
use crate::snapshot::serve::Serve;
use crate::snapshot::{Beginning, Built, Unwanted};

mod install;
mod repair;
mod snapshots;
mod throttle;

use repair::Repair;
pub use repair::RepairStatus;
pub(super) use throttle::FAR;
use throttle::{Returning, Throttle};

/// The state of catch-up.
#[derive(Clone, Debug)]
pub(super) struct CatchUp {
    /// The snapshot that this node sends, and when its next chunks are due.
    serve: Serve,
    /// The index of the snapshot that is being served.
    served_at: LogIndex,
    chunks_due: Instant,
    /// The snapshot that this node receives.
    fetch: Fetch,
    /// The state built from a received snapshot, while it waits for a free slot in the ring to the application half.
    built: Option<(u64, Built)>,
    /// Obsolete states. They are large, so another thread drops them.
    unwanted: Vec<Unwanted>,
    /// The initial state for a cluster that this node bootstraps. Kept until cluster discovery ends.
    origin: Option<Box<Beginning>>,
    repair: Repair,
    /// Set while this follower catches up.
    returning: Option<Returning>,
    /// Set while this leader slows writers for a follower.
    throttle: Option<Throttle>,
    /// The member that may not slow writers again, and until when (K3 in `throttle.rs`).
    resting: Option<(Member, Instant)>,
    /// How often a source has reported that it is still preparing its snapshot.
    pending: u64,
    /// How often a request had to wait for a node that catches up.
    throttled: u64,
}

/// A read-only view of [`CatchUp`] for status reports.
pub(super) struct View {
    /// The progress of the snapshot that this node receives.
    pub(super) fetched: u64,
    /// The stream of the snapshot that this node sends.
    pub(super) serving: Option<u64>,
    pub(super) pending: u64,
    pub(super) throttled: u64,
}

impl CatchUp {
    pub(super) fn new(seed: u64, now: Instant) -> Self {
        Self {
            serve: Serve::default(),
            served_at: LogIndex::ZERO,
            chunks_due: now,
            fetch: Fetch::new(seed),
            built: None,
            unwanted: Vec::new(),
            origin: None,
            repair: Repair::default(),
            returning: None,
            throttle: None,
            resting: None,
            pending: 0,
            throttled: 0,
        }
    }

    /// Whether this node wants or receives a snapshot.
    #[inline]
    pub(super) fn is_fetching(&self) -> bool {
        !self.fetch.is_idle()
    }

    /// Whether another node prepares or sends a snapshot for this one.
    pub(super) fn has_source(&self) -> bool {
        self.fetch.has_source()
    }

    /// Whether this leader slows writers for a follower.
    #[inline]
    pub(super) fn is_throttling(&self) -> bool {
        self.throttle.is_some()
    }

    /// Starts to fetch a snapshot that covers `index`.
    #[inline]
    pub(super) fn want_snapshot(&mut self, now: Instant, index: LogIndex) {
        self.fetch.want(now, index);
    }

    /// Makes the stream numbers of this run differ from those of earlier runs of this incarnation.
    #[inline]
    pub(super) fn count_streams_from(&mut self, starts: u64) {
        self.fetch.count_from(starts);
    }

    /// The state that status reports read.
    #[inline]
    pub(super) fn view(&self) -> View {
        View {
            fetched: self.fetch.progress(),
            serving: self.serve.stream(),
            pending: self.pending,
            throttled: self.throttled,
        }
    }
}

impl Replica {
    /// Passes each deadline of catch-up to `or`.
    #[inline(always)]
    pub(super) fn catch_up_deadlines(&self, or: &mut impl FnMut(Option<Instant>)) {
        or(self.catch_up_deadline());
        or(self.snapshots_deadline());
    }
}
