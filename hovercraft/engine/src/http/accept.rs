//! Accepts connections and reads their requests on one thread, so that idle connections occupy no worker.
//!
//! Probes are answered on this thread too, so that busy workers cannot fail them. The first byte of a connection shows
//! whether it uses TLS. A second thread does the same work for those that do, after their handshakes.

use core::time::Duration;
use std::collections::VecDeque;
use std::io::{self, BufWriter, Read as _, Write as _};
use std::net::SocketAddr;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::thread::JoinHandle;
use std::time::Instant;

use crossbeam_channel::TryRecvError;
use hovercraft_tls::{Hello, Identities, Stream, begins_handshake};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::SockRef;

use super::handoff::{Arrivals, Handoff};
use crate::credentials::Credentials;
use crate::http::{self, Answer, Content, HEAD_MAX, Respond, Status, TIMEOUT, clear_text};

/// The limit on concurrent requests, not counting probes. Further requests get status 503.
pub(crate) const WORKERS_MAX: usize = 16;

/// Connections that have not sent a whole request yet. A new one displaces the oldest.
pub(crate) const WAITING_MAX: usize = 256;

/// Few at a time, so that a connection is read several times before a flood displaces it.
const ADMITTED_AT_ONCE: usize = WAITING_MAX / 16;

/// Open connections of `GET /watch`. A new one displaces the oldest, whose follower then connects again.
pub(crate) const WATCHES_MAX: usize = 32;

/// A connection whose request is incomplete.
struct Waiting {
    stream: Stream,
    /// The start of a TLS handshake, while it is incomplete.
    hello: Option<Hello>,
    head: Vec<u8>,
    deadline: Instant,
}

enum Progress {
    Incomplete,
    /// The head has arrived, including the empty line that ends it.
    Complete,
    Refused(Answer),
    /// It starts a TLS handshake, which this thread does not answer.
    Tls,
    Closed,
}

impl Waiting {
    fn read(&mut self, credentials: Option<&Credentials>) -> Progress {
        let mut chunk = [0; 4_096];
        if let Some(hello) = &mut self.hello {
            let identities =
                || credentials.map_or_else(Identities::default, Credentials::identities);
            match hello.read(&mut self.stream, identities) {
                Ok(()) => self.hello = None,
                Err(error) => {
                    credentials.inspect(|it| clear_text::count_refusal(it, &error));
                    let waits = error.kind() == io::ErrorKind::WouldBlock;
                    let waits = waits && Instant::now() < self.deadline;
                    return if waits { Progress::Incomplete } else { Progress::Closed };
                }
            }
        }
        loop {
            if self.head.is_empty() && !self.stream.is_encrypted() {
                match self.stream.socket().peek(&mut chunk[..1]) {
                    Ok(1) if begins_handshake(chunk[0]) => return Progress::Tls,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    _ => {}
                }
            }
            let len = match self.stream.read(&mut chunk) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Ok(0) | Err(_) => return Progress::Closed,
                Ok(len) => len,
            };
            let searched = self.head.len().saturating_sub(3);
            self.head.extend_from_slice(&chunk[..len]);
            let end = self.head[searched..].windows(4).position(|bytes| bytes == b"\r\n\r\n");
            let len = end.map_or(self.head.len(), |end| searched + end);
            if len > HEAD_MAX {
                return Progress::Refused(Answer::text(
                    Status::HeadTooLarge,
                    "the request headers exceed 16 KiB",
                ));
            }
            if end.is_some() {
                self.head.truncate(len + 4);
                return Progress::Complete;
            }
        }
        if Instant::now() < self.deadline {
            return Progress::Incomplete;
        }
        Progress::Refused(Answer::text(Status::RequestTimeout, "timed out waiting for the request"))
    }
}

struct Acceptor<R> {
    routes: Arc<R>,
    /// Oldest first.
    waiting: VecDeque<Waiting>,
    /// Oldest first. They only have to stay open for as long as this process lives.
    watches: VecDeque<Stream>,
    /// Counts the workers of both threads.
    workers: Arc<AtomicUsize>,
    /// The thread for TLS, from the first such connection on.
    handoff: Option<Handoff>,
}

/// Serves a non-blocking listener until `ending` is set and a connection comes.
pub(crate) fn serve<R: Respond>(listener: &TcpListener, routes: Arc<R>, ending: &AtomicBool) {
    let mut acceptor = Acceptor::new(routes, Arc::default());
    // The previous iteration may have accepted the connection that announces the end.
    while !ending.load(Ordering::Acquire) {
        let due = acceptor.wait(listener);
        if ending.load(Ordering::Acquire) {
            return;
        }
        acceptor.advance_all(due);
        for _ in 0..ADMITTED_AT_ONCE {
            match listener.accept() {
                Ok((socket, _)) => acceptor.admit(socket.into(), None),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // Out of file descriptors, or the like.
                Err(_) if acceptor.waiting.pop_front().is_some() => {}
                Err(_) => thread::sleep(Duration::from_millis(10)),
            }
        }
    }
}

/// A place among the [`WORKERS_MAX`].
struct Worker(Arc<AtomicUsize>);

impl Worker {
    fn take(count: &Arc<AtomicUsize>) -> Option<Self> {
        let worker = Self(Arc::clone(count));
        (count.fetch_add(1, Ordering::Relaxed) < WORKERS_MAX).then_some(worker)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<R: Respond> Acceptor<R> {
    fn new(routes: Arc<R>, workers: Arc<AtomicUsize>) -> Self {
        Self { routes, waiting: VecDeque::new(), watches: VecDeque::new(), workers, handoff: None }
    }

    /// Serves connections with TLS until their sender has ended.
    fn serve_tls(mut self, arrivals: &Arrivals) {
        loop {
            let due = self.wait(arrivals);
            self.advance_all(due);
            for _ in 0..ADMITTED_AT_ONCE {
                match arrivals.take() {
                    Ok(socket) => self.admit(socket, Some(Hello::default())),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                }
            }
        }
    }

    fn hand_off(&mut self, stream: Stream) {
        if self.handoff.is_none() {
            let (routes, workers) = (Arc::clone(&self.routes), Arc::clone(&self.workers));
            let started = Handoff::start(move |it| Self::new(routes, workers).serve_tls(&it));
            let warn = |error: &io::Error| tracing::warn!(%error, "cannot serve TLS");
            self.handoff = started.inspect_err(warn).ok();
        }
        if let Some(handoff) = &self.handoff {
            handoff.pass(stream);
        }
    }

    /// Sleeps until there is something to do. Returns for each waiting connection whether it is readable or late.
    fn wait(&self, listener: &impl AsFd) -> Vec<bool> {
        let streams = self.waiting.iter().map(|one| PollFd::new(&one.stream, PollFlags::IN));
        let mut files: Vec<_> = streams.chain([PollFd::new(listener, PollFlags::IN)]).collect();
        let left = self
            .waiting
            .front()
            .map(|first| first.deadline.saturating_duration_since(Instant::now()));
        // An interrupted wait just ends early.
        let _ = poll(&mut files, left.and_then(|left| Timespec::try_from(left).ok()).as_ref());
        let now = Instant::now();
        let due = self.waiting.iter().zip(&files);
        due.map(|(one, file)| !file.revents().is_empty() || one.deadline <= now).collect()
    }

    fn advance_all(&mut self, due: Vec<bool>) {
        for (connection, is_due) in core::mem::take(&mut self.waiting).into_iter().zip(due) {
            if is_due {
                self.advance(connection);
            } else {
                self.waiting.push_back(connection);
            }
        }
    }

    fn admit(&mut self, stream: Stream, hello: Option<Hello>) {
        if stream.socket().set_nonblocking(true).is_ok() {
            let deadline = Instant::now() + TIMEOUT;
            self.advance(Waiting { stream, hello, head: Vec::new(), deadline });
        }
        if self.waiting.len() > WAITING_MAX {
            self.waiting.pop_front();
        }
    }

    fn advance(&mut self, mut connection: Waiting) {
        match connection.read(self.routes.credentials()) {
            Progress::Incomplete => self.waiting.push_back(connection),
            Progress::Complete => self.dispatch(connection),
            Progress::Refused(answer) => http::refuse(connection.stream, &answer),
            Progress::Tls => self.hand_off(connection.stream),
            Progress::Closed => {}
        }
    }

    fn keep_watch(&mut self, mut stream: Stream) {
        // A follower sends a few bytes, which only the kernel has to acknowledge.
        self.watches.retain_mut(|watch| match watch.read(&mut [0; 64]) {
            Ok(len) => len > 0,
            Err(error) => error.kind() == io::ErrorKind::WouldBlock,
        });
        if self.watches.len() == WATCHES_MAX {
            self.watches.pop_front();
        }
        let written =
            http::write_head(&mut BufWriter::new(&mut stream), Status::Ok, Content::Text, &[]);
        if written.and_then(|()| stream.flush()).is_ok() {
            // After a quick answer Linux would delay its next acknowledgement by 40 ms.
            let _ = SockRef::from(&stream).set_tcp_quickack(true);
            self.watches.push_back(stream);
        }
    }

    fn dispatch(&mut self, Waiting { stream, head, .. }: Waiting) {
        if http::is_watch(&head) {
            return self.keep_watch(stream);
        }
        if let Some(credentials) = self.routes.credentials().filter(|_| !stream.is_encrypted())
            && let Err(refused) = clear_text::admit(credentials, &head)
        {
            return http::refuse(stream, &refused);
        }
        if let Some(gateway) = self.routes.gateway().filter(|_| http::is_for_gateway(&head)) {
            return gateway.serve(stream);
        }
        if http::is_probe(&head) {
            return http::answer(stream, &head, &*self.routes);
        }
        let Some(worker) = Worker::take(&self.workers) else {
            let answer =
                Answer::text(Status::ServiceUnavailable, "too many concurrent requests, try again");
            return http::refuse(stream, &answer);
        };
        let routes = Arc::clone(&self.routes);
        let started = thread::Builder::new().name("hc-admin-answer".to_owned()).spawn(move || {
            if stream.socket().set_nonblocking(false).is_ok() {
                http::answer(stream, &head, &*routes);
            }
            drop(worker);
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start a thread for an admin request");
        }
    }
}

/// An admin endpoint. Dropping it stops the listener. Requests in flight still get their responses.
#[derive(Debug)]
pub struct Admin {
    address: SocketAddr,
    ending: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Admin {
    /// Serves `listener` with any set of routes.
    ///
    /// # Errors
    ///
    /// The listener cannot be configured, or the thread cannot be started.
    pub fn serve(listener: TcpListener, routes: impl Respond) -> io::Result<Self> {
        Self::serve_shared(listener, Arc::new(routes))
    }

    pub(crate) fn serve_shared(
        listener: TcpListener,
        routes: Arc<impl Respond>,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let ending = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&ending);
        let thread = thread::Builder::new().name("hc-admin".to_owned());
        let thread = thread.spawn(move || serve(&listener, routes, &ends))?;
        Ok(Self { address, ending, thread: Some(thread) })
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        self.ending.store(true, Ordering::Release);
        // A connection wakes the thread that waits for one.
        let woken = TcpStream::connect_timeout(&self.address, Duration::from_secs(1)).is_ok();
        if let Some(thread) = self.thread.take().filter(|_| woken) {
            // The thread has no result.
            let _ = thread.join();
        }
    }
}
