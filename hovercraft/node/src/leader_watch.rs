//! Detects the death of the leader's process (design HC19), on a thread of its own.
//!
//! A follower keeps a connection to `GET /watch` of the leader's admin port. When a process dies, its kernel closes
//! that connection, whatever back end carries the data. A proxy or a busy admin port may close it too. The evidence is
//! therefore that the connection ends and a new one is refused. A silent host gives no evidence.

use core::time::Duration;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Instant;

use crossbeam::channel::{self, Receiver, Sender, TryRecvError};
use raft_core::ids::Term;
use socket2::{SockRef, TcpKeepalive};
use tracing::{info, warn};

use crate::handle::Handle;
use crate::questions::NetworkQuestion;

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
        let leader = self.handle.boards().network.read().get("leader");
        if [0, self.handle.plan().member.id.number().into()].contains(&leader) {
            return None;
        }
        self.handle.ask_network(NetworkQuestion::LeaderAdmin).ok()?
    }

    fn lasts(&self, term: Term) -> bool {
        self.is_running() && self.handle.boards().network.read().get("term") <= term.to_wire()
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
        let useful_for = self.handle.plan().group.timing.election_min;
        let (mut closed, mut pause, mut has_warned) = (None::<Instant>, FIRST_PAUSE, false);
        while self.lasts(term) {
            match connect(address) {
                Ok(stream) => {
                    self.wait_until_closed(term, &stream);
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
                    self.give_hints(term, useful_for);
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

    fn wait_until_closed(&self, term: Term, mut stream: &TcpStream) {
        let is_watched = &self.handle.boards().is_leader_watched;
        is_watched.store(true, Relaxed);
        let is_open = |error: io::Error| {
            matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
        };
        while self.lasts(term) && stream.read(&mut [0]).is_err_and(is_open) {}
        is_watched.store(false, Relaxed);
    }

    /// Repeats the hint, because a pre-vote can be lost, and the leader's last appends can arrive after it.
    fn give_hints(&self, term: Term, useful_for: Duration) {
        let mut pause = FIRST_PAUSE;
        while self.lasts(term) && pause < useful_for {
            self.handle.tell_network(NetworkQuestion::SuspectLeader(term));
            self.pause(term, pause);
            pause *= 2;
        }
    }
}

/// Opens a watch. Reads from it time out after [`CHECK_EVERY`].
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
    stream.set_read_timeout(Some(CHECK_EVERY))?;
    Ok(stream)
}
