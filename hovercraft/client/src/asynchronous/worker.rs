//! The background thread of an [`AsyncClient`](super::AsyncClient). The parent module states the invariants.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use dataplane::backend::Instant;

use super::{Call, Ended, Inbox, Shared, lock};
use crate::client::{Client, Completion};
use crate::error::{CallError, SubmitError};

/// How long the thread waits for packets and calls when nothing else is due.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The timeout for closing the session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The shortest interval between two searches for queued calls that have timed out.
const SWEEP_EVERY: Duration = Duration::from_millis(1);

/// A call that the client has accepted.
struct InFlight {
    number: u64,
    sent_at: Instant,
    ended: Ended,
    is_cancelable: bool,
}

/// The state of the background thread.
pub(super) struct Worker {
    client: Client,
    inbox: Weak<Inbox>,
    shared: Arc<Mutex<Shared>>,
    has_dropped_call: Arc<AtomicBool>,
    /// The calls in flight, indexed by tag.
    in_flight: Vec<Option<InFlight>>,
    free: Vec<u64>,
    /// Calls that wait for space in the window.
    waiting: VecDeque<Call>,
    /// The same for stale reads, which must not wait behind calls that need the session.
    waiting_stale: VecDeque<Call>,
    /// When to search the waiting calls for those that have timed out. `None` if no call waits.
    sweep_at: Option<Instant>,
    /// How long the last completed call was in flight.
    latency: Duration,
    /// Swapped with the inbox's vector, so that both allocations are reused.
    taken: Vec<Call>,
}

impl Worker {
    pub(super) fn new(client: Client, inbox: &Arc<Inbox>) -> Self {
        let (waiting, waiting_stale, taken) = (VecDeque::new(), VecDeque::new(), Vec::new());
        Self {
            client,
            inbox: Arc::downgrade(inbox),
            shared: Arc::clone(&inbox.shared),
            has_dropped_call: Arc::clone(&inbox.has_dropped_call),
            in_flight: Vec::new(),
            free: Vec::new(),
            waiting,
            waiting_stale,
            sweep_at: None,
            latency: Duration::ZERO,
            taken,
        }
    }

    /// Runs until all clones are dropped and every call has ended (F3), then closes the session.
    pub(super) fn run(mut self) {
        loop {
            let is_alone = !self.take_calls();
            // All completions are taken, so each number in flight still names its call.
            if self.has_dropped_call.swap(false, Ordering::Acquire) {
                self.cancel_dropped();
            }
            let has_submitted =
                self.submit(|all| &mut all.waiting) | self.submit(|all| &mut all.waiting_stale);
            self.sweep();
            let (session, end) = (self.client.session(), self.client.session_end());
            self.client.turn();
            if session != self.client.session() {
                lock(&self.shared).cluster_id = self.client.cluster_id();
            }
            if let counters @ Some(_) = self.client.read_index_counters() {
                lock(&self.shared).read_index_counters = counters;
            }
            let reason = self.client.session_end();
            if reason != end
                && let Some(inbox) = self.inbox.upgrade()
            {
                inbox.update_end(|end| end.reason = reason);
            }
            let mut has_ended = false;
            while let Some(completion) = self.client.next_completion() {
                self.end(completion);
                has_ended = true;
            }
            if is_alone && self.sweep_at.is_none() && self.client.open() == 0 {
                let is_closed = self.client.close(CLOSE_TIMEOUT);
                for closer in lock(&self.shared).closers.drain(..) {
                    let _ = closer.send(is_closed);
                }
                return;
            }
            // A new session has room for the calls that wait.
            if !has_submitted && !has_ended && session == self.client.session() && reason == end {
                let now = self.client.now();
                let due = self.client.deadline().into_iter().chain(self.sweep_at).min();
                let wait = due.map_or(WAIT_MAX, |due| due.saturating_sub(now).min(WAIT_MAX));
                self.client.wait(wait);
            }
        }
    }

    /// Takes the queued calls. Returns false when all clones are dropped.
    fn take_calls(&mut self) -> bool {
        // In this order, so that no call is queued after the last swap.
        let has_clones = self.inbox.upgrade().is_some();
        core::mem::swap(&mut lock(&self.shared).calls, &mut self.taken);
        for call in self.taken.drain(..) {
            let queue =
                if call.kind.is_some() { &mut self.waiting } else { &mut self.waiting_stale };
            let at = call.deadline.at;
            self.sweep_at = Some(self.sweep_at.map_or(at, |other| other.min(at)));
            queue.push_back(call);
        }
        has_clones
    }

    /// Cancels the calls whose futures were dropped (F1).
    fn cancel_dropped(&mut self) {
        for call in self.in_flight.iter().flatten() {
            if call.is_cancelable && call.ended.is_canceled() {
                self.client.cancel(call.number);
            }
        }
        self.waiting.retain(|call| !call.is_dropped());
        self.waiting_stale.retain(|call| !call.is_dropped());
    }

    /// Ends the waiting calls that have timed out (F2). Their deadlines are in no particular order.
    fn sweep(&mut self) {
        if self.waiting.is_empty() && self.waiting_stale.is_empty() {
            self.sweep_at = None;
            return;
        }
        let now = self.client.now();
        if self.sweep_at.is_some_and(|at| now < at) {
            return;
        }
        for queue in [&mut self.waiting, &mut self.waiting_stale] {
            for _ in 0..queue.len() {
                match queue.pop_front() {
                    Some(call) if now < call.deadline.at => queue.push_back(call),
                    Some(call) => call.fail(CallError::NotSent),
                    None => {}
                }
            }
        }
        let deadlines = self.waiting.iter().chain(&self.waiting_stale).map(|call| call.deadline.at);
        self.sweep_at = deadlines.min().map(|at| at.max(now + SWEEP_EVERY));
    }

    /// Submits calls in order while the window has space. Returns whether it submitted any.
    fn submit(&mut self, queue: fn(&mut Self) -> &mut VecDeque<Call>) -> bool {
        let mut submitted = false;
        while let Some(call) = queue(self).pop_front() {
            let now = self.client.now();
            if call.is_dropped() || call.deadline.is_too_close(now, self.latency) {
                call.fail(CallError::NotSent); // F1, F2, F5
                continue;
            }
            let tag = self.free.last().copied().unwrap_or(self.in_flight.len() as u64);
            let accepted = match call.kind {
                Some(kind) => self.client.submit_at(now, kind, &call.body, tag),
                None => self.client.submit_stale_read_at(now, &call.body, tag),
            };
            match accepted {
                Ok(number) => {
                    let Call { ended, is_cancelable, deadline, .. } = call;
                    self.client.set_deadline(number, deadline);
                    self.keep(tag, InFlight { number, sent_at: now, ended, is_cancelable });
                    submitted = true;
                }
                Err(SubmitError::Full) => {
                    queue(self).push_front(call);
                    break;
                }
                Err(error) => call.fail(error.into()),
            }
        }
        submitted
    }

    /// Stores the call with `tag`, which is the last free tag or a new one.
    fn keep(&mut self, tag: u64, call: InFlight) {
        if self.free.pop().is_none() {
            self.in_flight.push(Some(call));
        } else if let Some(slot) = self.slot(tag) {
            *slot = Some(call);
        }
    }

    fn end(&mut self, completion: Completion) {
        let Completion { tag, result, at, .. } = completion;
        if let Some(call) = self.slot(tag).and_then(Option::take) {
            self.free.push(tag);
            self.latency = at.saturating_sub(call.sent_at);
            // The receiver is gone if the call was dropped.
            let _ = call.ended.send(result);
        }
    }

    fn slot(&mut self, tag: u64) -> Option<&mut Option<InFlight>> {
        self.in_flight.get_mut(usize::try_from(tag).ok()?)
    }
}

impl Call {
    fn is_dropped(&self) -> bool {
        self.is_cancelable && self.ended.is_canceled()
    }

    fn fail(self, error: CallError) {
        let _ = self.ended.send(Err(error));
    }
}
