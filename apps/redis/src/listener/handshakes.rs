//! Accepts TLS clients and runs their handshakes on a separate thread, so that signatures never delay commands.
//!
//! Invariants:
//! - H1. No handshake blocks the thread, and none lasts longer than [`TIMEOUT`].
//! - H2. Unfinished handshakes of a listener hold at most a quarter of the process's file descriptors. At that limit, a
//!   new client replaces the oldest one as soon as that has had [`GRACE`].

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use app_common::proxy::{prepare_client, prepare_listener};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, eventfd};
use rustix::process::{Resource, getrlimit};
use rustls::{ServerConnection, StreamOwned};
use stdio::eprintln;

use crate::stream::{TlsStream, is_transient};
use crate::tls::{self, Tls};

const TIMEOUT: Duration = Duration::from_secs(10);
const GRACE: Duration = Duration::from_secs(1);
const PENDING_MAX: usize = 10_000;
/// How often the thread checks timeouts and retries `accept`, while it has a reason to.
const TICK: Duration = Duration::from_millis(50);
/// The log gets at most one line about failures in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Epoll tokens. Handshakes have the numbers between them.
const LISTENER: u64 = 0;
const STOP: u64 = u64::MAX;

/// The first byte that a TLS client sends.
const HANDSHAKE_RECORD: u8 = 22;

/// The thread's handle. Its descriptor has an edge-triggered event for each finished handshake.
#[derive(Debug)]
pub(super) struct Handshakes {
    finished: Receiver<Box<TlsStream>>,
    has_finished: Arc<OwnedFd>,
    stop: OwnedFd,
    thread: Option<JoinHandle<()>>,
}

fn signal(event: impl AsFd) {
    // It fails only if the 64-bit counter is full.
    #[allow(clippy::host_endian_bytes, reason = "the kernel reads it")]
    let _ = rustix::io::write(event, &1_u64.to_ne_bytes());
}

impl Handshakes {
    pub(super) fn start(listener: TcpListener, tls: Tls) -> io::Result<Self> {
        prepare_listener(&listener)?;
        let event = || eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
        let (has_finished, stop) = (Arc::new(event()?), event()?);
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let edge = EventFlags::IN | EventFlags::ET;
        epoll::add(&epoll, &listener, EventData::new_u64(LISTENER), edge)?;
        epoll::add(&epoll, &stop, EventData::new_u64(STOP), edge)?;
        let files = getrlimit(Resource::Nofile).current.and_then(|it| usize::try_from(it).ok());
        let (sender, finished) = mpsc::channel();
        let worker = Worker {
            listener,
            epoll,
            tls,
            pending: BTreeMap::new(),
            pending_max: files.map_or(PENDING_MAX, |files| (files / 4).clamp(1, PENDING_MAX)),
            last_id: LISTENER,
            finished: sender,
            has_finished: Arc::clone(&has_finished),
            logged_at: None,
            unlogged: 0,
        };
        let thread = thread::Builder::new().name("hc-redis-tls".into()).spawn(|| worker.run())?;
        Ok(Self { finished, has_finished, stop, thread: Some(thread) })
    }

    pub(super) fn take_finished(&self) -> impl Iterator<Item = Box<TlsStream>> {
        self.finished.try_iter()
    }
}

impl AsFd for Handshakes {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.has_finished.as_fd()
    }
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        signal(&self.stop);
        self.thread.take().map(JoinHandle::join);
    }
}

struct Handshake {
    stream: Box<TlsStream>,
    peer: SocketAddr,
    began: Instant,
    has_input: bool,
    interest: EventFlags,
}

enum Progress {
    Waits(EventFlags),
    Finished,
    /// The client left without sending anything, as a load balancer's health check does.
    Left,
}

impl Handshake {
    /// Reads at most once, so that a client that keeps sending cannot hold the thread.
    fn advance(&mut self) -> Result<Progress, String> {
        let StreamOwned { conn, sock } = &mut *self.stream;
        if !self.has_input {
            let mut first = [0];
            match sock.peek(&mut first) {
                Err(error) if is_transient(&error) => return Ok(Progress::Waits(EventFlags::IN)),
                Ok(0) | Err(_) => return Ok(Progress::Left),
                Ok(_) if first == [HANDSHAKE_RECORD] => self.has_input = true,
                Ok(_) => {
                    return Err(
                        "the client does not use TLS. Use `redis-cli --tls` or a rediss:// URL"
                            .into(),
                    );
                }
            }
        }
        match conn.read_tls(sock) {
            Ok(0) => {
                return Err("the client closed the connection. Check that it trusts the proxy's \
                            certificate"
                    .into());
            }
            Err(error) if !is_transient(&error) => return Err(error.to_string()),
            Ok(_) | Err(_) => {}
        }
        let processed = conn.process_new_packets().map(drop);
        // After an error this sends the alert that tells the client why.
        let sent = send(conn, sock);
        processed.map_err(|error| tls::explain(&error))?;
        sent.map_err(|error| error.to_string())?;
        Ok(match (conn.is_handshaking(), conn.wants_write()) {
            (false, _) => Progress::Finished,
            (true, true) => Progress::Waits(EventFlags::OUT),
            (true, false) => Progress::Waits(EventFlags::IN),
        })
    }
}

fn send(tls: &mut ServerConnection, socket: &mut TcpStream) -> io::Result<()> {
    while tls.wants_write() {
        match tls.write_tls(socket) {
            Err(error) if is_transient(&error) => break,
            written => drop(written?),
        }
    }
    Ok(())
}

struct Worker {
    listener: TcpListener,
    epoll: OwnedFd,
    tls: Tls,
    /// By number, so the oldest is first.
    pending: BTreeMap<u64, Handshake>,
    pending_max: usize,
    last_id: u64,
    finished: Sender<Box<TlsStream>>,
    has_finished: Arc<OwnedFd>,
    logged_at: Option<Instant>,
    /// Failures since the last log line.
    unlogged: u64,
}

impl Worker {
    fn run(mut self) {
        let (mut events, mut has_backlog) = (Vec::with_capacity(256), false);
        loop {
            let tick = TICK.try_into().ok().filter(|_| has_backlog || !self.pending.is_empty());
            events.clear();
            // With a valid descriptor, only a signal makes this fail.
            let _ = epoll::wait(&self.epoll, spare_capacity(&mut events), tick.as_ref());
            for event in &events {
                match event.data.u64() {
                    STOP => return,
                    LISTENER => has_backlog = true,
                    id => self.advance(id),
                }
            }
            while self.oldest_exceeds(TIMEOUT) {
                self.drop_oldest(&format!("it took more than {} s", TIMEOUT.as_secs()));
            }
            has_backlog = has_backlog && !self.accept();
        }
    }

    fn oldest_exceeds(&self, age: Duration) -> bool {
        self.pending.first_key_value().is_some_and(|(_, oldest)| oldest.began.elapsed() > age)
    }

    fn drop_oldest(&mut self, why: &str) {
        if let Some((_, oldest)) = self.pending.pop_first() {
            self.log_failure(oldest.peer, why);
        }
    }

    /// Returns whether all waiting clients were accepted.
    fn accept(&mut self) -> bool {
        loop {
            let is_full = self.pending.len() >= self.pending_max;
            if is_full && !self.oldest_exceeds(GRACE) {
                return false;
            }
            match self.listener.accept() {
                Ok((socket, peer)) => {
                    if is_full {
                        self.drop_oldest("it was the oldest of too many unfinished handshakes");
                    }
                    if let Err(error) = self.begin(socket, peer) {
                        self.log_failure(peer, &error.to_string());
                    }
                }
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Err(error) => {
                    self.log(format_args!(
                        "cannot accept more TLS clients, so new connections wait: {error}. See \
                         `ulimit -Hn`"
                    ));
                    return false;
                }
            }
        }
    }

    fn begin(&mut self, socket: TcpStream, peer: SocketAddr) -> io::Result<()> {
        prepare_client(&socket)?;
        let tls = ServerConnection::new(self.tls.config()).map_err(io::Error::other)?;
        self.last_id += 1;
        let interest = EventFlags::IN;
        epoll::add(&self.epoll, &socket, EventData::new_u64(self.last_id), interest)?;
        let (stream, began) = (Box::new(StreamOwned::new(tls, socket)), Instant::now());
        let handshake = Handshake { stream, peer, began, has_input: false, interest };
        self.pending.insert(self.last_id, handshake);
        Ok(())
    }

    fn advance(&mut self, id: u64) {
        let Some(mut handshake) = self.pending.remove(&id) else { return };
        let (progress, peer) = (handshake.advance(), handshake.peer);
        let socket = &handshake.stream.sock;
        let registered = match progress {
            Ok(Progress::Waits(interest)) if interest == handshake.interest => Ok(()),
            Ok(Progress::Waits(interest)) => {
                epoll::modify(&self.epoll, socket, EventData::new_u64(id), interest)
            }
            _ => epoll::delete(&self.epoll, socket),
        };
        match registered.map_err(|error| error.to_string()).and(progress) {
            Ok(Progress::Waits(interest)) => {
                self.pending.insert(id, Handshake { interest, ..handshake });
            }
            Ok(Progress::Finished) => {
                let _ = self.finished.send(handshake.stream);
                signal(&self.has_finished);
            }
            Ok(Progress::Left) => {}
            Err(why) => self.log_failure(peer, &why),
        }
    }

    fn log_failure(&mut self, peer: SocketAddr, why: &str) {
        self.log(format_args!("the TLS handshake with {peer} failed: {why}"));
    }

    fn log(&mut self, line: std::fmt::Arguments<'_>) {
        if self.logged_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            self.unlogged += 1;
            return;
        }
        self.logged_at = Some(Instant::now());
        match core::mem::take(&mut self.unlogged) {
            0 => eprintln!("hovercraft-redis: {line}"),
            count => eprintln!("hovercraft-redis: {line} ({count} earlier failures not shown)"),
        }
    }
}
