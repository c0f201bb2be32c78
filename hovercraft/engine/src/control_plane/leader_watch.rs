//! Detects the death of the leader's process or host (design HC19), on a thread of its own.
//!
//! A follower keeps a connection to `GET /watch` of the leader's admin port. When a process dies, its kernel closes
//! that connection, whatever back end carries the data. A proxy or a busy admin port may close it too. The evidence is
//! therefore that the connection ends and a new one is refused.
//!
//! A silent host closes nothing. When heartbeats have stopped, the follower sends one byte on the connection as a
//! probe. The kernel of a busy or stopped process acknowledges it, also when its accept queue is full. The evidence is
//! that neither the acknowledgement nor a heartbeat arrives.

#[allow(unsafe_code, reason = "reads `TCP_INFO`")]
mod ffi;

use core::time::Duration;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Instant;

use crossbeam::channel::{self, Receiver, Sender, TryRecvError};
use raft_core::ids::Term;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{SockRef, TcpKeepalive};
use tracing::{info, warn};

use super::handle::Handle;
use crate::data_path::questions::NetworkQuestion;

/// How often the thread checks whether the term has changed.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// How long the leader may take to accept a connection, and to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps firewalls from forgetting the idle connection.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Pauses between hints, and between attempts to connect, double from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// A pause that only repeated failures reach.
const WARN_AT: Duration = Duration::from_secs(1);

/// A probe is sent after this share of `election_min` without a heartbeat, which is at least 1.5 heartbeat intervals.
const PROBE_AFTER_PERCENT: u32 = 50;

/// The shortest wait for its acknowledgement. The rest of `election_min` is left for ranking the candidates (HC19b).
const PROBE_TIMEOUT_PERCENT: u32 = 35;

/// Probes on one connection. Linux acknowledges only the first 16 segments without delay.
const PROBES_MAX: u32 = 8;

/// The longest head of an answer, in bytes.
const HEAD_MAX: usize = 1_024;

/// The thread ends soon after this value is dropped.
#[derive(Debug)]
pub(crate) struct LeaderWatch {
    _thread: Sender<()>,
}

impl LeaderWatch {
    pub(crate) fn start(handle: Handle) -> io::Result<Self> {
        let (end, ended) = channel::bounded(0);
        let watcher = Watcher { handle, ended };
        thread::Builder::new().name("hc-watch".to_owned()).spawn(move || watcher.run())?;
        Ok(Self { _thread: end })
    }
}

struct Watcher {
    handle: Handle,
    ended: Receiver<()>,
}

impl Watcher {
    fn run(&self) {
        while self.is_running() {
            match self.leader() {
                Some((term, address)) => self.watch(term, address),
                None => thread::sleep(CHECK_EVERY),
            }
        }
    }

    fn is_running(&self) -> bool {
        self.ended.try_recv() == Err(TryRecvError::Empty)
    }

    fn leader(&self) -> Option<(Term, SocketAddr)> {
        // The board wakes no other thread.
        let leader = self.handle.boards().network.get("leader");
        if [0, self.handle.plan().member.id.number().into()].contains(&leader) {
            return None;
        }
        self.handle.ask_network(NetworkQuestion::LeaderAdmin).ok()?
    }

    fn lasts(&self, term: Term) -> bool {
        self.is_running() && self.handle.boards().network.get("term") <= term.to_wire()
    }

    fn election_min(&self) -> Duration {
        self.handle.plan().group.timing.election_min
    }

    /// The time of the last heartbeat, on the node's clock.
    fn heard(&self) -> Option<Duration> {
        self.handle.boards().network.leader_heard()
    }

    /// Sleeps, unless the term ends first.
    fn pause(&self, term: Term, pause: Duration) {
        let end = Instant::now() + pause;
        while self.lasts(term)
            && let Some(left) = end.checked_duration_since(Instant::now())
        {
            thread::sleep(left.min(CHECK_EVERY));
        }
    }

    /// Watches the leader of a term, until that term ends or the leader's address changes.
    fn watch(&self, term: Term, address: SocketAddr) {
        let useful_for = self.election_min();
        let (mut closed, mut pause, mut has_warned) = (None::<Instant>, FIRST_PAUSE, false);
        while self.lasts(term) {
            match connect(address) {
                Ok(stream) => {
                    let is_watched = &self.handle.boards().is_leader_watched;
                    is_watched.store(true, Relaxed);
                    self.keep_open(term, &stream);
                    is_watched.store(false, Relaxed);
                    let before = closed.replace(Instant::now());
                    // A peer that closes every connection at once must not keep this thread busy.
                    if before.is_some_and(|at| at.elapsed() < CHECK_EVERY) {
                        self.pause(term, CHECK_EVERY);
                    }
                    pause = FIRST_PAUSE;
                    continue;
                }
                Err(error)
                    if error.kind() == ErrorKind::ConnectionRefused
                        && closed.take().is_some_and(|at| at.elapsed() < useful_for) =>
                {
                    self.give_hints(term, || NetworkQuestion::SuspectLeader(term));
                    info!(%address, term = term.to_wire(), "the leader's process has ended");
                }
                Err(_) if pause < WARN_AT => {}
                Err(_) if self.leader().is_some_and(|(_, now)| now != address) => return,
                Err(error) if !core::mem::replace(&mut has_warned, true) => warn!(
                    %address,
                    %error,
                    "cannot watch the leader through its admin port: a fail-over will wait for the election timeout"
                ),
                Err(_) => {}
            }
            self.pause(term, pause);
            pause = (2 * pause).min(LONGEST_PAUSE);
        }
    }

    /// Probes the leader's host once in each gap between heartbeats that is too long. Returns when the term or the
    /// connection ends, or when the connection has to be replaced.
    fn keep_open(&self, term: Term, stream: &TcpStream) {
        let probe_after = self.election_min() * PROBE_AFTER_PERCENT / 100;
        let (mut probed, mut probes) = (None, 0);
        while self.lasts(term) {
            let mut wait = probe_after;
            if let Some(heard) = self.heard().filter(|&heard| Some(heard) != probed) {
                // Heartbeats without an acknowledgement mean that the admin network has failed.
                if probes == PROBES_MAX || (probes > 0 && !is_acknowledged(stream)) {
                    // The heartbeat may be that of a new leader, whose term is published a little later.
                    closes_within(stream, CHECK_EVERY);
                    return;
                }
                wait = (heard + probe_after).saturating_sub(self.handle.plan().udp.clock.now());
                if wait.is_zero() {
                    (probed, probes) = (Some(heard), probes + 1);
                    if self.is_silent(term, stream, heard) {
                        info!(term = term.to_wire(), "the leader's host does not answer");
                        self.give_hints(term, || NetworkQuestion::SuspectSilentLeader(term, heard));
                    }
                }
            }
            if closes_within(stream, wait.min(CHECK_EVERY)) {
                return;
            }
        }
    }

    /// Sends a probe. Returns whether its timeout passes with no acknowledgement, and with no heartbeat after `heard`.
    fn is_silent(&self, term: Term, mut stream: &TcpStream, heard: Duration) -> bool {
        let Ok(state) = stream.write_all(b"\n").and_then(|()| ffi::tcp_state(stream)) else {
            return false;
        };
        let timeout = self.election_min() * PROBE_TIMEOUT_PERCENT / 100;
        let end = Instant::now() + timeout.max(state.round_trip_max);
        loop {
            // The clock is read first, so that a stall of this thread cannot hide an answer.
            let left = end.saturating_duration_since(Instant::now());
            if is_acknowledged(stream) || self.heard() != Some(heard) || !self.lasts(term) {
                return false;
            }
            if left.is_zero() {
                return true;
            }
            if closes_within(stream, left.min(CHECK_EVERY)) {
                return false;
            }
        }
    }

    /// Repeats the hint, because a pre-vote can be lost, and the leader's last appends can arrive after it.
    fn give_hints(&self, term: Term, hint: impl Fn() -> NetworkQuestion) {
        let mut pause = FIRST_PAUSE;
        while self.lasts(term) && pause < self.election_min() {
            self.handle.tell_network(hint());
            self.pause(term, pause);
            pause *= 2;
        }
    }
}

/// Waits for the end of the connection. The leader sends nothing else, so whatever can be read ends the watch.
fn closes_within(stream: &TcpStream, time: Duration) -> bool {
    let timeout = Timespec::try_from(time).unwrap_or_default();
    poll(&mut [PollFd::new(stream, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0)
}

/// An error counts as an acknowledgement, because it is no evidence.
fn is_acknowledged(stream: &TcpStream) -> bool {
    ffi::tcp_state(stream).map_or(true, |state| state.is_acknowledged)
}

/// Opens a watch.
fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
    stream.write_all(format!("GET /watch HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let (mut head, mut len) = ([0; HEAD_MAX], 0);
    while len < HEAD_MAX && !head[..len].ends_with(b"\r\n\r\n") {
        match stream.read(&mut head[len..])? {
            0 => break,
            more => len += more,
        }
    }
    if !head.starts_with(b"HTTP/1.1 200 ") {
        return Err(io::Error::other("it does not offer /watch, and may run an earlier release"));
    }
    Ok(stream)
}
