//! Renews all leases of a connection, with one thread and one session.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use hovercraft_client::{Client, Completion, Kind, Options};
use hovercraft_config::Cluster;
use kv::{Command, CommandFailure, CommandResponse};

use super::Error;
use super::lease::Validity;

/// How long the thread waits for its session to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// How often the thread looks for new and due leases while it waits for replies.
const POLL: Duration = Duration::from_millis(5);

/// Dropping it ends the thread, and closes the session.
#[derive(Debug)]
pub(super) struct Renewer {
    /// `None` ends the thread.
    added: Sender<Option<Weak<Subscription>>>,
    /// The wrapper keeps a `Connection` unwind-safe.
    thread: AssertUnwindSafe<Option<JoinHandle<()>>>,
}

/// The lease is renewed for as long as this exists.
#[derive(Debug)]
pub(super) struct Subscription(Arc<Validity>);

impl Renewer {
    /// Opens the session now, because the cluster may have no room for it when the first renewal is due.
    pub(super) fn start(cluster: &Cluster, options: &Options) -> Result<Self, Error> {
        let client = Client::connect(cluster, options)?;
        let schedule = Schedule {
            session_expiry: cluster.groups[options.group].limits.session_expiry,
            due: BTreeMap::new(),
            in_flight: BTreeMap::new(),
        };
        let (added, receiver) = mpsc::channel();
        let thread = thread::Builder::new()
            .name("keep-alive".to_owned())
            .spawn(move || schedule.run(client, &receiver))
            .map_err(Error::Thread)?;
        Ok(Self { added, thread: AssertUnwindSafe(Some(thread)) })
    }

    pub(super) fn subscribe(&self, lease: &Arc<Validity>) -> Arc<Subscription> {
        let subscription = Arc::new(Subscription(Arc::clone(lease)));
        if self.added.send(Some(Arc::downgrade(&subscription))).is_err() {
            lease.lose();
        }
        subscription
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        // Both fail only if the thread has panicked.
        let _ = self.added.send(None);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct Schedule {
    session_expiry: Duration,
    /// By the time of the next renewal, and the lease's ID.
    due: BTreeMap<(Instant, u64), Weak<Subscription>>,
    /// By the lease's ID, with the time at which the renewal was sent.
    in_flight: BTreeMap<u64, (Instant, Weak<Subscription>)>,
}

impl Schedule {
    fn run(mut self, mut client: Client, added: &Receiver<Option<Weak<Subscription>>>) {
        let mut request = Vec::new();
        loop {
            let first = added.recv_timeout(self.idle_time()).ok();
            for message in first.into_iter().chain(added.try_iter()) {
                let Some(subscription) = message else {
                    client.close(CLOSE_TIMEOUT);
                    return;
                };
                self.plan(subscription);
            }
            self.submit_due(&mut client, &mut request);
            if self.idle_time().is_zero() {
                client.poll(POLL).for_each(|completion| self.complete(&completion));
            }
        }
    }

    /// How long the client needs no attention.
    fn idle_time(&self) -> Duration {
        match self.due.first_key_value() {
            _ if !self.in_flight.is_empty() => Duration::ZERO,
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
            } else if client.submit(Kind::Write, request, lease).is_ok() {
                self.in_flight.insert(lease, (now, entry.remove()));
            } else {
                return;
            }
        }
    }

    fn complete(&mut self, completion: &Completion) {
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
