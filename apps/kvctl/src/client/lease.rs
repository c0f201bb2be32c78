//! A lease that a thread keeps alive.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use hovercraft_client::Options;
use hovercraft_config::Cluster;
use kv::{Command, CommandFailure};

use super::{Connection, Error};

/// How long the thread waits for its session to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// A lease that a thread renews after each third of its time to live, in a session of its own.
///
/// Dropping it stops the renewals, and the lease then expires. [`Self::revoke`] ends it at once.
#[derive(Debug)]
pub struct Lease {
    pub(super) validity: Arc<Validity>,
    /// Dropping it stops the thread.
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

/// How long the lease is certain to last.
#[derive(Debug)]
pub(super) struct Validity {
    pub(super) id: u64,
    ttl: Duration,
    /// When the last confirmed renewal was sent. The store counts from a later time. `None` once the lease is lost.
    renewed: Mutex<Option<Instant>>,
}

impl Validity {
    /// Updates the time of the last renewal, and returns it. A lost lease stays lost.
    fn update(&self, update: impl FnOnce(Instant) -> Option<Instant>) -> Option<Instant> {
        let mut renewed = self.renewed.lock().unwrap_or_else(PoisonError::into_inner);
        *renewed = renewed.and_then(update).filter(|at| at.elapsed() < self.ttl);
        *renewed
    }

    pub(super) fn remaining(&self) -> Result<Duration, Error> {
        let renewed = self.update(Some).ok_or(Error::LeaseLost { lease: self.id })?;
        Ok(self.ttl.saturating_sub(renewed.elapsed()))
    }

    pub(super) fn lose(&self) -> Error {
        self.update(|_| None);
        Error::LeaseLost { lease: self.id }
    }
}

impl Lease {
    /// Creates a lease, and starts to renew it. `ttl` is rounded down to milliseconds.
    ///
    /// # Errors
    ///
    /// As for [`Connection::call`].
    pub fn grant(connection: &mut Connection, ttl: Duration) -> Result<Self, Error> {
        let (sent, ttl_ms) = (Instant::now(), u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        let id = connection.lease(Command::LeaseGrant { ttl_ms })?.id;
        let (ttl, renewed) = (Duration::from_millis(ttl_ms), Mutex::new(Some(sent)));
        let (validity, (stop, stopped)) =
            (Arc::new(Validity { id, ttl, renewed }), mpsc::channel());
        let (cluster, options) = (connection.cluster.clone(), connection.options);
        let shared = Arc::clone(&validity);
        let thread = thread::Builder::new()
            .name("keep-alive".to_owned())
            .spawn(move || keep_alive(&shared, &cluster, &options, &stopped))
            .map_err(Error::Thread)?;
        Ok(Self { validity, stop, thread })
    }

    /// The ID, for [`kv::Op::Put`].
    #[must_use]
    pub fn id(&self) -> u64 {
        self.validity.id
    }

    /// The time for which the lease lasts at least, unless a client revokes it.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseLost`] once that time is over, or a renewal has found that the lease has ended.
    pub fn remaining(&self) -> Result<Duration, Error> {
        self.validity.remaining()
    }

    /// Ends the lease, which deletes its keys and releases its locks.
    ///
    /// # Errors
    ///
    /// As for [`Connection::call`]. The lease then expires by itself.
    pub fn revoke(self, connection: &mut Connection) -> Result<(), Error> {
        drop(self.stop);
        self.validity.lose();
        connection.call(Command::LeaseRevoke { lease: self.validity.id })?;
        // The cluster answers, so the thread closes its session soon.
        let _ = self.thread.join();
        Ok(())
    }
}

/// Renews the lease until it is lost or dropped. A lease that ends before its first renewal needs no session.
fn keep_alive(validity: &Validity, cluster: &Cluster, options: &Options, stopped: &Receiver<()>) {
    let mut connection = None;
    while let Some(renewed) = validity.update(Some) {
        // The lower bound paces the attempts after a failure.
        let pause = (validity.ttl / 3).saturating_sub(renewed.elapsed()).max(validity.ttl / 30);
        if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
            break;
        }
        connection = connection.or_else(|| Connection::connect(cluster, options).ok());
        let Some(connection) = &mut connection else { continue };
        let sent = Instant::now();
        match connection.lease(Command::LeaseKeepAlive { lease: validity.id }) {
            Ok(_) => drop(validity.update(|_| Some(sent))),
            Err(Error::Failed(CommandFailure::LeaseNotFound)) => drop(validity.lose()),
            Err(_) => {}
        }
    }
    if let Some(connection) = connection {
        connection.close(CLOSE_TIMEOUT);
    }
}
