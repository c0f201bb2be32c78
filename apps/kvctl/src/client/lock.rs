//! A lock with a fencing token.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hovercraft_client::{CallError, Listen, ListenError, Listener, Notification, Sources, Start};
use kv::{Command, CommandFailure, CommandResponse, LEASE_STREAM, LeaseEvent};

use super::lease::Validity;
use super::{Connection, Error, Lease};

/// How often a handle checks whether another handle of its lease has released the lock.
const CLAIM_POLL: Duration = Duration::from_millis(2);

/// A lease's handle on a named lock. It can acquire and release the lock many times.
///
/// The store queues the waiters in the order of arrival, and notifies the next one. The end of the lease releases the
/// lock. Dropping the handle does not.
///
/// Handles with the same lease and name exclude each other too. Only one of them is in the store's queue at a time. If
/// that one is dropped without a release, the next one takes over its place and its token.
#[derive(Debug)]
pub struct Lock {
    name: Vec<u8>,
    lease: Arc<Validity>,
    listener: Listener,
    state: State,
    /// When the last lock request ended.
    requested: Instant,
    claims: Claims,
    /// Only the handle with the claim sends requests for the name.
    claim: Option<Claim>,
}

/// The locks for which a handle of the lease holds or waits. The store cannot distinguish the handles.
#[derive(Clone, Debug, Default)]
pub(super) struct Claims(Arc<Mutex<BTreeSet<Vec<u8>>>>);

#[derive(Debug)]
struct Claim {
    claims: Claims,
    name: Vec<u8>,
}

impl Claims {
    fn try_claim(&self, name: &[u8]) -> Option<Claim> {
        let is_free = self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_vec());
        is_free.then(|| Claim { claims: self.clone(), name: name.to_vec() })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.claims.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.name);
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// The lease is not in the queue, or its place is unknown. A lock request is safe in both cases.
    Unknown,
    Waiting(u64),
    Held(u64),
}

impl Lock {
    /// Starts to listen for the lease's events. It does not join the queue yet.
    ///
    /// # Errors
    ///
    /// [`Error::Listen`] if no node's admin port answers, or [`Error::LeaseLost`] if those are of another cluster.
    pub fn new(connection: &Connection, lease: &Lease, name: &[u8]) -> Result<Self, Error> {
        // A lease's ID is the log index of its grant.
        let listen = Listen::stream(LEASE_STREAM)
            .key(lease.id().to_be_bytes())
            .start(Start::AfterIndex(lease.id()));
        let builder = connection.builder_in(lease.validity.cluster_id);
        let listener =
            builder.listen(listen, &Sources::default()).map_err(|error| match error {
                ListenError::OtherCluster | ListenError::Closed => lease.validity.lose(),
                error => error.into(),
            })?;
        Ok(Self {
            name: name.to_vec(),
            lease: Arc::clone(&lease.validity),
            listener,
            state: State::Unknown,
            requested: Instant::now(),
            claims: lease.claims.clone(),
            claim: None,
        })
    }

    /// Joins the queue, and waits for the lock. Returns the fencing token, or `None` after `timeout`.
    ///
    /// A waiter repeats its request after each third of the lease's time to live, in case a notification is held up.
    ///
    /// After a timeout the lease keeps its place in the queue. Call this again, or call [`Self::release`]. An unanswered
    /// request can exceed `timeout` by the connection's request timeout.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseLost`], or as for [`Connection::call`]. It repeats an unanswered request while the lease lasts.
    pub fn acquire(
        &mut self,
        connection: &mut Connection,
        timeout: Duration,
    ) -> Result<Option<u64>, Error> {
        let started = Instant::now();
        loop {
            let left = timeout.saturating_sub(started.elapsed());
            let until_repeat = (self.lease.ttl / 3).saturating_sub(self.requested.elapsed());
            match (self.try_claim(), self.state) {
                (false, _) => self.poll(left.min(CLAIM_POLL))?,
                (true, State::Unknown) => self.request(connection)?,
                (true, State::Waiting(_)) if until_repeat.is_zero() => {
                    match self.request(connection) {
                        // A refusal, such as for a full disk, leaves the lease in the queue.
                        Ok(()) | Err(Error::Call { .. }) => self.poll(Duration::ZERO)?,
                        Err(error) => return Err(error),
                    }
                }
                (true, State::Waiting(_)) => self.poll(left.min(until_repeat))?,
                (true, State::Held(_)) => {}
            }
            self.lease.remaining()?;
            match self.state {
                State::Held(token) => return Ok(Some(token)),
                _ if started.elapsed() >= timeout => return Ok(None),
                _ => {}
            }
        }
    }

    /// Takes the lock only if it is free. Otherwise it returns `None`, and the lease is not in the queue.
    ///
    /// # Errors
    ///
    /// As for [`Self::acquire`] and [`Self::release`].
    pub fn try_acquire(&mut self, connection: &mut Connection) -> Result<Option<u64>, Error> {
        loop {
            match (self.acquire(connection, Duration::ZERO)?, self.state) {
                (None, State::Waiting(_)) => return self.release(connection).map(|()| None),
                (None, _) if self.claim.is_some() => {} // The request was not answered.
                (token, _) => return Ok(token),
            }
        }
    }

    /// Releases the lock, or leaves its queue. It does nothing while another handle of the lease holds or awaits it.
    ///
    /// # Errors
    ///
    /// As for [`Connection::call`]. The lease counts as lost if the outcome is unknown, because the request could
    /// still release a later acquisition.
    pub fn release(&mut self, connection: &mut Connection) -> Result<(), Error> {
        if !self.try_claim() {
            return Ok(());
        }
        self.state = State::Unknown;
        let result =
            self.lease.call(connection, Command::Unlock { name: &self.name, lease: self.lease.id });
        if matches!(&result, Err(Error::Call { error, .. }) if error.may_have_been_executed()) {
            self.lease.lose();
        }
        self.claim = None;
        result.map(drop)
    }

    /// Waits up to `timeout` for one event of the lease. A holder calls this to learn at once of a revocation or a
    /// restore.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseLost`], or [`Error::Listen`] if the nodes refuse the listener.
    pub fn poll(&mut self, timeout: Duration) -> Result<(), Error> {
        match self.listener.next(timeout.min(self.lease.remaining()?)) {
            Ok(Some(Notification::Event(event))) => match LeaseEvent::parse(&event.body)? {
                LeaseEvent::Acquired { token, .. } if self.state == State::Waiting(token) => {
                    self.state = State::Held(token)
                }
                LeaseEvent::Revoked | LeaseEvent::Expired => return Err(self.lease.lose()),
                _ => {}
            },
            // The notification may be lost, so ask again.
            Ok(Some(Notification::Gap { .. })) | Err(ListenError::Unavailable(_)) => {
                if matches!(self.state, State::Waiting(_)) {
                    self.state = State::Unknown;
                }
            }
            Ok(_) => {}
            // In a new cluster, the ID may belong to the lease of another client. A restore closes the listener, and may
            // bring back the lease without its locks.
            Err(ListenError::OtherCluster | ListenError::Closed) => return Err(self.lease.lose()),
            Err(error) => return Err(error.into()),
        }
        self.lease.remaining().map(drop)
    }

    fn try_claim(&mut self) -> bool {
        self.claim = self.claim.take().or_else(|| self.claims.try_claim(&self.name));
        self.claim.is_some()
    }

    fn request(&mut self, connection: &mut Connection) -> Result<(), Error> {
        let result =
            self.lease.call(connection, Command::Lock { name: &self.name, lease: self.lease.id });
        self.requested = Instant::now();
        self.state = match result {
            Ok(CommandResponse::Lock { token, is_held: true }) => State::Held(token),
            Ok(CommandResponse::Lock { token, is_held: false }) => State::Waiting(token),
            Ok(_) => return Err(Error::OtherService),
            Err(Error::Call { error: CallError::Unknown | CallError::NotSent, .. }) => {
                State::Unknown
            }
            Err(Error::Failed(CommandFailure::LeaseNotFound)) => return Err(self.lease.lose()),
            Err(error) => return Err(error),
        };
        Ok(())
    }
}
