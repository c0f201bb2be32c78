//! Helpers for log entries and their bodies, which several modules share.

use r2p2::Instant;
use r2p2::buffer::Pool;
use r2p2::members::LEADER_ONLY_MAX;
use r2p2::request_id::RequestId;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, NodeId, Term};

use super::{Mode, Replica, Stage};
use crate::entry::Request;
use crate::log_meta::{EntryMeta, LogMeta, Unapplied};
use crate::log_time::LastStamp;
use crate::store::{BodyKey, BodyRef};
use crate::trace::Phase;

/// The maximum number of retained bodies that are evicted at once when buffers run short.
const EVICTED_AT_ONCE: usize = 64;

/// In mode `raft`, a body up to this length travels inside its append. Followers fetch a longer one from the leader.
const INLINE_MAX: usize = 1_200;

/// Which bodies travel inside their appends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Inlining {
    /// The length of the shortest body that does not.
    shorter_than: usize,
}

impl Inlining {
    pub(super) fn of(mode: Mode) -> Self {
        Self { shorter_than: if mode == Mode::Raft { INLINE_MAX + 1 } else { 0 } }
    }

    #[inline(always)]
    pub(super) fn is_on(self) -> bool {
        self.shorter_than > 0
    }

    #[inline(always)]
    pub(super) fn covers(self, len: u32) -> bool {
        (len as usize) < self.shorter_than
    }
}

impl Replica {
    /// In mode `hovercraft`, makes appends carry short bodies, so that clients need to send those only to the leader
    /// (HC6e). Use it for a cluster without multicast. It has no effect in other modes.
    ///
    /// # Panics
    ///
    /// If this node already belongs to a cluster, or has an aggregator.
    pub fn inline_short_bodies(&mut self) {
        assert!(self.membership.stage() != Stage::Member, "the log has entries of fixed length");
        assert!(self.settings.aggregators.is_empty(), "a switch does not pass on bodies");
        if self.settings.mode == Mode::Hovercraft {
            self.inlining = Inlining { shorter_than: LEADER_ONLY_MAX + 1 };
        }
    }

    /// Evicts bodies that are retained for lagging members, until the pool has space for new requests, including the
    /// longest one (HC1d).
    #[inline]
    pub(super) fn evict_for_space(&mut self) {
        if self.pool.used() == 0 {
            return;
        }
        let longest = Pool::charge(self.dispatch.limits().request_max as usize);
        let room = (self.pool.budget() / 16).max(longest);
        for _ in 0..EVICTED_AT_ONCE {
            let has_space = self.pool.used() + room <= self.pool.budget();
            if has_space || !self.store.evict_kept(&mut self.pool) {
                return;
            }
        }
    }

    pub(super) fn mark_inline(&self, entries: &mut [Entry<Request>]) {
        if !self.inlining.is_on() {
            return;
        }
        for entry in entries {
            if let Payload::Command(request) = &mut entry.payload {
                request.inline = self.inlining.covers(request.len);
            }
        }
    }

    /// Traces the entries after `before`, which are all requests.
    #[inline(never)]
    pub(super) fn trace_entries(&mut self, phase: Phase, before: LogIndex) {
        if self.trace.is_on() {
            let (older, newer) = self.core.entries(before.next(), self.core.last_index());
            self.trace.record_entries(phase, before, older.iter().map(id_and_replier));
            if !newer.is_empty() {
                let before = before.plus(older.len() as u64);
                self.trace.record_entries(phase, before, newer.iter().map(id_and_replier));
            }
        }
    }

    /// Binds a body to the entry that this leader has just appended at `index`.
    #[inline(always)]
    pub(super) fn bind_own(
        &mut self,
        index: LogIndex,
        request: &Request,
        body: BodyRef,
        term: Term,
        now: Instant,
    ) {
        self.trace.record_more(Phase::Ordered, index, &request.id, request.replier, 0);
        self.store.pin(body, index);
        bind(&mut self.meta, &mut self.unapplied, request, body, term, (now, now));
    }
}

#[inline(always)]
fn id_and_replier(entry: &Entry<Request>) -> (&RequestId, NodeId) {
    let Payload::Command(request) = &entry.payload else { unreachable!("the entry is a request") };
    (&request.id, request.replier)
}

/// The key of an entry's body.
pub(super) fn key_of(entry: &Entry<Request>) -> Option<BodyKey> {
    match entry.payload {
        Payload::Command(request) => Some(BodyKey { id: request.id, hash: request.hash }),
        Payload::NoOp | Payload::Configuration => None,
    }
}

/// Records the metadata of the next log entry, whose body is already pinned. The entry's age counts from its earliest
/// possible arrival (HC3c). Log time counts from `now` (HC7e), or a node that was paused would be ahead by the length
/// of the pause.
#[inline(always)]
pub(super) fn bind(
    meta: &mut LogMeta,
    unapplied: &mut Unapplied,
    request: &Request,
    body: BodyRef,
    term: Term,
    (now, arrived): (Instant, Instant),
) {
    let adds = unapplied.reserve(request);
    let stamp = LastStamp { stamp_us: request.stamp_us, appended_at: now, term };
    meta.push(EntryMeta { arrived, stamp, body: Some(body), adds, ..EntryMeta::default() });
}
