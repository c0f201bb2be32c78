//! The client for asynchronous code: a future for each call, on any executor.
//!
//! ```no_run
//! # async fn example(cluster: hovercraft_config::Cluster) -> Result<(), Box<dyn std::error::Error>> {
//! use hovercraft_client::{AsyncClient, Kind, Options};
//!
//! let client = AsyncClient::connect(&cluster, &Options::default()).await?;
//! let answer = client.call(Kind::Write, b"a request of your service").await?;
//! println!("{} bytes, executed at index {}", answer.body.len(), answer.index);
//! # Ok(())
//! # }
//! ```
//!
//! One session and one thread are behind it, whatever runs the futures; clones share them. Calls that are open at a time share datagrams, so
//! thousands of tasks may each wait for one.
//!
//! Invariants:
//! - F1. A call whose future was never polled is never sent, nor is one whose future is dropped while the session has no room for it. One that was
//!   sent may be executed, whether somebody still waits for it or not.
//! - F2. Every call ends: within [`Options::request_timeout`] of its first poll without room, and of its submission with it.
//! - F3. With the last clone and the last call the session is closed and the thread ends.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::thread;

use dataplane::backend::Instant;
use dataplane::error::BackendError;
use dataplane::udp::Waker;
use futures_channel::oneshot;
use hovercraft_config::Cluster;

use crate::client::{Answer, Client, Completion, Kind};
use crate::error::{CallError, ConnectError, SubmitError};
use crate::ffi::Process;
use crate::options::Options;

/// How long the thread waits for packets and calls when nothing else is due.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How long it takes at most to close the session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A client for asynchronous code. See the module.
#[derive(Clone, Debug)]
pub struct AsyncClient {
    inbox: Arc<Inbox>,
}

type Ended = oneshot::Sender<Result<Answer, CallError>>;

/// A call on its way to the thread.
#[derive(Debug)]
struct Call {
    kind: Kind,
    body: Vec<u8>,
    ended: Ended,
}

/// What tasks hand to the thread.
#[derive(Debug)]
struct Inbox {
    calls: Mutex<Vec<Call>>,
    waker: Waker,
    process: Process,
    /// The thread does not exist after `fork`: a child connects again, with this.
    settings: (Cluster, Options),
    child: OnceLock<AsyncClient>,
}

impl Drop for Inbox {
    /// The thread sees that nobody is left (F3).
    fn drop(&mut self) {
        self.waker.wake();
    }
}

impl AsyncClient {
    /// Connects as [`Client::connect`] does, on a thread of its own.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]
    pub async fn connect(cluster: &Cluster, options: &Options) -> Result<Self, ConnectError> {
        let (connected, outcome) = oneshot::channel();
        let (cluster, options) = (cluster.clone(), *options);
        let body = move || match connect(&cluster, &options) {
            Ok((client, waker)) => {
                let inbox = Arc::new(Inbox {
                    calls: Mutex::default(),
                    waker,
                    process: Process::current(),
                    settings: (cluster, options),
                    child: OnceLock::new(),
                });
                let desk = Desk::new(client, Arc::downgrade(&inbox), options.request_timeout);
                // Who waited for it may be gone: then the last clone goes with the message.
                let _ = connected.send(Ok(Self { inbox }));
                desk.run();
            }
            Err(error) => drop(connected.send(Err(error))),
        };
        let started = thread::Builder::new().name("hc-client".to_owned()).spawn(body);
        started.map_err(no_thread)?;
        outcome.await.unwrap_or_else(|_| Err(no_thread(io::ErrorKind::BrokenPipe.into())))
    }

    /// Sends a request and waits for its end.
    ///
    /// A future that is dropped takes nothing back that was sent (F1): as after [`CallError::Unknown`], the request may be executed.
    ///
    /// # Errors
    ///
    /// [`CallError`]; [`CallError::may_have_been_executed`] says what may be concluded from it.
    pub async fn call(&self, kind: Kind, body: &[u8]) -> Result<Answer, CallError> {
        let (ended, end) = oneshot::channel();
        let mut inbox = &self.inbox;
        while inbox.process.has_forked() {
            if inbox.child.get().is_none() {
                let (cluster, options) = &inbox.settings;
                let connected =
                    Self::connect(cluster, options).await.map_err(|_| CallError::NotSent)?;
                // Of two tasks that connect at once, one closes its session again.
                let _ = inbox.child.set(connected);
            }
            inbox = &inbox.child.get().ok_or(CallError::NotSent)?.inbox;
        }
        inbox.take(Call { kind, body: body.to_vec(), ended });
        // The thread ends before its calls only by a panic.
        end.await.unwrap_or(Err(CallError::Unknown))
    }
}

impl Inbox {
    fn take(&self, call: Call) {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
        self.waker.wake();
    }
}

fn no_thread(cause: io::Error) -> ConnectError {
    ConnectError::Backend(BackendError {
        address: SocketAddr::from(([0; 4], 0)),
        operation: "start a thread for the client",
        cause,
        remedy: "raise the limit of threads (`ulimit -u`)",
    })
}

fn connect(cluster: &Cluster, options: &Options) -> Result<(Client, Waker), ConnectError> {
    let socket = Client::socket(cluster, options)?;
    let (address, waker) = (socket.own(), socket.waker());
    Ok((Client::on(socket, address, cluster, options)?, waker))
}

/// What the thread has.
struct Desk {
    client: Client,
    inbox: Weak<Inbox>,
    timeout: Duration,
    /// Who waits for the call of a tag.
    ends: Vec<Option<Ended>>,
    free: Vec<u64>,
    /// Calls for which there was no room yet, and until when there has to be.
    waiting: VecDeque<(Call, Instant)>,
    /// Taken from the inbox, which gets its memory back.
    taken: Vec<Call>,
}

impl Desk {
    fn new(client: Client, inbox: Weak<Inbox>, timeout: Duration) -> Self {
        let (waiting, taken) = (VecDeque::new(), Vec::new());
        Self { client, inbox, timeout, ends: Vec::new(), free: Vec::new(), waiting, taken }
    }

    /// Until nobody is left, and every call has ended (F3).
    fn run(mut self) {
        loop {
            let is_alone = !self.take_calls();
            let has_submitted = self.submit();
            self.client.turn();
            let mut has_ended = false;
            while let Some(completion) = self.client.next_completion() {
                self.end(completion);
                has_ended = true;
            }
            if is_alone && self.waiting.is_empty() && self.client.open() == 0 {
                self.client.close(CLOSE_TIMEOUT);
                return;
            }
            if !has_submitted && !has_ended {
                let now = self.client.now();
                let room = self.waiting.front().map(|(_, until)| *until);
                let due = self.client.deadline().into_iter().chain(room).min();
                let wait = due.map_or(WAIT_MAX, |due| due.saturating_sub(now).min(WAIT_MAX));
                self.client.wait(wait);
            }
        }
    }

    /// Takes what tasks handed over; false when nobody is left who could.
    fn take_calls(&mut self) -> bool {
        let Some(inbox) = self.inbox.upgrade() else { return false };
        let mut calls = inbox.calls.lock().unwrap_or_else(PoisonError::into_inner);
        core::mem::swap(&mut *calls, &mut self.taken);
        drop(calls);
        let until = self.client.now() + self.timeout;
        self.waiting.extend(self.taken.drain(..).map(|call| (call, until)));
        true
    }

    /// Submits calls in their order, as long as there is room; whether there was any.
    fn submit(&mut self) -> bool {
        let mut submitted = false;
        while let Some((call, until)) = self.waiting.pop_front() {
            if call.ended.is_canceled() {
                continue; // F1
            }
            let tag = self.free.last().copied().unwrap_or(self.ends.len() as u64);
            match self.client.submit(call.kind, &call.body, tag) {
                Ok(_) => {
                    self.keep(tag, call.ended);
                    submitted = true;
                }
                Err(SubmitError::Full) if self.client.now() < until => {
                    self.waiting.push_front((call, until));
                    break;
                }
                Err(SubmitError::Full) => drop(call.ended.send(Err(CallError::NotSent))),
                Err(error) => drop(call.ended.send(Err(error.into()))),
            }
        }
        submitted
    }

    /// Who waits for `tag`, the last free one or a new one.
    fn keep(&mut self, tag: u64, ended: Ended) {
        if self.free.pop().is_none() {
            self.ends.push(Some(ended));
        } else if let Some(end) = usize::try_from(tag).ok().and_then(|at| self.ends.get_mut(at)) {
            *end = Some(ended);
        }
    }

    fn end(&mut self, completion: Completion) {
        let Completion { tag, result, .. } = completion;
        let end = usize::try_from(tag).ok().and_then(|at| self.ends.get_mut(at));
        if let Some(ended) = end.and_then(Option::take) {
            self.free.push(tag);
            // Nobody waits any more for a call that was dropped.
            let _ = ended.send(result);
        }
    }
}
