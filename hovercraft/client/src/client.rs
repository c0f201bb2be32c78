//! The synchronous client: one data plane queue and one session.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd};

use dataplane::backend::{BackendCounters, Instant, Queue};
use dataplane::coalesce::Coalescing;
use dataplane::udp::Udp;
use hovercraft_config::Mode;
use r2p2::client::{Client as Endpoint, ClientCounters, Event};
use r2p2::client::{Mode as Numbering, SubmitError as EndpointFull};
use r2p2::drops::DropCounters;
use r2p2::header::Policy;

use crate::builder::{ClientBuilder, Retry, TIME_MAX};
use crate::error::{CallError, ConnectError, SubmitError};
use crate::ffi::Process;
use crate::setup::{
    check_prefix, check_session, endpoint_config, has_optional_session, own_key, seen_from,
};

mod calls;
mod closing;
mod cluster_id;
mod fork;
mod keep_alive;
mod names;
mod opening;
mod read_index;
mod stale;
mod switches;
mod timestamps;
mod types;

pub(crate) use calls::Deadline;
pub use types::{Answer, Completion, Kind};

use closing::ClosingEndpoint;
use fork::{Reopen, system_seed};
use keep_alive::KeepAlive;
use names::Names;
use timestamps::Timestamped;

/// The longest single wait. It bounds the delay if a deadline was miscalculated.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The interval of turns while a reply is due at a new socket, which the caller's epoll instance may not know.
const POLL_AFTER_MOVE: Duration = Duration::from_millis(1);

/// The maximum number of bursts that one turn reads, so that a flood of replies does not block sending.
const BURSTS: usize = 4;

/// A client of one group. It uses kernel UDP unless it is given another queue. See the [crate documentation](crate).
#[derive(Debug)]
pub struct Client<Q = Udp> {
    queue: Coalescing<Q>,
    /// It must be dropped after the queue.
    endpoint: ClosingEndpoint,
    /// The destination of requests for all nodes.
    group: Option<SocketAddr>,
    /// Whether packets may be coalesced. Standard R2P2 peers do not support it.
    shares: bool,
    /// The source address of requests.
    address: SocketAddr,
    /// The longest request that the cluster accepts, in bytes.
    pub(crate) request_max: usize,
    service: Box<str>,
    /// The request timeout.
    timeout: Duration,
    /// Requests carry no policy tag, because standard R2P2 servers and routers exit when they receive one.
    untagged: bool,
    /// Whether the group has a log. Only then can a read bypass it.
    is_replicated: bool,
    may_use_read_index: bool,
    /// The session that the next events belong to.
    session: u64,
    closed: bool,
    /// Completions that the caller has not yet received.
    ready: VecDeque<Completion>,
    /// Set once timestamps are enabled.
    timestamped: Option<Box<Timestamped>>,
    /// Set if the session is kept alive.
    keep_alive: Option<Box<KeepAlive>>,
    names: Option<Box<Names>>,
    process: Process,
    /// None for a queue that the caller opened.
    reopen: Option<Box<Reopen<Q>>>,
}

impl<Q: Queue> Client<Q> {
    /// Creates a client that has not sent anything yet, and whose session is deferred unless it is optional.
    fn new(queue: Q, address: SocketAddr, builder: &ClientBuilder) -> Result<Self, ConnectError> {
        let group = &seen_from(address.ip(), builder)?;
        check_session(group, builder)?;
        let config = endpoint_config(group, builder);
        let signs = config.mode == Numbering::Session && group.mode != Mode::Unreplicated;
        let (all_nodes, shares) = (config.group, config.mode != Numbering::Plain);
        let untagged = builder.plain && group.mode == Mode::Unreplicated;
        let mut keep_alive: Option<Box<KeepAlive>> =
            (builder.keep_alive && config.mode == Numbering::Session).then(Box::default);
        let seed = queue.simulated_seed().unwrap_or_else(system_seed) ^ builder.seed;
        let mut endpoint = Endpoint::new(config, seed, queue.now())?;
        if has_optional_session(group, builder) {
            endpoint.set_session_optional();
        } else {
            endpoint.defer_session();
        }
        if builder.retry == Retry::Adaptive {
            endpoint.enable_loss_detection();
        }
        endpoint.set_reachability_checks(true);
        endpoint.enable_split_detection();
        if builder.ordered {
            endpoint.set_ordered();
        }
        let may_use_read_index = signs && !builder.ordered && !builder.keep_alive;
        if signs && !builder.ordered {
            read_index::configure(&mut endpoint, keep_alive.as_deref_mut(), builder);
        }
        // With a fixed timer, a request would wait for all of it after the leader has failed.
        if group.inlines_short_requests() && builder.retry == Retry::Adaptive {
            endpoint.send_short_requests_to_leader();
        }
        if signs && let Some(key) = own_key(&builder.cluster, group)? {
            check_prefix(address.ip(), group)?;
            endpoint.set_key(key);
        }
        let request_max = usize::try_from(group.limits.request_max).unwrap_or(usize::MAX);
        let request_max = request_max.min(endpoint.body_max());
        let timeout = builder.request_timeout;
        let (session, closed, ready) = (0, false, VecDeque::with_capacity(builder.open_max));
        Ok(Self {
            queue: Coalescing::new(queue),
            endpoint: ClosingEndpoint::new(endpoint),
            group: all_nodes,
            shares,
            address,
            request_max,
            service: builder.service().into(),
            timeout,
            untagged,
            is_replicated: group.mode != Mode::Unreplicated,
            may_use_read_index,
            session,
            closed,
            ready,
            timestamped: None,
            keep_alive,
            names: Names::of(&builder.cluster, group),
            process: Process::current(),
            reopen: None,
        })
    }

    /// Queues a request for the next [`Self::flush`], [`Self::turn`] or [`Self::poll`], and returns its number. Its
    /// completion carries `tag`.
    ///
    /// # Errors
    ///
    /// [`SubmitError`] if the request was not accepted.
    pub fn submit(&mut self, kind: Kind, body: &[u8], tag: u64) -> Result<u64, SubmitError> {
        self.follow_fork();
        self.submit_at(self.now(), kind, body, tag)
    }

    /// Like [`Self::submit`], with one clock reading for a burst of requests. `now` must come from [`Self::now`] after
    /// the last turn. Timeouts count from `now`.
    ///
    /// # Errors
    ///
    /// As [`Self::submit`].
    pub fn submit_at(
        &mut self,
        now: Instant,
        kind: Kind,
        body: &[u8],
        tag: u64,
    ) -> Result<u64, SubmitError> {
        self.follow_fork();
        self.check_length(body)?;
        let policy = match kind {
            _ if self.untagged => Policy::Unrestricted,
            Kind::Write => Policy::Replicated,
            Kind::Read => Policy::ReplicatedRead,
        };
        if self.keep_alive.is_some() {
            return self.submit_kept_alive(now, policy, body, tag);
        }
        if self.awaits_session() {
            self.endpoint.start_session(now);
            return Err(SubmitError::Full);
        }
        self.endpoint.submit(now, policy, body, tag).map_err(submit_error)
    }

    #[inline(always)]
    fn check_length(&self, body: &[u8]) -> Result<(), SubmitError> {
        let (len, max) = (body.len(), self.request_max);
        if len > max { Err(SubmitError::TooLarge { len, max }) } else { Ok(()) }
    }

    /// The name of the service that cluster.ron gives for this client's group.
    #[must_use]
    pub fn service(&self) -> &str {
        &self.service
    }

    /// Sends submitted requests and due retries. Does not block.
    pub fn flush(&mut self) {
        self.follow_fork();
        if let Some(keep_alive) = &self.keep_alive {
            keep_alive.forbid_reopening(&mut self.endpoint);
        }
        let batches = self.endpoint.is_batching();
        while let Some(packet) = self.endpoint.poll_transmit() {
            // A packet that cannot be sent is counted and then treated as lost.
            let to = if packet.copies.is_empty() { &[packet.to] } else { packet.copies };
            if !batches || packet.repeats() {
                self.queue.send_alone(to, packet.head, packet.tail);
            } else {
                self.queue.send_all(to, packet.head, packet.tail);
            }
            self.endpoint.transmit_run(|to, head, tail| {
                self.queue.send_all(to, head, tail);
            });
        }
        self.queue.flush();
    }

    /// Reads received packets, runs timers and sends due packets. Does not block.
    pub fn turn(&mut self) {
        let mut ready = core::mem::take(&mut self.ready);
        self.turn_with(|completion| ready.push_back(completion));
        self.ready = ready;
    }

    /// Like [`Self::turn`], but passes every completion to `take`, beginning with those already queued.
    #[inline]
    pub fn turn_with(&mut self, mut take: impl FnMut(Completion)) {
        self.follow_fork();
        let bursts = if self.timestamped.is_some() {
            self.receive_timestamped();
            0
        } else {
            BURSTS
        };
        self.ready.drain(..).for_each(&mut take);
        let Self { endpoint, queue, .. } = self;
        for _ in 0..bursts {
            let now = queue.now();
            let received =
                queue.receive_each(|packet| endpoint.receive(now, packet.from, packet.bytes));
            // Without an open request, another system call would most likely find nothing.
            if received == 0 || endpoint.open() == 0 {
                break;
            }
        }
        // Read the clock after the packets, so that no completion is timestamped too early.
        let now = queue.now();
        if let Some(names) = &mut self.names {
            names.tick(endpoint, now);
        }
        endpoint.tick(now);
        if self.shares && endpoint.open() > 1 && endpoint.is_batching() {
            queue.ask(now, self.group, endpoint.servers());
        }
        self.flush();
        self.take_events(now, &mut take);
        if self.keep_alive.as_mut().is_some_and(|it| it.tick(&mut self.endpoint, now)) {
            self.flush();
        }
    }

    /// The next completion from an earlier [`Self::turn`].
    pub fn next_completion(&mut self) -> Option<Completion> {
        self.ready.pop_front()
    }

    /// Waits up to `timeout` for a completion, then returns all that are available. It also returns when a
    /// kept-alive session [ends](Self::session_end), and when a session opens while no request is in flight.
    pub fn poll(&mut self, timeout: Duration) -> impl Iterator<Item = Completion> + '_ {
        self.follow_fork();
        let until = self.queue.now().saturating_add(timeout);
        let end = self.session_end();
        let awaits_session = self.awaits_session() && self.open() == 0;
        self.turn();
        while self.ready.is_empty() && self.session_end() == end {
            let left = until.saturating_sub(self.queue.now());
            if left.is_zero() || (awaits_session && self.endpoint.session().is_some()) {
                break;
            }
            self.turn_or_wait(left);
        }
        self.ready.drain(..)
    }

    /// Waits up to `for_at_most` for a packet. Call [`Self::turn`] to read it.
    pub fn wait(&mut self, for_at_most: Duration) {
        self.queue.wait(for_at_most);
    }

    /// The nodes that unicast requests go to. They come from cluster.ron until the cluster reports its members.
    #[must_use]
    pub fn servers(&self) -> &[SocketAddr] {
        self.endpoint.servers()
    }

    /// The time of the next timer, at which [`Self::turn`] should be called. `None` if no timer is pending.
    ///
    /// A client with a session refreshes the member list every few seconds, so it needs turns even without requests in
    /// flight. A [kept-alive](ClientBuilder::keep_alive) session expires without them.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let is_due = !self.ready.is_empty() || self.process.has_forked();
        if is_due {
            return Some(self.now());
        }
        let keep_alive = self.keep_alive.as_ref().and_then(|it| it.deadline());
        let is_unwatched = self.queue.moved_to().is_some() && self.endpoint.open() > 0;
        let poll = is_unwatched.then(|| self.now() + POLL_AFTER_MOVE);
        self.endpoint.deadline().into_iter().chain(keep_alive).chain(poll).min()
    }

    /// The current time, from [`ClientBuilder::clock`].
    #[must_use]
    pub fn now(&self) -> Instant {
        self.queue.now()
    }

    /// The session ID, or 0 without a session.
    #[must_use]
    pub fn session(&self) -> u64 {
        self.session
    }

    /// Whether the cluster declined this client's last request for an [ordered](ClientBuilder::ordered) session.
    ///
    /// That can happen after connecting if the cluster is bootstrapped again with an earlier release. Calls then end as
    /// [`CallError::NotSent`] until the cluster is upgraded.
    #[must_use]
    pub fn needs_upgrade(&self) -> bool {
        self.endpoint.is_order_denied()
    }

    /// The source address of requests. It changes if the host loses that address. The file descriptor then keeps its
    /// number, but drops out of epoll instances. Add it again, or replies wait for up to a millisecond.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.queue.moved_to().unwrap_or(self.address)
    }

    /// The number of requests in flight.
    #[must_use]
    pub fn open(&self) -> usize {
        self.keep_alive.as_ref().map_or_else(|| self.endpoint.open(), |it| it.open())
    }

    /// Request counters.
    #[must_use]
    pub fn counters(&self) -> &ClientCounters {
        self.endpoint.counters()
    }

    /// Counters of dropped packets, by reason.
    #[must_use]
    pub fn drops(&self) -> DropCounters {
        self.endpoint.drops()
    }

    /// Packet counters. This makes a system call, so do not call it on every turn.
    #[must_use]
    pub fn packets(&self) -> BackendCounters {
        self.queue.counters()
    }

    /// Waits for the requests in flight, then closes the session. Returns whether the cluster confirmed that within
    /// `timeout`, or no session was open. Otherwise the session expires later.
    ///
    /// Dropping a client sends the closing request once, without waiting. That needs a client which has opened its own
    /// socket, and has no request in flight.
    pub fn close(mut self, timeout: Duration) -> bool {
        if self.process.has_forked() {
            return true; // The session is the parent's.
        }
        let until = self.queue.now() + timeout.min(TIME_MAX);
        self.endpoint.close_by(self.queue.now(), until);
        self.turn();
        while !self.closed && self.queue.now() < until {
            self.turn_or_wait(until.saturating_sub(self.queue.now()));
        }
        self.closed && !self.endpoint.is_session_abandoned()
    }

    /// Waits for a packet, the endpoint's next deadline or `at_most`, then runs a turn.
    fn turn_or_wait(&mut self, at_most: Duration) {
        let due = self.endpoint.deadline().map(|at| at.saturating_sub(self.queue.now()));
        let wait = due.unwrap_or(at_most).min(at_most).min(WAIT_MAX);
        if !wait.is_zero() {
            self.queue.wait(wait);
        }
        self.turn();
    }

    /// Handles the endpoint's events, and passes the completions to `take`.
    #[inline(always)]
    fn take_events(&mut self, now: Instant, take: &mut impl FnMut(Completion)) {
        while let Some(event) = self.endpoint.poll_event() {
            if !self.keep_alive.as_mut().is_some_and(|it| it.observe(&event, now)) {
                self.on_event(event, now, take);
            }
        }
    }

    #[inline(always)]
    fn on_event(&mut self, event: Event, at: Instant, take: &mut impl FnMut(Completion)) {
        let (tag, number, result) = match event {
            Event::SessionOpened { session, .. } => {
                self.session = session;
                return;
            }
            Event::SessionLost { session: 0 } => return self.session = 0,
            Event::SessionLost { .. } => return,
            Event::Closed => {
                self.closed = true;
                return;
            }
            Event::Answered { tag, number, executed, outcome, body, from } => {
                let result = Ok(Answer { body, index: executed, outcome, from });
                return take(Completion { tag, session: self.session, number, result, at });
            }
            Event::Refused { tag, number, reason } => {
                (tag, number, Err(CallError::Refused(reason)))
            }
            Event::Unknown { tag, number } => (tag, number, Err(CallError::Unknown)),
            Event::NotSent { tag, number } => (tag, number, Err(CallError::NotSent)),
        };
        let session = self.session;
        take(Completion { tag, session, number, result, at });
    }
}

#[inline]
fn submit_error(error: EndpointFull) -> SubmitError {
    match error {
        EndpointFull::TooLong { len, max } => SubmitError::TooLarge { len, max },
        EndpointFull::Full | EndpointFull::Closed => SubmitError::Full,
    }
}

/// For an external event loop. The descriptor is readable when [`Client::turn`] has a packet to read.
impl AsFd for Client {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.queue.inner().as_fd()
    }
}
