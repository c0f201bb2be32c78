//! Helpers for log entries and their bodies, which several modules share.

use r2p2::Instant;
use r2p2::buffer::Pool;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, Term};

use super::{Mode, Replica};
use crate::entry::Request;
use crate::log_meta::{EntryMeta, LogMeta, Unapplied};
use crate::log_time::LastStamp;
use crate::store::{BodyKey, BodyRef};
use crate::trace::Phase;

/// Kept bodies that go at once when buffers run short.
const EVICTED_AT_ONCE: usize = 64;

/// A body up to this length travels inside its append in mode `raft`; a longer one is recovered from the leader.
pub(super) const INLINE_MAX: usize = 1_200;

impl Replica {
    /// A packet found no buffer, or did not fit: bodies kept for laggards make room for what comes (HC1d), the longest request
    /// included.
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
        if self.settings.mode != Mode::Raft {
            return;
        }
        for entry in entries {
            if let Payload::Command(request) = &mut entry.payload {
                request.inline = is_inline(request.len);
            }
        }
    }

    /// The entry at `index`, which this leader has just appended, is this request, with this body.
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

/// Whether mode `raft` sends a body of this length inside its append.
pub(super) fn is_inline(len: u32) -> bool {
    len as usize <= INLINE_MAX
}

/// The body that an entry names.
pub(super) fn key_of(entry: &Entry<Request>) -> Option<BodyKey> {
    match entry.payload {
        Payload::Command(request) => Some(BodyKey { id: request.id, hash: request.hash }),
        Payload::NoOp | Payload::Configuration => None,
    }
}

/// The next entry of the log is this request, with this body, which is pinned. Its age counts from when it surely had not arrived (HC3c),
/// log time from when it was here (HC7e): a node that stood still would else be ahead by that.
#[inline(always)]
pub(super) fn bind(
    meta: &mut LogMeta,
    unapplied: &mut Unapplied,
    request: &Request,
    body: BodyRef,
    term: Term,
    (now, arrived): (Instant, Instant),
) {
    let adds = Unapplied::of(request);
    unapplied.add(adds);
    let stamp = LastStamp { stamp_us: request.stamp_us, appended_at: now, term };
    meta.push(EntryMeta { arrived, stamp, body: Some(body), adds, ..EntryMeta::default() });
}
