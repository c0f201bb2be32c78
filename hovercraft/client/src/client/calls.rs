//! Blocking calls, timeouts of single requests, and cancellation.

use core::time::Duration;

use dataplane::backend::{Instant, Queue};

use super::{Answer, Client, Kind, keep_alive};
use crate::builder::TIME_MAX;
use crate::error::{CallError, SubmitError};

/// The time that a call may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    since: Instant,
    pub(crate) at: Instant,
}

impl Deadline {
    #[inline]
    pub(crate) fn after(since: Instant, timeout: Duration) -> Self {
        Self { since, at: since + timeout.min(TIME_MAX) }
    }

    /// Whether a reply would probably miss it, if replies take `latency`. A call with a quarter of its time left always
    /// gets its chance, which also renews an outdated `latency`.
    pub(crate) fn is_too_close(&self, now: Instant, latency: Duration) -> bool {
        now + (3 * latency).min(self.at.saturating_sub(self.since) / 4) >= self.at
    }
}

impl<Q: Queue> Client<Q> {
    /// Sends a request and waits for its reply.
    ///
    /// Requests from [`Self::submit`] make progress meanwhile, and their completions are kept for the next
    /// [`Self::poll`]. The call blocks for at most the request timeout.
    ///
    /// # Errors
    ///
    /// [`CallError`]. Use [`CallError::may_have_been_executed`] to decide whether it is safe to send the request again.
    pub fn call(&mut self, kind: Kind, body: &[u8]) -> Result<Answer, CallError> {
        self.call_within(kind, body, self.timeout)
    }

    /// Like [`Self::call`], with its own timeout on the clock of [`Self::now`].
    ///
    /// The timeout includes the waits for a session and for space in the window. It may be longer than the request
    /// timeout or the session's expiry, and a write is still executed at most once. A zero timeout sends nothing. A
    /// timeout above one year counts as one year.
    ///
    /// # Errors
    ///
    /// As [`Self::call`]. At the timeout, the error is [`CallError::NotSent`] if the request never left this host, and
    /// otherwise [`CallError::Unknown`]. The call can end earlier, for example if its session is lost.
    pub fn call_within(
        &mut self,
        kind: Kind,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Answer, CallError> {
        self.call_with(timeout, |client, now| client.submit_at(now, kind, body, 0))
    }

    /// Gives up a request in flight, which is then not sent again. `number` is the result of [`Self::submit`].
    ///
    /// The next [`Self::poll`] returns its completion. That is [`CallError::NotSent`] if the request never left this
    /// host. Otherwise it is [`CallError::Unknown`], and the request may still be executed.
    ///
    /// Returns false if no request with this number is in flight. A new session reuses numbers, so do not pass that of
    /// a request which has completed.
    pub fn cancel(&mut self, number: u64) -> bool {
        self.follow_fork();
        let now = self.now();
        if !self.endpoint.give_up(now, number) {
            return false;
        }
        self.keep_alive.iter_mut().for_each(|it| it.note_cancellation());
        // The next request may open a new session, and get the same number.
        let mut ready = core::mem::take(&mut self.ready);
        self.take_events(now, &mut |completion| ready.push_back(completion));
        self.ready = ready;
        true
    }

    /// The number of a request in flight that has this tag. The search takes time in proportion to [`Self::open`].
    #[must_use]
    pub fn number_of(&self, tag: u64) -> Option<u64> {
        self.endpoint.number_of(tag)
    }

    /// Gives a submitted request its own timeout, which counts from now. Call it directly after [`Self::submit`].
    ///
    /// Returns false, and changes nothing, if the request was already sent or has ended.
    pub fn set_timeout(&mut self, number: u64, timeout: Duration) -> bool {
        self.set_deadline(number, Deadline::after(self.now(), timeout))
    }

    pub(crate) fn set_deadline(&mut self, number: u64, Deadline { since, at }: Deadline) -> bool {
        self.endpoint.set_timeout(number, since, at.saturating_sub(since))
    }

    /// Submits a request with `submit`, and waits for its reply.
    pub(super) fn call_with(
        &mut self,
        timeout: Duration,
        submit: impl Fn(&mut Self, Instant) -> Result<u64, SubmitError>,
    ) -> Result<Answer, CallError> {
        let (number, deadline) = self.submit_within(timeout, submit)?;
        self.await_reply(number, deadline)
    }

    /// Submits as soon as the window has space, which happens when other requests end or a new session opens.
    pub(super) fn submit_within<T>(
        &mut self,
        timeout: Duration,
        submit: impl Fn(&mut Self, Instant) -> Result<T, SubmitError>,
    ) -> Result<(T, Deadline), CallError> {
        self.follow_fork();
        let mut now = self.now();
        let deadline = Deadline::after(now, timeout);
        while now < deadline.at {
            match submit(self, now) {
                Err(SubmitError::Full) => self.turn_or_wait(deadline.at.saturating_sub(now)),
                other => return Ok((other?, deadline)),
            }
            now = self.now();
        }
        Err(CallError::NotSent)
    }

    /// Waits for the reply to the request that was submitted last.
    pub(super) fn await_reply(
        &mut self,
        number: u64,
        deadline: Deadline,
    ) -> Result<Answer, CallError> {
        if self.session_end().is_some() {
            self.ready.pop_back();
            return Err(keep_alive::ENDED);
        }
        self.set_deadline(number, deadline);
        self.flush();
        let mut before = self.ready.len();
        loop {
            // Each completion is inspected once. Those of other requests keep their order.
            let found = self.ready.iter().skip(before).position(|ready| ready.number == number);
            if let Some(completion) = found.and_then(|place| self.ready.remove(before + place)) {
                return completion.result;
            }
            before = self.ready.len();
            // The endpoint's own timer can be a millisecond late.
            let left = deadline.at.saturating_sub(self.now());
            if !(left.is_zero() && self.cancel(number)) {
                self.turn_or_wait(left);
            }
        }
    }
}
