//! Keeps an idle session open, and reports its end. See [`ClientBuilder::keep_alive`](crate::ClientBuilder).
//!
//! A *probe* is an empty read. It passes through the log, so it renews the session whatever the service replies.
//!
//! Invariants:
//! - K1. A process opens one session. After its end, no new request is sent.
//! - K2. The caller never sees the completion of a probe or a placeholder.
//! - K3. The endpoint never replaces the session because it is idle. It would do that in `submit`, if no request is in
//!   flight and none was answered for half of the expiry. Most services refuse a probe, which is no answer. So a
//!   *placeholder* is in flight during such a `submit`. That is a read dated at time zero, which times out unsent.
//! - K4. A ReadIndex read renews nothing. If the client may send those, only writes and probes prove a renewal.

use core::time::Duration;

use dataplane::backend::{Instant, Queue};
use r2p2::client::{Client as Endpoint, Event, SubmitError as EndpointError};
use r2p2::header::Policy;
use r2p2::refusal::Reason;

use super::{Client, Completion, submit_error};
use crate::error::{CallError, SessionEnd, SubmitError};

/// The tag of probes and placeholders. Their numbers distinguish them from a caller's requests with this tag.
const OWN_TAG: u64 = u64::from_be_bytes(*b"keepaliv");

/// Probes per expiry in an idle session.
const PROBES: u32 = 4;

/// Attempts per expiry while probes fail.
const ATTEMPTS: u32 = 16;

/// The result of every request after the end of the session.
pub(super) const ENDED: CallError = CallError::Refused(Reason::UnknownSession);

/// A request in flight.
#[derive(Clone, Copy, Debug)]
struct Sent {
    number: u64,
    at: Instant,
}

/// The state of a client that keeps its session alive.
#[derive(Debug, Default)]
pub(super) struct KeepAlive {
    /// The expiry that the cluster granted. `None` until the session is open.
    expiry: Option<Duration>,
    /// When the newest request was submitted that is known to have renewed the session.
    renewed_at: Instant,
    /// A reply to this request or a later one proves a renewal at its time.
    sample: Option<Sent>,
    probe: Option<Sent>,
    /// The earliest time of the next probe.
    retry_at: Instant,
    placeholders: Vec<u64>,
    /// Whether a request was submitted since the last turn. It is still in flight.
    has_submitted: bool,
    /// K4.
    has_read_index: bool,
    /// The caller's requests in flight.
    open: usize,
    end: Option<SessionEnd>,
}

impl KeepAlive {
    /// The number of requests in flight that are the caller's.
    pub(super) fn open(&self) -> usize {
        self.open
    }

    /// K4.
    pub(super) fn expect_read_index(&mut self, endpoint: &mut Endpoint) {
        self.has_read_index = true;
        endpoint.log_reads_if(<[u8]>::is_empty);
    }

    /// Counts a request of the caller.
    pub(super) fn count_request(&mut self) {
        self.open += 1;
    }

    /// K3: the request that was submitted last may no longer be in flight.
    pub(super) fn note_cancellation(&mut self) {
        self.has_submitted = false;
    }

    /// Forgets the parent's session after `fork`.
    pub(super) fn separate(&mut self) {
        (self.expiry, self.sample) = (None, None);
    }

    /// Keeps the endpoint from opening a second session (K1). Call it before packets are sent.
    pub(super) fn forbid_reopening(&self, endpoint: &mut Endpoint) {
        if self.expiry.is_some() {
            endpoint.defer_session();
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let expiry = self.expiry.filter(|_| self.end.is_none())?;
        let expires_at = self.renewed_at + expiry;
        Some(self.probe_due(expiry).map_or(expires_at, |due| due.min(expires_at)))
    }

    fn probe_due(&self, expiry: Duration) -> Option<Instant> {
        self.probe.is_none().then(|| (self.renewed_at + expiry / PROBES).max(self.retry_at))
    }

    /// Learns from an event. Returns whether the event must be hidden from the caller (K2).
    pub(super) fn observe(&mut self, event: &Event, now: Instant) -> bool {
        let (tag, number, has_renewed) = match *event {
            Event::SessionOpened { expiry, .. } => {
                (self.expiry, self.renewed_at) = (Some(expiry), now);
                return false;
            }
            Event::SessionLost { .. } | Event::Closed => return false,
            Event::Answered { tag, number, executed, .. } => {
                // A stale read has no index, and renews nothing.
                let is_proof = |sample: &mut Sent| {
                    let is_later = sample.number < number && !self.has_read_index;
                    executed != 0 && (sample.number == number || is_later)
                };
                if let Some(sample) = self.sample.take_if(is_proof) {
                    self.renewed_at = self.renewed_at.max(sample.at);
                }
                (tag, number, true)
            }
            Event::Refused { tag, number, reason } => {
                let is_from_service =
                    matches!(reason, Reason::ChangesState | Reason::Failed | Reason::ReplyTooLong);
                (tag, number, is_from_service)
            }
            Event::Unknown { tag, number } | Event::NotSent { tag, number } => (tag, number, false),
        };
        let is_own = tag == OWN_TAG && self.end_own(number, has_renewed);
        self.open -= usize::from(!is_own);
        is_own
    }

    /// Returns false if this is not the number of a probe or a placeholder.
    fn end_own(&mut self, number: u64, has_renewed: bool) -> bool {
        if let Some(probe) = self.probe.take_if(|probe| probe.number == number) {
            if has_renewed {
                self.renewed_at = self.renewed_at.max(probe.at);
            }
            self.sample.take_if(|sample| sample.number <= number);
            return true;
        }
        let place = self.placeholders.iter().position(|&own| own == number);
        place.map(|place| self.placeholders.swap_remove(place)).is_some()
    }

    /// Detects the end of the session, and submits a probe if one is due. Returns whether there may be packets to send.
    /// Call it after the events of a turn.
    pub(super) fn tick(&mut self, endpoint: &mut Endpoint, now: Instant) -> bool {
        self.has_submitted = false;
        let Some(expiry) = self.expiry.filter(|_| self.end.is_none()) else { return false };
        if endpoint.session().is_none() {
            self.end = Some(SessionEnd::Expired);
        } else if now >= self.renewed_at + expiry {
            self.end = Some(SessionEnd::NotRenewed);
        }
        if self.end.is_some() {
            // If the cluster still has the session, its service need not wait for the expiry.
            endpoint.close(now);
            return true;
        }
        if self.probe_due(expiry).is_none_or(|due| now < due) {
            return false;
        }
        self.retry_at = now + expiry / ATTEMPTS;
        let submitted = self.submit(endpoint, now, Policy::ReplicatedRead, &[], OWN_TAG);
        self.probe = submitted.ok().map(|number| Sent { number, at: now });
        true
    }

    /// Submits a request in the open session (K3).
    fn submit(
        &mut self,
        endpoint: &mut Endpoint,
        now: Instant,
        policy: Policy,
        body: &[u8],
        tag: u64,
    ) -> Result<u64, EndpointError> {
        // Sooner than the endpoint's half of the expiry, because it may have read the clock earlier.
        let idle_from =
            endpoint.session_used_at().zip(self.expiry).map(|(at, expiry)| at + expiry / PROBES);
        let looks_idle = !self.has_submitted && idle_from.is_some_and(|from| now >= from);
        if looks_idle {
            let number = endpoint.submit(Instant::ZERO, Policy::ReplicatedRead, &[], OWN_TAG)?;
            self.placeholders.push(number);
        }
        let submitted = endpoint.submit(now, policy, body, tag);
        if looks_idle {
            endpoint.tick(now);
        }
        let number = submitted?;
        self.has_submitted = true;
        if policy == Policy::Replicated || !self.has_read_index {
            self.sample.get_or_insert(Sent { number, at: now });
        }
        Ok(number)
    }
}

impl<Q: Queue> Client<Q> {
    /// Why the session has ended, for a client with [`keep_alive`](crate::ClientBuilder::keep_alive). `None` while
    /// the session is open, and for any other client.
    ///
    /// The client detects the end during a turn, and [`Self::poll`] then returns early. Every later request completes
    /// at once as [`CallError::Refused`] with [`Reason::UnknownSession`], and is not executed. Connect again to
    /// continue.
    #[must_use]
    pub fn session_end(&self) -> Option<SessionEnd> {
        self.keep_alive.as_ref()?.end
    }

    /// Postpones [`SessionEnd::NotRenewed`] by one expiry. It is for a caller that knows why the cluster is busy, and
    /// that relies on nothing before the cluster has answered again. The cluster can still end the session.
    #[doc(hidden)]
    pub fn assume_renewal(&mut self) {
        let now = self.now();
        self.keep_alive.iter_mut().for_each(|it| it.renewed_at = it.renewed_at.max(now));
    }

    /// [`Self::submit_at`] for a client with `keep_alive`.
    #[inline(never)]
    pub(super) fn submit_kept_alive(
        &mut self,
        now: Instant,
        policy: Policy,
        body: &[u8],
        tag: u64,
    ) -> Result<u64, SubmitError> {
        let Some(keep_alive) = &mut self.keep_alive else { unreachable!("the caller has checked") };
        if keep_alive.end.is_some() {
            return self.refuse_after_end(now, tag);
        }
        if self.endpoint.session().is_none() {
            self.endpoint.start_session(now);
            return Err(SubmitError::Full);
        }
        let submitted = keep_alive.submit(&mut self.endpoint, now, policy, body, tag);
        submitted.inspect(|_| keep_alive.count_request()).map_err(submit_error)
    }

    /// Completes a request without sending it (K1). [`SubmitError::Full`] would make the caller try again forever.
    #[cold]
    pub(super) fn refuse_after_end(&mut self, at: Instant, tag: u64) -> Result<u64, SubmitError> {
        if self.ready.len() == self.ready.capacity() {
            return Err(SubmitError::Full);
        }
        let (session, number) = (self.session, 0);
        self.ready.push_back(Completion { tag, session, number, result: Err(ENDED), at });
        Ok(number)
    }
}
