//! The store's client for asynchronous code, on any executor.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::thread;
use std::time::Duration;

use futures_channel::oneshot;
use hovercraft_client::{
    Answer, AsyncClient, AsyncListener, CallError, ClientBuilder, Kind, Listen, Reason, Sources,
};
use kv::{Command, CommandResponse, Txn, TxnResponse, WatchEvent};

use super::lease::Validity;
use super::watch::{Position, filter};
use super::{Connection, Error, Lease, Lock, Range, RangeQuery, as_txn, parse, with_read_index};

/// How often the thread of an [`AsyncLease`] checks the lease and its owner.
const POLL: Duration = Duration::from_millis(10);

/// A session with the store. All clones share it, and any number of calls can be in flight.
///
/// ```no_run
/// # async fn example(cluster: hovercraft_config::Cluster) -> Result<(), kvctl::client::Error> {
/// use kv::{Op, Txn};
///
/// let builder = hovercraft_client::Client::builder(&cluster);
/// let store = kvctl::client::AsyncConnection::open(&builder).await?;
/// let lock = store.lock(b"jobs", std::time::Duration::from_secs(10)).await?;
/// let put = [Op::Put { key: b"jobs/owner", value: b"me", lease: lock.id() }];
/// println!("revision {}", store.txn(Txn::new(&[], &put, &[])).await?.txn()?.revision);
/// lock.revoke().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct AsyncConnection {
    client: AsyncClient,
    /// It is never lazy.
    builder: Arc<ClientBuilder>,
}

/// The reply to a command that has succeeded.
#[derive(Clone, Debug)]
pub struct Reply(Answer);

impl Reply {
    /// The parsed reply. It is never `Failed`.
    #[must_use]
    pub fn response(&self) -> CommandResponse<'_> {
        parse(&self.0).unwrap_or_else(|_| unreachable!("the call has parsed it"))
    }

    /// The reply to a transaction.
    ///
    /// # Errors
    ///
    /// [`Error::OtherService`] for any other reply.
    pub fn txn(&self) -> Result<TxnResponse<'_>, Error> {
        as_txn(self.response())
    }
}

impl AsyncConnection {
    /// Opens a session. A read needs no log entry while none of its writes is in flight.
    ///
    /// # Errors
    ///
    /// [`Error::Connect`].
    pub async fn open(builder: &ClientBuilder) -> Result<Self, Error> {
        let client = with_read_index(builder).connect_async().await?;
        Ok(Self { client, builder: Arc::new(builder.clone().default_session()) })
    }

    /// The underlying client, which also sends a [`kv::Request`] or a stale read.
    #[must_use]
    pub fn client(&self) -> &AsyncClient {
        &self.client
    }

    /// Sends a command.
    ///
    /// # Errors
    ///
    /// As for [`Connection::call`].
    pub async fn call(&self, command: Command<'_>) -> Result<Reply, Error> {
        let (mut request, is_read) = (Vec::new(), command.is_read());
        command.encode(&mut request).map_err(Error::Invalid)?;
        let call = || self.client.call(if is_read { Kind::Read } else { Kind::Write }, &request);
        let answer = match call().await {
            // The session expires while its client is idle. Nothing was executed.
            Err(CallError::Refused(Reason::UnknownSession)) => call().await,
            result => result,
        };
        let answer = answer.map_err(|error| Error::Call { error, is_read })?;
        parse(&answer)?;
        Ok(Reply(answer))
    }

    /// Runs a transaction.
    ///
    /// # Errors
    ///
    /// As for [`Connection::call`].
    pub async fn txn(&self, txn: Txn<'_>) -> Result<Reply, Error> {
        self.call(Command::Txn(txn)).await
    }

    /// As [`Connection::get_range`]. The read has its own thread and session.
    ///
    /// # Errors
    ///
    /// As there, or as for [`Connection::open`].
    pub async fn get_range(&self, query: RangeQuery) -> Result<Range, Error> {
        let builder = ClientBuilder::clone(&self.builder).lazy();
        let (sender, range) = oneshot::channel();
        let body = move || match Connection::open(&builder) {
            Ok(mut connection) => {
                drop(sender.send(connection.get_range(&query)));
                connection.close(builder.get_request_timeout());
            }
            Err(error) => drop(sender.send(Err(error))),
        };
        thread::Builder::new().name("kv-range".to_owned()).spawn(body).map_err(Error::Thread)?;
        range.await.unwrap_or(Err(Error::Thread(std::io::ErrorKind::BrokenPipe.into())))
    }

    /// As [`Watch::key`](super::Watch::key).
    ///
    /// # Errors
    ///
    /// As there.
    pub async fn watch(&self, key: &[u8], from_revision: Option<u64>) -> Result<AsyncWatch, Error> {
        self.start_watch(filter(key, false)?, from_revision).await
    }

    /// As [`Watch::prefix`](super::Watch::prefix).
    ///
    /// # Errors
    ///
    /// As there.
    pub async fn watch_prefix(
        &self,
        prefix: &[u8],
        from_revision: Option<u64>,
    ) -> Result<AsyncWatch, Error> {
        self.start_watch(filter(prefix, true)?, from_revision).await
    }

    async fn start_watch(&self, listen: Listen, from: Option<u64>) -> Result<AsyncWatch, Error> {
        let (cluster_id, read) = loop {
            let cluster_id = self.client.cluster_id();
            let read = self.txn(Txn::new(&[], &[], &[])).await?;
            // Otherwise either cluster may have answered.
            if cluster_id == self.client.cluster_id() {
                break (cluster_id, read);
            }
        };
        let position = Position::new(read.txn()?.revision, read.0.index, from)?;
        let builder = ClientBuilder::clone(&self.builder).listen_in(cluster_id);
        let listener =
            builder.listen_async(listen.start(position.start()), &Sources::default()).await?;
        Ok(AsyncWatch { listener, position })
    }

    /// Creates a lease, and starts to renew it.
    ///
    /// # Errors
    ///
    /// As for [`Lease::grant`].
    pub async fn lease(&self, ttl: Duration) -> Result<AsyncLease, Error> {
        self.start_lease(ttl, None).await
    }

    /// Creates a lease, and waits until it holds this lock. Dropping the future leaves the lock's queue, so the
    /// executor's timeout can limit the wait.
    ///
    /// # Errors
    ///
    /// As for [`Lease::grant`] and [`Lock::acquire`].
    pub async fn lock(&self, name: &[u8], ttl: Duration) -> Result<AsyncLease, Error> {
        self.start_lease(ttl, Some(name.to_vec())).await
    }

    async fn start_lease(&self, ttl: Duration, lock: Option<Vec<u8>>) -> Result<AsyncLease, Error> {
        let (builder, (started, lease)) = (Arc::clone(&self.builder), oneshot::channel());
        let body = move || match grant(&builder, ttl) {
            Ok((connection, lease)) => keep(connection, lease, lock.as_deref(), started),
            Err(error) => drop(started.send(Err(error))),
        };
        thread::Builder::new().name("kv-lease".to_owned()).spawn(body).map_err(Error::Thread)?;
        lease.await.unwrap_or(Err(Error::Thread(std::io::ErrorKind::BrokenPipe.into())))
    }
}

/// A [`Watch`](super::Watch) with futures.
#[derive(Debug)]
pub struct AsyncWatch {
    listener: AsyncListener,
    position: Position,
}

impl AsyncWatch {
    /// The next change. Dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// As for [`Watch::next`](super::Watch::next).
    pub async fn next(&mut self) -> Result<WatchEvent<'_>, Error> {
        while !self.position.has_gap && !self.position.advance(self.listener.next().await?) {}
        self.position.change()
    }

    /// As [`Watch::revision`](super::Watch::revision).
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.position.revision
    }
}

/// A renewed lease, which may hold a lock. Each has its own session and two threads. Dropping it revokes the lease in
/// the background.
#[derive(Debug)]
pub struct AsyncLease {
    validity: Arc<Validity>,
    token: Option<u64>,
    /// The thread revokes the lease when this is dropped.
    owner: mpsc::Sender<()>,
    ended: oneshot::Receiver<Result<(), Error>>,
}

impl AsyncLease {
    /// As [`Lease::id`].
    #[must_use]
    pub fn id(&self) -> u64 {
        self.validity.id
    }

    /// The fencing token, if the lease comes from [`AsyncConnection::lock`].
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.token
    }

    /// As [`Lease::remaining`].
    ///
    /// # Errors
    ///
    /// [`Error::LeaseLost`].
    pub fn remaining(&self) -> Result<Duration, Error> {
        self.validity.remaining()
    }

    /// Waits until the lease is lost, and returns the reason. Another client may hold its lock by then, so guard writes
    /// with the token.
    pub async fn lost(&mut self) -> Error {
        match (&mut self.ended).await {
            Ok(Err(error)) => error,
            _ => self.validity.lose(),
        }
    }

    /// Ends the lease, which deletes its keys and releases its lock.
    ///
    /// # Errors
    ///
    /// As for [`Lease::revoke`].
    pub async fn revoke(self) -> Result<(), Error> {
        drop(self.owner);
        self.ended.await.unwrap_or_else(|_| Err(self.validity.lose()))
    }
}

fn grant(builder: &ClientBuilder, ttl: Duration) -> Result<(Connection, Lease), Error> {
    let mut connection = Connection::open(&builder.clone().lazy())?;
    Lease::grant(&mut connection, ttl).map(|lease| (connection, lease))
}

/// The thread of an [`AsyncLease`]. It acquires the lock, reports to `started`, and watches the lease until its end.
fn keep(
    mut connection: Connection,
    lease: Lease,
    name: Option<&[u8]>,
    started: oneshot::Sender<Result<AsyncLease, Error>>,
) {
    let mut lock = None;
    let acquire = |name| {
        let lock = lock.insert(Lock::new(&connection, &lease, name)?);
        let mut token = None;
        while token.is_none() && !started.is_canceled() {
            token = lock.acquire(&mut connection, POLL)?;
        }
        Ok(token)
    };
    let token = name.map_or(Ok(None), acquire);
    let ((owner, owned), (end, ended)) = (mpsc::channel(), oneshot::channel());
    let validity = Arc::clone(&lease.validity);
    // After an error, or if nobody receives the result, `owner` is dropped here.
    drop(started.send(token.map(|token| AsyncLease { validity, token, owner, ended })));
    let result = loop {
        let checked = match &mut lock {
            Some(lock) if owned.try_recv() == Err(TryRecvError::Empty) => lock.poll(POLL),
            None if owned.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) => {
                lease.remaining().map(drop)
            }
            _ => break lease.revoke(&mut connection),
        };
        if checked.is_err() {
            // The renewals end here.
            lease.validity.lose();
            break checked;
        }
    };
    drop(end.send(result));
}
