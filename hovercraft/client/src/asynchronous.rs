//! The client for asynchronous code: a future for each call, on any executor.
//!
//! ```no_run
//! # async fn example(cluster: hovercraft_config::Cluster) -> Result<(), Box<dyn std::error::Error>> {
//! use hovercraft_client::{Client, Kind};
//!
//! let client = Client::builder(&cluster).connect_async().await?;
//! let answer = client.call(Kind::Write, b"a request of your service").await?;
//! println!("{} bytes, executed at index {}", answer.body.len(), answer.index);
//! # Ok(())
//! # }
//! ```
//!
//! All clones of a client share one session and one background thread. Concurrent calls share datagrams, so thousands
//! of tasks can each have a call in flight.
//!
//! Invariants:
//! - F1. A call is queued when its future is first polled, or at once by [`AsyncClient::call_within`]. It is not sent
//!   or retried after its future is dropped. A call that was sent may still be executed. [`AsyncClient::submit`] queues
//!   at once, and its request is sent whatever happens to its future.
//! - F2. Every call ends within its timeout, which counts from the time at which it was queued.
//! - F3. When the last clone is dropped and the last call has ended, the session is closed and the thread exits.
//! - F4. Calls are submitted in the order in which they were queued.
//! - F5. A call that has spent nearly all its time in the queue is not sent. Under a lasting backlog, every call would
//!   otherwise leave too late for its reply.

use core::net::SocketAddr;
use core::time::Duration;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::thread;

use dataplane::error::BackendError;
use dataplane::udp::Waker;
use futures_channel::oneshot;
use r2p2::client::ReadIndexCounters;

use crate::builder::ClientBuilder;
use crate::client::{Answer, Client, Deadline, Kind};
use crate::error::{CallError, ConnectError, SessionEnd, SubmitError};
use crate::ffi::Process;

mod worker;

use worker::Worker;

/// A client for asynchronous code, on any executor.
///
/// All clones share one session and one background thread. Thousands of calls can be in flight at once. The session is
/// closed when the last clone is dropped and the last call has ended.
#[derive(Clone, Debug)]
pub struct AsyncClient {
    inbox: Arc<Inbox>,
}

type Ended = oneshot::Sender<Result<Answer, CallError>>;

/// A call that is queued for the thread.
#[derive(Debug)]
struct Call {
    /// `None` for a stale read.
    kind: Option<Kind>,
    body: Vec<u8>,
    ended: Ended,
    /// Whether dropping the future cancels it (F1).
    is_cancelable: bool,
    deadline: Deadline,
}

/// The state of a call's future.
struct Pending {
    end: oneshot::Receiver<Result<Answer, CallError>>,
    /// The session stays open while a future exists.
    inbox: Option<Arc<Inbox>>,
    /// Whether the thread must learn of the drop (F1).
    cancels: bool,
}

impl Pending {
    async fn result(mut self) -> Result<Answer, CallError> {
        // The thread exits with calls in flight only if it panics.
        let result = (&mut self.end).await.unwrap_or(Err(CallError::Unknown));
        self.cancels = false;
        result
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(inbox) = self.inbox.as_ref().filter(|_| self.cancels) {
            // In this order, so that the thread finds the channel closed.
            self.end.close();
            inbox.has_dropped_call.store(true, Ordering::Release);
            inbox.waker.wake();
        }
    }
}

/// What the tasks share with the thread. It outlasts the last clone.
#[derive(Debug, Default)]
struct Shared {
    calls: Vec<Call>,
    cluster_id: Option<u64>,
    read_index_counters: Option<ReadIndexCounters>,
    /// The tasks that wait for the closing of the session.
    closers: Vec<oneshot::Sender<bool>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The queue from the tasks to the thread.
#[derive(Debug)]
struct Inbox {
    shared: Arc<Mutex<Shared>>,
    /// It is outside the lock, because a child process may drop a future of its parent.
    has_dropped_call: Arc<AtomicBool>,
    end: Mutex<End>,
    waker: Waker,
    process: Process,
    /// The thread does not exist after `fork`. A child process reconnects with these settings.
    builder: ClientBuilder,
    /// The longest request that the cluster accepts, in bytes.
    request_max: usize,
    child: OnceLock<AsyncClient>,
}

/// The end of a kept-alive session, and the tasks that wait for it.
#[derive(Debug, Default)]
struct End {
    reason: Option<SessionEnd>,
    waiting: Vec<oneshot::Sender<SessionEnd>>,
}

impl Drop for Inbox {
    /// Wakes the thread so that it notices that all clones are gone (F3).
    fn drop(&mut self) {
        self.waker.wake();
    }
}

impl ClientBuilder {
    /// Connects as [`Self::connect`] does, on a thread of its own.
    ///
    /// In an [ordered](Self::ordered) session, use [`AsyncClient::submit`] to fix the order of concurrent requests.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]
    pub async fn connect_async(&self) -> Result<AsyncClient, ConnectError> {
        let (connected, outcome) = oneshot::channel();
        AsyncClient::spawn(self.clone(), move |result| drop(connected.send(result)))?;
        outcome.await.unwrap_or_else(|_| Err(no_thread(io::ErrorKind::BrokenPipe.into())))
    }
}

impl AsyncClient {
    /// Starts the thread, which connects and passes the result to `report`.
    fn spawn(
        builder: ClientBuilder,
        report: impl FnOnce(Result<Self, ConnectError>) + Send + 'static,
    ) -> Result<(), ConnectError> {
        let body = move || match connect(&builder) {
            Ok((client, waker)) => {
                let inbox = Arc::new(Inbox {
                    shared: Arc::new(Mutex::new(Shared {
                        cluster_id: client.cluster_id(),
                        read_index_counters: client.read_index_counters(),
                        ..Shared::default()
                    })),
                    has_dropped_call: Arc::default(),
                    end: Mutex::default(),
                    waker,
                    process: Process::current(),
                    builder,
                    request_max: client.request_max,
                    child: OnceLock::new(),
                });
                let worker = Worker::new(client, &inbox);
                // If the caller has stopped waiting, the last clone is dropped with the message.
                report(Ok(Self { inbox }));
                worker.run();
            }
            Err(error) => report(Err(error)),
        };
        thread::Builder::new().name("hc-client".to_owned()).spawn(body).map(drop).map_err(no_thread)
    }

    /// Sends a request and waits for its reply.
    ///
    /// The call begins when its future is first polled, and ends within the request timeout. Dropping the future stops
    /// the retries. As after [`CallError::Unknown`], a request that was already sent may still be executed.
    ///
    /// # Errors
    ///
    /// [`CallError`]. Use [`CallError::may_have_been_executed`] to decide whether it is safe to send the request again.
    pub async fn call(&self, kind: Kind, body: &[u8]) -> Result<Answer, CallError> {
        self.request(Some(kind), body, self.timeout(), true).await
    }

    /// Like [`Self::call`], with its own timeout. It queues the request now, and the timeout counts from now.
    ///
    /// [`Client::call_within`] describes the timeout. Dropping the future cancels the call.
    ///
    /// # Errors
    ///
    /// As [`Client::call_within`].
    pub fn call_within(
        &self,
        kind: Kind,
        body: &[u8],
        timeout: Duration,
    ) -> impl Future<Output = Result<Answer, CallError>> + Send + use<> {
        self.request(Some(kind), body, timeout, true)
    }

    /// Like [`Self::call`], but queues the request now and not when the future is first polled. So the requests of an
    /// [ordered](ClientBuilder::ordered) session take effect in the order of these calls, whichever tasks await them.
    ///
    /// Dropping the future discards only the result, which may be an error. Await [`Self::close`] before the process
    /// exits, so that queued requests are sent.
    ///
    /// # Errors
    ///
    /// As [`Self::call`].
    pub fn submit(
        &self,
        kind: Kind,
        body: &[u8],
    ) -> impl Future<Output = Result<Answer, CallError>> + Send + use<> {
        self.request(Some(kind), body, self.timeout(), false)
    }

    /// Sends a read that one node answers from its own state. See [`Client::read_stale`] for its guarantees.
    ///
    /// # Errors
    ///
    /// [`CallError`]. A request that would change state is refused.
    pub async fn read_stale(&self, body: &[u8]) -> Result<Answer, CallError> {
        self.request(None, body, self.timeout(), true).await
    }

    /// The builder's [`request_timeout`](ClientBuilder::request_timeout).
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.inbox.builder.request_timeout
    }

    /// See [`Client::service`].
    #[must_use]
    pub fn service(&self) -> &str {
        self.inbox.builder.service()
    }

    /// The ID of the cluster in which the latest session was opened. See [`Client::cluster_id`].
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        lock(&self.own_inbox()?.shared).cluster_id
    }

    /// How many reads were answered without a log entry, and how many fell back to the log. `None` if this client does
    /// not use ReadIndex. The counts include every call that has ended.
    #[must_use]
    pub fn read_index_counters(&self) -> Option<ReadIndexCounters> {
        lock(&self.own_inbox()?.shared).read_index_counters
    }

    /// Waits until a [kept-alive](ClientBuilder::keep_alive) session ends. For any other client it never completes.
    ///
    /// Every later call fails, and is not executed. Connect again to continue.
    pub async fn ended(&self) -> SessionEnd {
        let Some(inbox) = self.own_inbox() else { return SessionEnd::NotRenewed };
        let (sender, reason) = oneshot::channel();
        inbox.update_end(|end| end.waiting.push(sender));
        reason.await.unwrap_or(SessionEnd::NotRenewed)
    }

    /// Drops this clone, and waits until the session is closed. That happens when all other clones are dropped too, and
    /// all calls have ended. Await it before the process exits.
    ///
    /// Returns whether the cluster confirmed the closing within two seconds. Otherwise the session expires later.
    pub async fn close(self) -> bool {
        let (closer, closed) = oneshot::channel();
        let Some(inbox) = self.own_inbox() else { return false };
        lock(&inbox.shared).closers.push(closer);
        drop(self);
        closed.await.unwrap_or(false)
    }

    fn timeout(&self) -> Duration {
        self.inbox.builder.request_timeout
    }

    fn request(
        &self,
        kind: Option<Kind>,
        body: &[u8],
        timeout: Duration,
        is_cancelable: bool,
    ) -> impl Future<Output = Result<Answer, CallError>> + Send + use<> {
        let deadline = Deadline::after(self.inbox.builder.clock.now(), timeout);
        let (ended, end) = oneshot::channel();
        let inbox = self.own_inbox().cloned();
        let len = body.len();
        match &inbox {
            // Copying such a body can take longer than the timeout, which would hide the cause.
            Some(inbox) if len > inbox.request_max => {
                drop(ended.send(Err(SubmitError::TooLarge { len, max: inbox.request_max }.into())));
            }
            Some(inbox) => {
                inbox.take(Call { kind, body: body.to_vec(), ended, is_cancelable, deadline });
            }
            None => drop(ended.send(Err(CallError::NotSent))),
        }
        Pending { end, inbox, cancels: is_cancelable }.result()
    }

    /// The queue of this process. After `fork` it starts a thread, and waits until that has a socket. The session opens
    /// later, so calls keep their order (F4).
    fn own_inbox(&self) -> Option<&Arc<Inbox>> {
        let mut inbox = &self.inbox;
        while inbox.process.has_forked() {
            if inbox.child.get().is_none() {
                let (connected, outcome) = mpsc::channel();
                let report = move |result| drop(connected.send(result));
                Self::spawn(inbox.builder.clone().lazy(), report).ok()?;
                // If two tasks connect at once, one of the threads ends again.
                let _ = inbox.child.set(outcome.recv().ok()?.ok()?);
            }
            inbox = &inbox.child.get()?.inbox;
        }
        Some(inbox)
    }
}

impl Inbox {
    /// Changes the record of the session's end, then wakes the waiting tasks if the session has ended.
    fn update_end(&self, update: impl FnOnce(&mut End)) {
        let mut end = lock(&self.end);
        end.waiting.retain(|sender| !sender.is_canceled());
        update(&mut end);
        if let Some(reason) = end.reason {
            for sender in end.waiting.drain(..) {
                let _ = sender.send(reason);
            }
        }
    }

    fn take(&self, call: Call) {
        lock(&self.shared).calls.push(call);
        self.waker.wake();
    }
}

fn no_thread(cause: io::Error) -> ConnectError {
    ConnectError::Backend(BackendError {
        address: SocketAddr::from(([0; 4], 0)),
        operation: "start a thread for the client",
        cause,
        remedy: "raise the thread limit (`ulimit -u`)",
    })
}

fn connect(builder: &ClientBuilder) -> Result<(Client, Waker), ConnectError> {
    let socket = builder.socket()?;
    let (address, waker) = (socket.own(), socket.waker());
    Ok((builder.connect_on(socket, address)?, waker))
}
