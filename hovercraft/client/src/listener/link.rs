//! Keeps a connection to one of several nodes, and moves to the next one when it fails or stays silent.
//!
//! One node's refusal may be temporary, for example while it starts. A refusal is therefore reported only after every
//! node has been tried in vain.

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Instant;

use dataplane::clock::Clock;
use hovercraft_config::MemberFinder;
use hovercraft_streams::wire::{End, Operation, Record, Request};
use hovercraft_types::keys::MacKey;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::connection::{Connection, Failure, unavailable};
use super::{ListenError, Sources};
use crate::builder::ClientBuilder;
use crate::ffi::Process;
use crate::setup::group;

/// A node that misses this many heartbeats, plus the link's delay, is left.
const HEARTBEATS_MISSED: u32 = 3;

/// The pause after the first round of failures. It doubles up to [`ClientBuilder::retry_max`].
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// The longest allowance for a slow link.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// How long a timeout makes the link more patient.
const BACKOFF_LASTS: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Link {
    nodes: Vec<SocketAddr>,
    /// The source of `nodes`, unless the caller has chosen them.
    finder: Option<MemberFinder>,
    clock: Clock,
    /// The position in `nodes` of the current or next connection.
    place: usize,
    key: Option<MacKey>,
    source: Option<IpAddr>,
    process: Process,
    /// Holds the connection's socket, so that callers have one descriptor to wait for.
    epoll: OwnedFd,
    connection: Option<Connection>,
    /// The request for the next connection.
    request: Option<Vec<u8>>,
    /// Whether the connection's socket is watched for room to write.
    awaits_room: bool,
    /// Since when no node has accepted the request.
    outage: Option<Instant>,
    /// The last failure of each node in this outage.
    failures: Vec<(SocketAddr, Failure)>,
    attempts: usize,
    connect_at: Instant,
    pause: Duration,
    pause_max: Duration,
    heartbeat: Duration,
    /// The allowance for the link, from the duration of the last handshake.
    delay: Duration,
    /// A further allowance, which doubles at each timeout, and the time of the last one.
    backoff: (Duration, Instant),
    turned_at: Instant,
}

fn setup(error: impl ToString) -> ListenError {
    ListenError::Setup(error.to_string())
}

/// Sleeps until the descriptor is readable, or for `timeout`.
pub(super) fn wait_for(descriptor: BorrowedFd<'_>, timeout: Duration) {
    // An interrupted wait just ends early.
    let timeout = Timespec::try_from(timeout).ok();
    let _ = poll(&mut [PollFd::new(&descriptor, PollFlags::IN)], timeout.as_ref());
}

impl Link {
    pub(super) fn new(
        builder: &ClientBuilder,
        Sources(sources): &Sources,
    ) -> Result<Self, ListenError> {
        let group = group(builder).map_err(setup)?;
        let members = || group.members.iter().map(|member| member.admin).collect();
        let nodes: Vec<_> = sources.clone().unwrap_or_else(members);
        if nodes.is_empty() {
            return Err(setup("the list of sources is empty. Give at least one admin address"));
        }
        let has_one_network = group.members.iter().all(|it| it.admin.ip() == it.data.ip());
        Ok(Self {
            finder: sources.is_none().then(|| MemberFinder::new(&builder.cluster, nodes.clone())),
            clock: builder.clock,
            place: if sources.is_none() { rand::random_range(0..nodes.len()) } else { 0 },
            nodes,
            key: builder
                .cluster
                .load_client_key()
                .map_err(setup)?
                .map(|file| file.keys().first_mac()),
            source: builder.from.filter(|_| has_one_network),
            process: Process::current(),
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC).map_err(setup)?,
            connection: None,
            request: None,
            awaits_room: false,
            outage: Some(Instant::now()),
            failures: Vec::new(),
            attempts: 0,
            connect_at: Instant::now(),
            pause: FIRST_PAUSE,
            pause_max: builder.retry_max.max(FIRST_PAUSE),
            // The configured election timeout says how long this network may stall.
            heartbeat: group.timing.election_max.clamp(10 * FIRST_PAUSE, Duration::from_secs(1)),
            delay: Duration::ZERO,
            backoff: (Duration::ZERO, Instant::now()),
            turned_at: Instant::now(),
        })
    }

    /// The node that has accepted the request.
    pub(super) fn node(&self) -> Option<SocketAddr> {
        self.connection.as_ref().filter(|_| self.outage.is_none()).map(|it| it.node)
    }

    /// Whether the next turn needs a [`Self::request`], because the last one has ended with its connection.
    pub(super) fn needs_request(&self) -> bool {
        self.request.is_none() && (self.connection.is_none() || self.process.has_forked())
    }

    /// Sets the request that the next turn sends.
    pub(super) fn request(&mut self, cluster: u64, operation: Operation) {
        let heartbeat_ms = u64::try_from(self.heartbeat.as_millis()).unwrap_or(u64::MAX);
        Request::new(rand::random(), cluster, heartbeat_ms, operation)
            .write(self.request.insert(Vec::new()));
    }

    /// Starts a new outage for a new request.
    pub(super) fn restart(&mut self) {
        (self.outage, self.connect_at) = (Some(Instant::now()), Instant::now());
        (self.attempts, self.pause) = (0, FIRST_PAUSE);
        self.failures.clear();
    }

    /// Closes the connection, so that no reply to its request arrives later.
    pub(super) fn disconnect(&mut self) {
        if let Some(connection) = self.connection.take() {
            // A child process may hold a copy of the socket, which would keep it in the set.
            let _ = epoll::delete(&self.epoll, &connection.socket);
        }
    }

    /// Connects, sends and receives, without blocking.
    pub(super) fn turn(&mut self, on_record: impl FnMut(&Record<'_>)) -> Result<(), ListenError> {
        let result = self.try_node(on_record);
        self.resolve_names();
        result
    }

    fn try_node(&mut self, mut on_record: impl FnMut(&Record<'_>)) -> Result<(), ListenError> {
        if self.process.has_forked() {
            self.epoll = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(setup)?;
            (self.process, self.connection) = (Process::current(), None);
            self.restart();
        }
        // The caller's absence is no outage, unless every node has failed.
        let absence = core::mem::replace(&mut self.turned_at, Instant::now()).elapsed();
        if absence > 2 * self.silence_max() && self.failures.len() < self.nodes.len() {
            self.outage = self.outage.map(|_| self.turned_at);
        }
        if self.connection.is_none() && Instant::now() < self.connect_at {
            return Ok(());
        }
        let (node, mut members) = (self.nodes[self.place], None);
        let node = self.connection.as_ref().map_or(node, |connection| connection.node);
        let result = self.exchange(node, &mut |record| {
            if let Record::Accepted { members: listed, .. } = record {
                members = Some(listed.clone());
            }
            on_record(record);
        });
        // A node that accepts and refuses in one breath has not served.
        let is_refusal = matches!(result, Err((End::Forbidden, _)));
        if let Some(members) = members.filter(|_| !is_refusal) {
            self.restart();
            self.outage = None;
            if let Some(finder) = &mut self.finder {
                finder.set_reported(members);
                finder.poll(self.clock.now(), true);
                self.nodes = finder.addresses();
                self.place = self.nodes.iter().position(|&it| it == node).unwrap_or(0);
            }
        }
        result.or_else(|failure| self.fail(node, failure))
    }

    fn exchange(
        &mut self,
        node: SocketAddr,
        on_record: &mut impl FnMut(&Record<'_>),
    ) -> Result<(), Failure> {
        let data = EventData::new_u64(0);
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => {
                let source = self.source.filter(|it| it.is_ipv4() == node.is_ipv4());
                let connection =
                    Connection::open(node, source, self.key.clone()).map_err(unavailable)?;
                epoll::add(&self.epoll, &connection.socket, data, EventFlags::IN)
                    .map_err(unavailable)?;
                self.awaits_room = false;
                self.connection.insert(connection)
            }
        };
        self.request.take().into_iter().for_each(|request| connection.request(request));
        connection.turn(on_record)?;
        if core::mem::replace(&mut self.awaits_room, connection.has_output()) != self.awaits_room {
            let flags =
                if self.awaits_room { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN };
            epoll::modify(&self.epoll, &connection.socket, data, flags).map_err(unavailable)?;
        }
        self.delay = connection.handshake.map_or(self.delay, |time| (2 * time).min(DELAY_MAX));
        let silence = connection.active_at.elapsed();
        if silence < self.silence_max() {
            return Ok(());
        }
        self.backoff = ((2 * self.backoff() + self.heartbeat).min(DELAY_MAX), Instant::now());
        Err(unavailable(format!("no answer for {silence:.1?}")))
    }

    fn silence_max(&self) -> Duration {
        HEARTBEATS_MISSED * self.heartbeat + self.delay + self.backoff()
    }

    fn backoff(&self) -> Duration {
        if self.backoff.1.elapsed() < BACKOFF_LASTS { self.backoff.0 } else { Duration::ZERO }
    }

    /// Moves to the next node.
    fn fail(&mut self, node: SocketAddr, failure: Failure) -> Result<(), ListenError> {
        self.disconnect();
        (self.request, self.place) = (None, (self.place + 1) % self.nodes.len());
        self.outage.get_or_insert_with(Instant::now);
        if failure.0 == End::Closed {
            return Err(ListenError::Closed);
        }
        self.failures.retain(|(other, _)| *other != node);
        self.failures.push((node, failure));
        self.attempts += 1;
        if self.attempts < self.nodes.len() {
            return Ok(());
        }
        self.connect_at = Instant::now() + self.pause.mul_f64(rand::random_range(0.5..1.0));
        (self.attempts, self.pause) = (0, (2 * self.pause).min(self.pause_max));
        let refusal = |(node, (end, text)): &(SocketAddr, Failure)| match end {
            End::OtherCluster => Some(ListenError::OtherCluster),
            End::Forbidden => Some(ListenError::Forbidden(format!("{node}: {text}"))),
            End::Unsupported => Some(ListenError::Unsupported(format!("{node}: {text}"))),
            _ => None,
        };
        self.failures.iter().find_map(refusal).map_or(Ok(()), Err)
    }

    /// Whether a node has failed and no other has accepted the request since, so that the members may have moved.
    fn seeks_addresses(&self) -> bool {
        !self.failures.is_empty() && self.finder.as_ref().is_some_and(MemberFinder::has_names)
    }

    /// Tries a new address at once, because an old one may stay silent for many seconds.
    fn resolve_names(&mut self) {
        let is_needed = self.seeks_addresses();
        let Some(finder) = self.finder.as_mut().filter(|_| is_needed) else { return };
        let Some(&moved) = finder.poll(self.clock.now(), false).first() else { return };
        self.nodes = finder.addresses();
        self.place = self.nodes.iter().position(|&it| it == moved.to).unwrap_or(0);
        self.failures.retain(|(node, _)| self.nodes.contains(node));
        self.disconnect();
        self.request = None;
        self.connect_at = Instant::now();
        // The timeouts of the old addresses say nothing about the link.
        self.backoff.0 = Duration::ZERO;
    }

    /// Fails once for each `patience` without a node.
    pub(super) fn check_outage(&mut self, patience: Duration) -> Result<(), ListenError> {
        if self.outage.is_none_or(|since| since.elapsed() < patience) {
            return Ok(());
        }
        self.outage = Some(Instant::now());
        let waiting = self.connection.iter().map(|it| (it.node, "no answer yet"));
        let waiting = waiting.filter(|(node, _)| self.failures.iter().all(|(it, _)| it != node));
        let failed = self.failures.iter().map(|(node, (_, text))| (*node, text.as_str()));
        let reasons: Vec<_> =
            failed.chain(waiting).map(|(it, why)| format!("{it}: {why}")).collect();
        Err(ListenError::Unavailable(reasons.join("; ")))
    }

    /// The time until a turn is due without any input.
    pub(super) fn timeout(&self, patience: Duration) -> Duration {
        let due = match &self.connection {
            _ if self.process.has_forked() => return Duration::ZERO,
            Some(connection) if connection.has_input => return Duration::ZERO,
            Some(connection) => connection.active_at + self.silence_max(),
            None => self.connect_at,
        };
        let left =
            self.outage.map_or(Duration::MAX, |since| patience.saturating_sub(since.elapsed()));
        let lookup = if self.seeks_addresses() { self.heartbeat } else { Duration::MAX };
        due.saturating_duration_since(Instant::now()).min(left).min(lookup)
    }

    pub(super) fn wait(&self, timeout: Duration) {
        wait_for(self.as_fd(), timeout);
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.as_fd()
    }
}
