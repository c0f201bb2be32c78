//! A client library for the store: transactions, range reads, leases with keep-alive, locks and watches.
//! [`AsyncConnection`] offers them as futures.
//!
//! ```no_run
//! # use std::time::Duration;
//! use kv::{Compare, Op, Txn};
//! use kvctl::client::{Connection, Lease, Lock};
//!
//! let cluster = hovercraft_config::Cluster::load("cluster.ron".as_ref())?;
//! let mut connection = Connection::open(&hovercraft_client::Client::builder(&cluster))?;
//! let lease = Lease::grant(&mut connection, Duration::from_secs(10))?;
//! let mut lock = Lock::new(&connection, &lease, b"jobs")?;
//! if let Some(token) = lock.acquire(&mut connection, Duration::from_secs(60))? {
//!     let still_held = [Compare::LockHeld { name: b"jobs", token }];
//!     let put = [Op::Put { key: b"jobs/next", value: b"42", lease: 0 }];
//!     assert!(connection.txn(Txn::new(&still_held, &put, &[]))?.succeeded);
//! }
//! lease.revoke(&mut connection)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hovercraft_client::{
    Answer, CallError, Client, ClientBuilder, ConnectError, Kind, ListenError, Reason,
};
use kv::{Command, CommandFailure, CommandResponse, LeaseStatus, ResponseError, Txn, TxnResponse};
use thiserror::Error;

mod asynchronous;
mod compat;
mod lease;
mod lock;
mod range;
mod renewer;
mod watch;

pub use asynchronous::{AsyncConnection, AsyncLease, AsyncWatch, Reply};
pub use lease::Lease;
pub use lock::Lock;
pub use range::{Entry, Range, RangeQuery};
use renewer::Renewer;
pub use watch::Watch;

/// The reason that a call failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// No session was opened.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The cluster refused the request, or did not answer.
    #[error("{error}")]
    Call {
        /// The cause.
        error: CallError,
        /// Whether the request was read-only.
        is_read: bool,
    },
    /// The command cannot be encoded. Nothing was sent.
    #[error(transparent)]
    Invalid(CommandFailure),
    /// The store rejected the command, and changed nothing.
    #[error(transparent)]
    Failed(CommandFailure),
    /// The store's version lacks the command.
    #[error(
        "this command needs a newer version of the key-value store. Restart any older nodes with this release, and then run `hovercraft-ctl upgrade`"
    )]
    NeedsUpgrade,
    /// The reply or event comes from another service.
    #[error("not an answer of the store. Check that the group runs the key-value service")]
    OtherService,
    /// No node delivers events.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The store has dropped changes that the watch has not delivered.
    #[error(
        "the changes after revision {revision} are compacted, or a restore has discarded that revision. Read the keys again, and watch from the revision after that read"
    )]
    Compacted {
        /// The last revision that the watch has delivered completely.
        revision: u64,
    },
    /// In each attempt of a range read, the store has dropped changes that were needed to show one revision.
    #[error(
        "the keys could not be read at one revision, because the store dropped its history during each attempt. Read fewer keys, or read them while fewer writes arrive"
    )]
    ReadCompacted,
    /// A watch would start at a revision that this cluster has not reached.
    #[error(
        "revision {revision} is in the future, so it may be from before a restore or an empty restart. Read the keys again, and watch from the revision after that read"
    )]
    FutureRevision {
        /// The requested revision.
        revision: u64,
    },
    /// The lease is from before a restore or an empty restart. Nothing was sent, because its ID may be in use again.
    #[error("the cluster was restored or has restarted empty, so the lease is lost")]
    OtherCluster,
    /// The lease has ended, or its time to live has passed since the last confirmed renewal.
    #[error("lease {lease} is lost: it has expired, was revoked, or could not be renewed in time")]
    LeaseLost {
        /// Its ID.
        lease: u64,
    },
    /// A thread for a lease or an asynchronous read did not start.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

impl From<ResponseError> for Error {
    fn from(_: ResponseError) -> Self {
        Self::OtherService
    }
}

/// A session with the store. Each response borrows the connection until the next call.
#[derive(Debug)]
pub struct Connection {
    client: Client,
    /// The settings of the renewer and of listeners, which open their sessions at once, and again after a loss.
    builder: ClientBuilder,
    request: Vec<u8>,
    answer: Option<Answer>,
    /// It lasts as long as any of the connection's leases.
    renewer: Weak<Renewer>,
}

impl Connection {
    /// Opens a session. Its reads [prefer ReadIndex](ClientBuilder::prefer_read_index), so they need no log entry.
    ///
    /// With a [lazy](ClientBuilder::lazy) builder it does so only when a command needs it, so that [`Self::read_stale`]
    /// works without a majority. If the first command is then [`Lease::grant`], the connection shares the session of
    /// the renewals while it has leases.
    ///
    /// # Errors
    ///
    /// [`Error::Connect`].
    pub fn open(builder: &ClientBuilder) -> Result<Self, Error> {
        let (client, builder) =
            (with_read_index(builder).connect()?, builder.clone().default_session());
        Ok(Self { client, builder, request: Vec::new(), answer: None, renewer: Weak::new() })
    }

    /// How long the cluster keeps an idle session, according to cluster.ron.
    pub(crate) fn session_expiry(&self) -> Duration {
        self.builder.get_cluster().groups[self.builder.get_group()].limits.session_expiry
    }

    /// The settings for a listener that must be in the cluster with this ID.
    fn builder_in(&self, cluster_id: Option<u64>) -> ClientBuilder {
        self.builder.clone().listen_in(cluster_id)
    }

    /// The cluster that has answered the last command.
    fn cluster_id(&self) -> Option<u64> {
        self.client.cluster_id().or_else(|| self.renewer.upgrade()?.cluster_id)
    }

    fn renewer(&mut self) -> Result<Arc<Renewer>, Error> {
        if let Some(renewer) = self.renewer.upgrade().filter(|it| it.is_current()) {
            return Ok(renewer);
        }
        let renewer = Arc::new(Renewer::start(self)?);
        self.renewer = Arc::downgrade(&renewer);
        Ok(renewer)
    }

    /// The underlying client, which also sends a [`kv::Request`].
    pub fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    /// Sends a command. The response is never `Failed`.
    ///
    /// # Errors
    ///
    /// [`Error::Failed`] if the store rejects it. After [`Error::Call`] a write may have been applied.
    pub fn call(&mut self, command: Command<'_>) -> Result<CommandResponse<'_>, Error> {
        self.call_in(None, command)
    }

    /// Like [`Self::call`]. With a cluster ID, the command fails with [`Error::OtherCluster`] in any other cluster.
    pub(crate) fn call_in(
        &mut self,
        cluster_id: Option<u64>,
        command: Command<'_>,
    ) -> Result<CommandResponse<'_>, Error> {
        let kind = if command.is_read() { Kind::Read } else { Kind::Write };
        let shared = self.renewer.upgrade().filter(|renewer| {
            self.client.session() == 0 && (cluster_id.is_none() || cluster_id == renewer.cluster_id)
        });
        self.send(command, |client, request| {
            let mut call = || {
                shared.as_ref().and_then(|renewer| renewer.call(kind, request)).or_else(|| {
                    match cluster_id {
                        Some(id) => call_in_cluster(client, id, kind, request),
                        None => Some(client.call(kind, request)),
                    }
                })
            };
            match call() {
                // The session expires while its client is idle. Nothing was executed.
                Some(Err(CallError::Refused(Reason::UnknownSession))) => call(),
                result => result,
            }
        })
    }

    fn send(
        &mut self,
        command: Command<'_>,
        send: impl FnOnce(&mut Client, &[u8]) -> Option<Result<Answer, CallError>>,
    ) -> Result<CommandResponse<'_>, Error> {
        command.encode(&mut self.request).map_err(Error::Invalid)?;
        let answer = send(&mut self.client, &self.request)
            .ok_or(Error::OtherCluster)?
            .map_err(|error| Error::Call { error, is_read: command.is_read() })?;
        parse(self.answer.insert(answer))
    }

    /// Runs a transaction.
    ///
    /// # Errors
    ///
    /// As for [`Self::call`].
    pub fn txn(&mut self, txn: Txn<'_>) -> Result<TxnResponse<'_>, Error> {
        self.call(Command::Txn(txn)).and_then(as_txn)
    }

    /// Runs a transaction without writes as a stale read, which one node answers from its own state.
    ///
    /// # Errors
    ///
    /// As for [`Self::call`].
    pub fn read_stale(&mut self, txn: Txn<'_>) -> Result<TxnResponse<'_>, Error> {
        self.send(Command::Txn(txn), |client, request| Some(client.read_stale(request)))
            .and_then(as_txn)
    }

    /// Sends a command that returns a lease's status: a grant, a keep-alive or a TTL query.
    ///
    /// # Errors
    ///
    /// As for [`Self::call`].
    pub fn lease(&mut self, command: Command<'_>) -> Result<LeaseStatus<'_>, Error> {
        self.call(command).and_then(as_lease)
    }

    /// The log index at which the last answered command was executed, or 0. A read may name the last entry that it saw.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.answer.as_ref().map_or(0, |answer| answer.index)
    }

    /// Closes the session. One that cannot be closed within `timeout` is left to expire.
    pub fn close(self, timeout: Duration) {
        self.client.close(timeout);
    }
}

/// The settings of a connection's own client. A lease's remaining time needs the current log time, and so an entry.
fn with_read_index(builder: &ClientBuilder) -> ClientBuilder {
    let asks_for_time =
        |request: &[u8]| matches!(Command::parse(request), Ok(Command::LeaseTtl { .. }));
    builder.clone().prefer_read_index().log_reads_if(asks_for_time)
}

/// Like [`Client::call_in`]. If the client's idle session is the one from an earlier cluster, a read replaces it.
fn call_in_cluster(
    client: &mut Client,
    id: u64,
    kind: Kind,
    request: &[u8],
) -> Option<Result<Answer, CallError>> {
    client.call_in(id, kind, request).or_else(|| match client.call(Kind::Read, &[]) {
        Err(CallError::Unknown | CallError::NotSent) => Some(Err(CallError::NotSent)),
        _ => client.call_in(id, kind, request),
    })
}

fn parse(answer: &Answer) -> Result<CommandResponse<'_>, Error> {
    match CommandResponse::parse(&answer.body)? {
        CommandResponse::Failed(CommandFailure::Unsupported) => Err(Error::NeedsUpgrade),
        CommandResponse::Failed(failure) => Err(Error::Failed(failure)),
        response => Ok(response),
    }
}

fn as_txn(response: CommandResponse<'_>) -> Result<TxnResponse<'_>, Error> {
    match response {
        CommandResponse::Txn(txn) => Ok(txn),
        _ => Err(Error::OtherService),
    }
}

pub(crate) fn as_lease(response: CommandResponse<'_>) -> Result<LeaseStatus<'_>, Error> {
    match response {
        CommandResponse::Lease(status) => Ok(status),
        _ => Err(Error::OtherService),
    }
}
