//! Settings that change the client's default behavior.

use super::Client;
use super::link::Link;
use crate::Instant;

impl Client {
    /// Sets whether requests may share a datagram, which is the default. The caller builds the datagrams. With `false`
    /// it must send each packet in a datagram of its own, as [`Self::is_batching`] then says. [`Self::transmit_run`]
    /// yields nothing, so every packet comes from [`Self::poll_transmit`].
    pub fn set_batching(&mut self, batches: bool) {
        self.batches = batches;
    }

    /// Whether the caller may put several packets into one datagram.
    #[inline]
    #[must_use]
    pub fn is_batching(&self) -> bool {
        self.batches
    }

    /// Sets whether a request is retried after a refusal for overload or for lack of a leader, which is the default.
    ///
    /// With `false` the first such refusal ends the request with [`Event::Refused`](super::Event::Refused), and starts
    /// no congestion window.
    /// The request is not cancelled, so it may still be executed (HC10). Lost requests are still retried, and so are
    /// the requests that open and close the session.
    pub fn set_retry_refused(&mut self, retries: bool) {
        self.retries_refused = retries;
    }

    /// Postpones the opening of the session until [`Self::submit`] or [`Self::start_session`] is called. A client that
    /// sends only stale reads then never has one. Call it before anything is sent.
    pub fn defer_session(&mut self) {
        if let Link::Opening(opening) = &mut self.link {
            opening.due = Instant::MAX;
        }
    }

    /// Starts to open a session that [`Self::defer_session`] postponed. Otherwise it does nothing.
    #[cold]
    pub fn start_session(&mut self, now: Instant) {
        if let Link::Opening(opening) = &mut self.link
            && opening.due == Instant::MAX
        {
            opening.due = now;
        }
    }
}
