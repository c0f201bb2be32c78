//! The thread that performs the actions of [`hovercraft::leader_watch`], on a connection to the leader's `GET /watch`.

#[allow(unsafe_code, reason = "reads `TCP_INFO`")]
mod ffi;

use core::time::Duration;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

use crossbeam_channel::{self as channel, Receiver, Sender, TryRecvError};
use hovercraft::leader_watch::{self, Action, Evidence, Facts};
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

    /// The time on the node's clock.
    fn now(&self) -> Duration {
        self.handle.plan().udp.clock.now()
    }

    fn facts(&self, stream: Option<&TcpStream>) -> Facts {
        let mut facts = Facts::default();
        // An error counts as an acknowledgement, because it is no evidence.
        if let Some(state) = stream.and_then(|stream| ffi::tcp_state(stream).ok()) {
            facts.is_unacknowledged = !state.is_acknowledged;
            facts.round_trip_max = state.round_trip_max;
        }
        facts.heard = self.handle.boards().network.leader_heard();
        facts
    }

    /// Watches the leader of a term, until that term ends or the leader's address changes.
    fn watch(&self, term: Term, address: SocketAddr) {
        let election_min = self.handle.plan().group.timing.election_min;
        let mut watch = leader_watch::LeaderWatch::new(election_min);
        let (mut stream, mut logged, mut has_warned) = (None::<TcpStream>, None, false);
        let is_watched = &self.handle.boards().is_leader_watched;
        while self.lasts(term) {
            is_watched.store(stream.is_some(), Relaxed);
            match watch.poll(self.now(), self.facts(stream.as_ref())) {
                Action::Connect => match connect(address) {
                    Ok(connected) => {
                        stream = Some(connected);
                        watch.connected();
                    }
                    Err(error) => {
                        let is_refused = error.kind() == ErrorKind::ConnectionRefused;
                        if !watch.failed(self.now(), is_refused) {
                            continue;
                        }
                        if self.leader().is_some_and(|(_, now)| now != address) {
                            break;
                        }
                        if !core::mem::replace(&mut has_warned, true) {
                            warn!(
                                %address,
                                %error,
                                "cannot watch the leader through its admin port: a fail-over will wait for the \
                                 election timeout"
                            );
                        }
                    }
                },
                // A connection that cannot be written has ended, which the next wait finds.
                Action::Probe => drop(stream.as_ref().map(|mut stream| stream.write_all(b"\n"))),
                Action::Close => stream = None,
                Action::Hint(evidence) => {
                    self.handle.tell_network(NetworkQuestion::SuspectLeader(term, evidence));
                    if logged.replace(evidence) != Some(evidence) {
                        log(evidence, term, address);
                    }
                }
                Action::Wait(time) if stream.is_none() => thread::sleep(time.min(CHECK_EVERY)),
                Action::Wait(time) => {
                    if stream.take_if(|it| closes_within(it, time.min(CHECK_EVERY))).is_some() {
                        watch.closed(self.now());
                    }
                }
                other => unreachable!("{other:?} is not implemented"),
            }
        }
        is_watched.store(false, Relaxed);
    }
}

fn log(evidence: Evidence, term: Term, address: SocketAddr) {
    let term = term.to_wire();
    if evidence == Evidence::Exited {
        info!(%address, term, "the leader's process has ended");
    } else {
        info!(term, "the leader's host does not answer");
    }
}

/// Waits for the end of the connection. The leader sends nothing else, so whatever can be read ends the watch.
fn closes_within(stream: &TcpStream, time: Duration) -> bool {
    let timeout = Timespec::try_from(time).unwrap_or_default();
    poll(&mut [PollFd::new(stream, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0)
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
