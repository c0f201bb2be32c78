//! Renews all leases of a connection, with one thread and one session.
//!
//! A connection without a session of its own sends its commands in this one too.
//!
//! A renewer serves one cluster ID. In another cluster it sends nothing, and its leases are lost.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use hovercraft_client::{Answer, CallError, Client, Completion, Kind, SubmitError};
use kv::{Command, CommandFailure, CommandResponse};

use super::lease::Validity;
use super::{Connection, Error};

/// How long a drop waits for the session to close. The thread keeps trying afterwards.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// How often the thread looks for new and due leases while it waits for replies.
const POLL: Duration = Duration::from_millis(5);

/// The tag of a [`Call`]. The tag of a renewal is the lease's ID, which is never 0.
const CALL: u64 = 0;

/// Dropping it ends the thread, and closes the session.
#[derive(Debug)]
pub(super) struct Renewer {
    /// `None` in mode `unreplicated`.
    pub(super) cluster_id: Option<u64>,
    is_current: Arc<AtomicBool>,
    messages: Sender<Message>,
}

/// The lease is renewed for as long as this exists.
#[derive(Debug)]
pub(super) struct Subscription(Arc<Validity>);

enum Message {
    Renew(Weak<Subscription>),
    Call(Call),
    /// The thread drops the sender when it is done.
    Close(Sender<()>),
}

/// A command of the connection, which waits for the result. So there is at most one.
struct Call {
    kind: Kind,
    /// `None` once it is submitted.
    request: Option<Vec<u8>>,
    started: Instant,
    result: Sender<Option<Result<Answer, CallError>>>,
}

impl Renewer {
    /// Opens the session now, because the cluster may have no room for it when the first renewal is due.
    pub(super) fn start(connection: &Connection) -> Result<Self, Error> {
        let client = connection.builder.connect()?;
        let (cluster_id, is_current) = (client.cluster_id(), Arc::new(AtomicBool::new(true)));
        let schedule = Schedule {
            cluster_id,
            is_current: Arc::clone(&is_current),
            session_expiry: connection.session_expiry(),
            request_timeout: connection.builder.get_request_timeout(),
            call: None,
            due: BTreeMap::new(),
            in_flight: BTreeMap::new(),
        };
        let (messages, receiver) = mpsc::channel();
        thread::Builder::new()
            .name("keep-alive".to_owned())
            .spawn(move || schedule.run(client, &receiver))
            .map_err(Error::Thread)?;
        Ok(Self { cluster_id, is_current, messages })
    }

    /// Whether it has met no other cluster.
    pub(super) fn is_current(&self) -> bool {
        self.is_current.load(Relaxed)
    }

    pub(super) fn subscribe(&self, lease: &Arc<Validity>) -> Arc<Subscription> {
        let subscription = Arc::new(Subscription(Arc::clone(lease)));
        if self.messages.send(Message::Renew(Arc::downgrade(&subscription))).is_err() {
            lease.lose();
        }
        subscription
    }

    /// Like [`Client::call_in`]. The renewals continue meanwhile.
    pub(super) fn call(&self, kind: Kind, request: &[u8]) -> Option<Result<Answer, CallError>> {
        let (result, receiver) = mpsc::channel();
        let call = Call { kind, request: Some(request.to_vec()), started: Instant::now(), result };
        self.messages.send(Message::Call(call)).ok()?;
        receiver.recv().unwrap_or(Some(Err(CallError::Unknown)))
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        let (closing, closed) = mpsc::channel();
        // This fails only if the thread has panicked.
        let _ = self.messages.send(Message::Close(closing));
        let _ = closed.recv_timeout(CLOSE_TIMEOUT);
    }
}

struct Schedule {
    cluster_id: Option<u64>,
    is_current: Arc<AtomicBool>,
    session_expiry: Duration,
    request_timeout: Duration,
    call: Option<Call>,
    /// By the time of the next renewal, and the lease's ID.
    due: BTreeMap<(Instant, u64), Weak<Subscription>>,
    /// By the lease's ID, with the time at which the renewal was sent.
    in_flight: BTreeMap<u64, (Instant, Weak<Subscription>)>,
}

impl Schedule {
    fn run(mut self, mut client: Client, messages: &Receiver<Message>) {
        let mut request = Vec::new();
        loop {
            let first = messages.recv_timeout(self.idle_time()).ok();
            for message in first.into_iter().chain(messages.try_iter()) {
                match message {
                    Message::Renew(subscription) => self.plan(subscription),
                    Message::Call(call) => self.call = Some(call),
                    Message::Close(_closing) => {
                        // The renewals in flight must end first.
                        client.close(self.request_timeout);
                        return;
                    }
                }
            }
            if client.cluster_id().is_some_and(|id| Some(id) != self.cluster_id) {
                self.abandon();
            }
            self.submit_call(&mut client);
            self.submit_due(&mut client, &mut request);
            if self.idle_time().is_zero() {
                client.poll(POLL).for_each(|completion| self.complete(completion));
            }
        }
    }

    /// Ends everything that is not yet sent, because another cluster may have given the same IDs to other clients.
    fn abandon(&mut self) {
        self.is_current.store(false, Relaxed);
        for lease in core::mem::take(&mut self.due).values().filter_map(Weak::upgrade) {
            lease.0.lose();
        }
        let _ = self.call.take_if(|call| call.request.is_some()).map(|call| call.result.send(None));
    }

    /// How long the client needs no attention.
    fn idle_time(&self) -> Duration {
        match self.due.first_key_value() {
            _ if self.call.is_some() || !self.in_flight.is_empty() => Duration::ZERO,
            Some(((at, _), _)) => at.saturating_duration_since(Instant::now()),
            None => Duration::MAX,
        }
    }

    /// Schedules the next renewal, unless the lease is lost or dropped. Renewals also keep the session open.
    fn plan(&mut self, subscription: Weak<Subscription>) {
        let Some(lease) = subscription.upgrade() else { return };
        let Some(renewed) = lease.0.update(Some) else { return };
        let interval = lease.0.ttl.min(self.session_expiry) / 3;
        // The lower bound paces the attempts after a failure.
        let at = (renewed + interval).max(Instant::now() + interval / 10);
        self.due.insert((at, lease.0.id), subscription);
    }

    /// Stops while the client's window is full, or its session is being opened again.
    fn submit_due(&mut self, client: &mut Client, request: &mut Vec<u8>) {
        let now = Instant::now();
        while let Some(entry) = self.due.first_entry().filter(|entry| entry.key().0 <= now) {
            let lease = entry.key().1;
            let is_wanted = entry.get().upgrade().is_some_and(|it| it.0.remaining().is_ok());
            if !is_wanted || (Command::LeaseKeepAlive { lease }).encode(request).is_err() {
                entry.remove();
            } else if submit(client, self.cluster_id, Kind::Write, request, lease).is_ok() {
                self.in_flight.insert(lease, (now, entry.remove()));
            } else {
                return;
            }
        }
    }

    fn submit_call(&mut self, client: &mut Client) {
        let Some(call) = &mut self.call else { return };
        let Some(request) = &call.request else { return };
        match submit(client, self.cluster_id, call.kind, request, CALL) {
            Ok(_) => call.request = None,
            Err(SubmitError::Full) if call.started.elapsed() < self.request_timeout => {}
            Err(SubmitError::Full) => self.finish_call(Err(CallError::NotSent)),
            Err(error) => self.finish_call(Err(error.into())),
        }
    }

    fn finish_call(&mut self, result: Result<Answer, CallError>) {
        // The caller waits, so this cannot fail.
        let _ = self.call.take().map(|call| call.result.send(Some(result)));
    }

    fn complete(&mut self, completion: Completion) {
        if completion.tag == CALL {
            return self.finish_call(completion.result);
        }
        let Some((sent, subscription)) = self.in_flight.remove(&completion.tag) else { return };
        if let (Some(lease), Ok(answer)) = (subscription.upgrade(), &completion.result) {
            match CommandResponse::parse(&answer.body) {
                Ok(CommandResponse::Lease(_)) => drop(lease.0.update(|_| Some(sent))),
                Ok(CommandResponse::Failed(CommandFailure::LeaseNotFound)) => drop(lease.0.lose()),
                _ => {}
            }
        }
        self.plan(subscription);
    }
}

/// In another cluster, the request waits for [`Schedule::abandon`]. A client without sessions meets no cluster ID.
fn submit(
    client: &mut Client,
    cluster_id: Option<u64>,
    kind: Kind,
    body: &[u8],
    tag: u64,
) -> Result<u64, SubmitError> {
    client.submit_in(cluster_id.unwrap_or(0), kind, body, tag).unwrap_or(Err(SubmitError::Full))
}
