//! A single-node server for tests, with sessions, standard R2P2 and fault injection. It needs the feature
//! `test-server`.
//!
//! It runs a service on its own thread, behind r2p2's server endpoint on a loopback socket. To a client it looks like a
//! group that orders every request at once. Each executed request gets its own log index, except in mode
//! `unreplicated`. A duplicate gets the cached reply, and an unknown session is refused. An ordered session's
//! requests are executed in the order of their numbers.
//!
//! Log time starts at 0 and advances as in a cluster. [`TestServer::let_pass`] lets a lease expire without waiting.
//!
//! The service may be the `Runtime` of a state machine. It then gets callers and session events, and its timers fire as
//! log time passes. The server does not serve listeners.
//!
//! [`Faults`] affect every n-th request, so tests are deterministic.

use core::net::SocketAddr;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use dataplane::backend::Queue;
use dataplane::udp::{Udp, UdpConfig};
use hovercraft_config::{Cluster, Mode};
use r2p2::answer::AnswerForm;
use r2p2::buffer::Pool;
use r2p2::header::Policy;
use r2p2::opening::OpeningReply;
use r2p2::ordered;
use r2p2::reassembly::Request;
use r2p2::refusal::{Reason, Refusal};
use r2p2::request_id::RequestId;
use r2p2::server::{Server, ServerConfig};
use r2p2::service::events::{Caller, Event};
use r2p2::service::{Context, Outcome, Reply, Service};
use socket2::{Domain, Socket, Type};

mod machine;

/// The ID of the cluster.
const CLUSTER: u64 = 0xC1 << 56;

/// The expiry that a session is granted if sessions do not expire.
const NOMINAL_EXPIRY_MS: u32 = 60_000;

/// The thread's longest wait, which bounds the delay of stopping it.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// Longest reply.
const REPLY_MAX: usize = 1 << 20;

/// The largest window that a cluster allows.
const ORDERED_WINDOW_MAX: u32 = 32_768;

/// The multicast port in mode `hovercraft`. Each server has its own multicast address.
const GROUP_PORT: u16 = 17_800;

/// Faults to inject, and counters. A fault with the value n affects every n-th request. 0 disables it.
#[derive(Debug, Default)]
pub struct Faults {
    /// The request is lost before it is executed.
    pub lose_request_every: AtomicU64,
    /// The request is executed, and its reply is lost.
    pub lose_answer_every: AtomicU64,
    /// The request is refused for overload (NACK) and not executed.
    pub refuse_every: AtomicU64,
    /// Every reply is sent twice.
    pub answer_twice: AtomicBool,
    /// The server ignores all packets.
    pub silent: AtomicBool,
    /// All sessions expire, once.
    pub forget_sessions: AtomicBool,
    /// The number of complete requests received, including duplicates.
    pub requests: AtomicU64,
    /// The number of requests executed. A retried request counts once.
    pub executed: AtomicU64,
    /// The maximum number of open sessions. 0 means no limit.
    pub sessions_max: AtomicU64,
    /// Sessions opened.
    pub opened: AtomicU64,
    /// Sessions closed.
    pub closed: AtomicU64,
}

/// A test server. It stops when it is dropped.
#[derive(Debug)]
pub struct TestServer {
    mode: Mode,
    address: SocketAddr,
    group: SocketAddr,
    /// Reserves the admin port, and refuses connections. A listener must not reach another program there.
    admin: (Socket, u16),
    faults: Arc<Faults>,
    controls: Arc<Controls>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// What a test changes while the server runs.
#[derive(Debug, Default)]
struct Controls {
    /// Log time that was skipped, in microseconds.
    ahead_us: AtomicU64,
    needs_upgrade: AtomicBool,
    /// 0 if sessions do not expire.
    session_expiry_ms: AtomicU32,
}

/// The next number to execute, and the requests that came before a predecessor.
struct OrderedSession {
    expected: u64,
    early: BTreeMap<u64, Request>,
}

struct Serving {
    server: Server,
    service: Box<dyn Service + Send>,
    faults: Arc<Faults>,
    controls: Arc<Controls>,
    /// The last stamp.
    log_time_us: u64,
    window: u32,
    mode: Mode,
    /// The log time of each session's last request.
    sessions: BTreeMap<u64, u64>,
    /// The log index and the reply of each opening, by nonce. A retry must not open a second session.
    openings: BTreeMap<u64, (u64, OpeningReply)>,
    /// The ordered ones among the sessions.
    ordered: BTreeMap<u64, OrderedSession>,
    /// Index, outcome and reply of everything executed.
    kept: BTreeMap<RequestId, (u64, Outcome, Vec<u8>)>,
    index: u64,
    /// The requests that count for faults: all except duplicates and those that open or close a session.
    fault_candidates: u64,
    reply: Vec<u8>,
}

impl TestServer {
    /// Starts a server on a free port of 127.0.0.1. In mode `hovercraft` it also joins a multicast group.
    ///
    /// A state machine starts with empty settings, and with the highest version that accepts them.
    ///
    /// # Panics
    ///
    /// If the socket cannot be opened, or a state machine needs settings. Use [`Self::start_machine`] for that.
    #[must_use]
    pub fn start(mode: Mode, mut service: Box<dyn Service + Send>, window: u32) -> Self {
        if service.machine_info().is_some()
            && let Err(reason) = machine::configure(&mut *service, None, "")
        {
            panic!("{reason}. Pass settings to `TestServer::start_machine`");
        }
        Self::spawn(mode, service, window)
    }

    /// Like [`Self::start`], for the `Runtime` of a state machine with this version and these settings.
    ///
    /// # Panics
    ///
    /// If the socket cannot be opened, or the service is not a state machine that accepts the version and the settings.
    #[must_use]
    pub fn start_machine(
        mode: Mode,
        mut service: Box<dyn Service + Send>,
        window: u32,
        version: u16,
        settings: &str,
    ) -> Self {
        if let Err(reason) = machine::configure(&mut *service, Some(version), settings) {
            panic!("{reason}");
        }
        Self::spawn(mode, service, window)
    }

    #[allow(clippy::expect_used, reason = "for tests, which fail by panicking")]
    fn spawn(mode: Mode, service: Box<dyn Service + Send>, window: u32) -> Self {
        // No other server has this port, so none has this multicast address.
        let admin = reserve_port().expect("a free TCP port");
        let [high, low] = admin.1.to_be_bytes();
        let group = SocketAddr::from(([239, 77, high, low], GROUP_PORT));
        let groups = if mode == Mode::Hovercraft { vec![group] } else { Vec::new() };
        let config = UdpConfig::new(SocketAddr::from(([127, 0, 0, 1], 0)));
        let queue = Udp::open(UdpConfig { groups, ..config }).expect("a socket on loopback");
        let (address, stop) = (queue.own(), Arc::new(AtomicBool::new(false)));
        let (faults, controls) = (Arc::new(Faults::default()), Arc::new(Controls::default()));
        let mut serving = Serving {
            server: Server::new(ServerConfig::default(), 1),
            service,
            faults: Arc::clone(&faults),
            controls: Arc::clone(&controls),
            log_time_us: 0,
            window,
            mode,
            sessions: BTreeMap::new(),
            openings: BTreeMap::new(),
            ordered: BTreeMap::new(),
            kept: BTreeMap::new(),
            index: 0,
            fault_candidates: 0,
            reply: Vec::new(),
        };
        let stopping = Arc::clone(&stop);
        let thread = thread::spawn(move || serving.run(queue, &stopping));
        Self { mode, address, group, admin, faults, controls, stop, thread: Some(thread) }
    }

    /// The faults to inject, and the counters.
    #[must_use]
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Advances log time by `time`, before the next request. Timers that become due fire within milliseconds.
    pub fn let_pass(&self, time: Duration) {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.controls.ahead_us.fetch_add(time_us, Relaxed);
    }

    /// Lets sessions expire after this much log time without a request. By default they never expire. Call it before
    /// clients connect, because they learn the expiry with their session.
    pub fn set_session_expiry(&self, expiry: Duration) {
        let expiry_ms = u32::try_from(expiry.as_millis()).unwrap_or(u32::MAX);
        self.controls.session_expiry_ms.store(expiry_ms.max(1), Relaxed);
    }

    /// Sets whether the server opens ordered sessions, which is the default. With `false` it replies to a request for
    /// one like a cluster that needs `hovercraft-ctl upgrade`.
    pub fn set_upgraded(&self, is_upgraded: bool) {
        self.controls.needs_upgrade.store(!is_upgraded, Relaxed);
    }

    /// The address that the server listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// A cluster.ron for this server. In mode `raft`, the nonexistent members in `before` are listed first.
    #[must_use]
    pub fn config(&self, before: &[SocketAddr]) -> String {
        let mode = match self.mode {
            Mode::Unreplicated => "unreplicated",
            Mode::Raft => "raft",
            Mode::Hovercraft => "hovercraft",
        };
        let members: String = (1_u16..)
            .zip(before.iter().chain([&self.address]))
            .map(|(id, data)| {
                format!("(id: {id}, data: \"{data}\", admin: \"127.0.0.{id}:{}\"), ", self.admin.1)
            })
            .collect();
        let multicast = match self.mode {
            Mode::Hovercraft => format!("multicast: \"{}\", ", self.group),
            Mode::Unreplicated | Mode::Raft => String::new(),
        };
        // The server forgets nothing, so sessionless clients may retry for as long as a busy machine needs.
        let limits = "limits: (plain_window: \"30s\", session_expiry: \"5min\"), ";
        format!(
            "(groups: [(name: \"test\", mode: {mode}, {multicast}{limits}members: [{members}])])"
        )
    }

    /// The validated form of [`Self::config`].
    ///
    /// # Panics
    ///
    /// If the configuration is invalid.
    #[must_use]
    #[allow(clippy::expect_used, reason = "for tests, which fail by panicking")]
    pub fn cluster(&self, before: &[SocketAddr]) -> Cluster {
        let mut cluster = Cluster::from_str_at(Path::new("test.ron"), &self.config(before))
            .expect("a valid configuration");
        // This server's service has no name, so the client of any typed service may call it.
        cluster.groups[0].service.clear();
        cluster
    }
}

fn reserve_port() -> std::io::Result<(Socket, u16)> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from(([0, 0, 0, 0], 0)).into())?;
    let port = socket.local_addr()?.as_socket().map_or(0, |address| address.port());
    Ok((socket, port))
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic of the service was already printed, and the test gets no replies.
            let _ = thread.join();
        }
    }
}

impl Serving {
    fn run(&mut self, mut queue: Udp, stop: &AtomicBool) {
        let mut requests = Vec::new();
        while !stop.load(Relaxed) {
            let now = queue.now();
            let (server, silent) = (&mut self.server, &self.faults.silent);
            let received = queue.receive(&mut |packet| {
                // Checked for each packet, so that a packet sent after the flag was set is never processed.
                if !silent.load(Relaxed) {
                    requests.extend(server.receive(now, now, packet.from, packet.bytes));
                }
            });
            self.advance(queue.now());
            for request in requests.drain(..) {
                self.on_request(queue.now(), &request);
                self.server.give_back(request.body);
            }
            self.server.tick(queue.now());
            let twice = self.faults.answer_twice.load(Relaxed);
            while let Some(packet) = self.server.poll_transmit() {
                for _ in 0..=u8::from(twice) {
                    queue.send(packet.to, packet.head, packet.tail);
                }
            }
            queue.flush();
            if received == 0 {
                let due = self.server.deadline().map(|at| at.saturating_sub(queue.now()));
                queue.wait(due.unwrap_or(WAIT_MAX).min(WAIT_MAX));
            }
        }
    }

    fn on_request(&mut self, now: Duration, request: &Request) {
        self.faults.requests.fetch_add(1, Relaxed);
        let (to, form) = (request.client.socket(), AnswerForm::new(&request.id, request.plain));
        let session = request.id.session;
        self.sessions.entry(session).and_modify(|used_us| *used_us = self.log_time_us);
        if request.flags.opens {
            self.open(request);
        } else if session != 0 && !self.sessions.contains_key(&session) {
            self.server.refuse(to, form, self.refusal_of_unknown(session));
        } else if request.flags.closes {
            self.end_session(session, Event::Closed { session });
            self.faults.closed.fetch_add(1, Relaxed);
            self.server.answer(now, to, form, self.index, &[]);
        } else if let Some((index, outcome, reply)) = self.kept.get(&request.id) {
            self.server.send(now, to, form.response_of(*index, *outcome), reply);
        } else if self.ordered.contains_key(&session) {
            self.serve_in_order(now, request);
        } else {
            self.serve(now, request, form);
        }
    }

    /// The refusal of a session that has ended. Without the proof, a client moves its requests to another (HC7g).
    fn refusal_of_unknown(&self, session: u64) -> Refusal {
        let opening = self.openings.values().find(|(index, _)| index ^ CLUSTER == session);
        let was_ordered = opening.is_some_and(|&(_, reply)| ordered::granted(reply).is_some());
        if self.mode == Mode::Unreplicated && !was_ordered {
            return Refusal::new(Reason::UnknownSession);
        }
        Refusal::UNKNOWN_SESSION_IN_LOG
    }

    /// Serves a request if it is the next one, and then those that waited for it.
    fn serve_in_order(&mut self, now: Duration, request: &Request) {
        let RequestId { session, number, .. } = request.id;
        let Some(order) = self.ordered.get_mut(&session) else { return };
        order.expected = order.expected.max(number.saturating_sub(request.above_floor.into()));
        // A copy, because the pool takes the request's buffer back.
        let body = Pool::new(usize::MAX).copy(&request.body).unwrap_or_default();
        order.early.insert(number, Request { body, ..request.clone() });
        while let Some(order) = self.ordered.get_mut(&session)
            && let Some(next) =
                order.early.first_entry().filter(|next| *next.key() <= order.expected)
        {
            let (number, next) = next.remove_entry();
            let is_expected = number == order.expected;
            let form = AnswerForm::new(&next.id, next.plain);
            if (is_expected || next.policy == Policy::ReplicatedRead)
                && self.serve(now, &next, form)
            {
                self.ordered
                    .entry(session)
                    .and_modify(|order| order.expected += u64::from(is_expected));
            }
        }
    }

    fn open(&mut self, request: &Request) {
        let (to, nonce) = (request.client.socket(), request.id.number);
        if let Some(&(index, reply)) = self.openings.get(&nonce) {
            return self.server.opened(to, nonce, index ^ CLUSTER, index, reply);
        }
        let most = self.faults.sessions_max.load(Relaxed);
        if most != 0 && self.sessions.len() as u64 >= most {
            let form = AnswerForm::new(&request.id, request.plain);
            let full = Refusal::new(Reason::AboveWindow);
            return self.server.refuse(to, form, full);
        }
        self.index += 1;
        let session = self.index ^ CLUSTER;
        self.sessions.insert(session, self.log_time_us);
        self.tell(Event::Opened { cluster: CLUSTER, caller: Caller::new(session, request.client) });
        self.faults.opened.fetch_add(1, Relaxed);
        let mut window = self.window;
        if request.above_floor & ordered::OPTION != 0 && !self.controls.needs_upgrade.load(Relaxed)
        {
            self.ordered.insert(session, OrderedSession { expected: 1, early: BTreeMap::new() });
            window = ordered::grant(window.min(ORDERED_WINDOW_MAX));
        }
        let expiry_ms = match self.controls.session_expiry_ms.load(Relaxed) {
            0 => NOMINAL_EXPIRY_MS,
            expiry_ms => expiry_ms,
        };
        let reply = OpeningReply { window, expiry_ms };
        self.openings.insert(nonce, (self.index, reply));
        self.server.opened(to, nonce, session, self.index, reply);
    }

    /// Returns false if a fault kept the request from the service.
    fn serve(&mut self, now: Duration, request: &Request, form: AnswerForm) -> bool {
        self.fault_candidates += 1;
        let every = |fault: &AtomicU64| {
            let every = fault.load(Relaxed);
            every != 0 && self.fault_candidates.is_multiple_of(every)
        };
        if every(&self.faults.lose_request_every) {
            return false;
        }
        let to = request.client.socket();
        if every(&self.faults.refuse_every) {
            self.server.refuse(to, form, Refusal::new(Reason::Overload));
            return false;
        }
        let lost = every(&self.faults.lose_answer_every);
        // A stale read is answered outside the log.
        let is_stale = request.policy == Policy::Fixed && self.mode != Mode::Unreplicated;
        self.index += u64::from(!is_stale);
        self.faults.executed.fetch_add(1, Relaxed);
        self.name_caller(request);
        let context = Context { index: self.index, log_time_us: self.log_time_us };
        let mut reply = Reply::new(&mut self.reply, REPLY_MAX);
        let outcome = if is_stale || request.policy == Policy::ReplicatedRead {
            let Ok(outcome) = self.service.query(&context, &request.body, &mut reply) else {
                self.server.refuse(to, form, Refusal::new(Reason::ChangesState));
                return true;
            };
            outcome
        } else {
            self.service.execute(&context, &request.body, &mut reply)
        };
        if reply.overflowed() {
            self.server.refuse(to, form, Refusal::new(Reason::ReplyTooLong));
            return true;
        }
        let reported_index =
            if is_stale || self.mode == Mode::Unreplicated { 0 } else { self.index };
        // As in a cluster, a retried read of an ordered session is executed again.
        if request.policy != Policy::ReplicatedRead
            || !self.ordered.contains_key(&request.id.session)
        {
            self.kept.insert(request.id, (reported_index, outcome, self.reply.clone()));
        }
        if !lost {
            self.server.send(now, to, form.response_of(reported_index, outcome), &self.reply);
        }
        true
    }
}
