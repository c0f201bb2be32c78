//! Middlebox selection and failover (HC10).
//!
//! An overloaded middlebox sends refusals, so one that yields neither refusals nor replies may have failed. Requests
//! then go to the next middlebox, and after the last one directly to the group or the servers. The first middlebox is
//! tried again after a second. The interval grows while it stays unresponsive, because each attempt costs requests
//! their first timeout.
//!
//! Nodes cannot tell whether a request has passed a middlebox. So the client reports a bypass in its member query, once
//! the middleboxes have failed twice in a row and the direct route has answered. A failover does not cause that.
//!
//! A middlebox at its limit refuses all clients alike, so a client with many requests in flight takes every free place.
//! A session's oldest request therefore goes to the nodes after repeated refusals, where the leader keeps a reserve for
//! it (HC20f).

use core::net::SocketAddr;
use core::time::Duration;

use crate::Instant;
use crate::header::Policy;
use crate::refusal::Reason;

use super::Client;
use super::requests::Open;

/// Time after which the first middlebox is tried again, at first and at most.
const AROUND: Duration = Duration::from_secs(1);
const AROUND_MAX: Duration = Duration::from_secs(8);

/// A middlebox counts as failed after this many initial retry timeouts without a response.
const PATIENCE: u32 = 4;

/// A request is starved after this many refusals, if it has also waited for [`PATIENCE`].
const REFUSALS: u32 = 2;

/// Which middlebox is used.
#[derive(Clone, Debug)]
pub(super) struct Way {
    /// Index of the middlebox. The number of middleboxes means that all are bypassed.
    which: usize,
    /// Since when, and when an answer or a refusal last came.
    since: Instant,
    heard_at: Instant,
    /// How long the first middlebox is or was bypassed. Zero before the first bypass.
    around: Duration,
}

impl Way {
    pub(super) fn new(now: Instant) -> Self {
        Self { which: 0, since: now, heard_at: now, around: Duration::ZERO }
    }
}

impl Client {
    /// The middlebox for a request. `None` sends it directly to the group or a server.
    pub(super) fn middlebox(&self, policy: Policy) -> Option<SocketAddr> {
        let may = policy != Policy::Fixed;
        self.config.middleboxes.get(self.way.which).copied().filter(|_| may)
    }

    /// Whether this attempt of a request bypasses the middlebox that keeps refusing it.
    pub(super) fn is_starved(&self, open: &Open) -> bool {
        let submitted = || self.requests.submitted_at(open, self.config.give_up_after);
        open.refusals >= REFUSALS
            && open.number == self.numbers.floor()
            && self.now >= submitted() + self.config.retry_after * PATIENCE
            && self.may_bypass_for(open.policy)
    }

    /// The same for the request that opens a session, after `tries` attempts.
    pub(super) fn is_opening_starved(&self, tries: u32) -> bool {
        tries > REFUSALS
            && self.opening_refusal.is_some_and(|it| it.reason == Reason::Overload)
            && self.may_bypass_for(Policy::Replicated)
    }

    fn may_bypass_for(&self, policy: Policy) -> bool {
        policy.is_replicated()
            && self.middlebox(policy).is_some()
            && self.contacts.reachability.is_enabled()
    }

    /// An answer or a refusal came.
    #[inline]
    pub(super) fn route_is_usable(&mut self) {
        self.way.heard_at = self.now;
    }

    /// Handles a timeout of a request sent at `sent_at`. If nothing else got a response for a while either, switches to
    /// the next route, or back to the first.
    pub(super) fn check_route(&mut self, sent_at: Instant) {
        let ways = self.config.middleboxes.len() + 1;
        let now = self.now;
        let heard = self.way.heard_at;
        let silent = sent_at > heard && now >= heard + self.config.retry_after * PATIENCE;
        if silent && ways > 1 {
            let Way { which, since, around, .. } = self.way;
            // Soon after switching back, replies may still arrive for requests that bypassed the middlebox.
            let in_vain = !around.is_zero() && heard <= since + self.config.retry_after;
            let around = match which {
                0 if in_vain => (around * 2).min(AROUND_MAX),
                0 => AROUND,
                // No route works, which is no evidence against the first one.
                _ if which + 1 == ways => Duration::ZERO,
                _ => around,
            };
            self.way = Way { which: (which + 1) % ways, since: now, heard_at: now, around };
            self.counters.ways_changed += 1;
        }
    }

    /// Returns to the first middlebox when its bypass time is over.
    #[inline]
    pub(super) fn return_to_first_route(&mut self) {
        let Way { which, since, around, .. } = self.way;
        if which > 0 && self.now >= since + around {
            self.end_bypass();
        }
    }

    #[cold]
    fn end_bypass(&mut self) {
        let Way { which, since, heard_at, around } = self.way;
        if which == self.config.middleboxes.len() && around > AROUND && heard_at > since {
            self.contacts.reports_bypass = true;
            self.contacts.hurry(self.now, self.config.retry_after);
        }
        self.way = Way { around, ..Way::new(self.now) };
    }
}
