//! One thread's connections to the cluster, which are polled together. Each has a session. On kernel UDP each also has a
//! socket. On other back ends they share one queue.
//!
//! Invariants:
//! - X1. A connection is polled only when it has a packet or its deadline has passed, because each poll costs a system
//!   call.
//! - X2. Requests are distributed round-robin, skipping connections whose window is full.
//! - X3. The work for a request or a turn does not grow with the number of connections.

mod sessions;
mod shared;
mod timers;

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::Once;
use std::thread;

use dataplane::backend::{Instant, Queue};
use hovercraft_client::{Client, ClientBuilder, Completion, ConnectError, SubmitError};
use hovercraft_config::{FanOut, Group, Mode};
use r2p2::drops::DropReason;
use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::fd::OwnedFd;
use rustix::io::Errno;
use thiserror::Error;

use self::shared::Hub;
use self::timers::Timers;
use crate::details::Timestamps;
use crate::load::CLOSE_TIMEOUT;
use crate::measure::PacketCounts;
use crate::random::{Purpose, stream_seed};
use crate::stop::Stop;
use crate::transport::ClientSettings;
use crate::workload::Kind;

/// Maximum number of ready sockets per poll, and of expired deadlines. The next poll finds the rest.
const READY_MAX: usize = 64;

/// Maximum number of connections that one submission tries (X3). The next one continues after them.
const TRIES_MAX: usize = 64;

/// An error in opening a thread's connections. The source has the details.
#[derive(Debug, Error)]
pub enum ConnectionsError {
    /// A connection could not be made.
    #[error("connection {place}")]
    Connect {
        /// The index of the connection in this thread.
        place: u32,
        /// The cause.
        source: ConnectError,
    },
    /// DPDK failed, or the program was built without it.
    #[error("--dpdk: {0}")]
    Dpdk(String),
    /// `AF_XDP` failed.
    #[error("--xdp: {0}")]
    Xdp(String),
    /// The sockets cannot be polled.
    #[error("cannot poll the sockets: {0}. Raise the open file limit (`ulimit -n`)")]
    Watch(#[from] Errno),
}

/// A client on any back end.
pub type AnyClient = Client<Box<dyn Queue>>;

/// One thread's connections.
pub struct Connections {
    clients: Vec<AnyClient>,
    watch: Watch,
    events: Vec<epoll::Event>,
    /// Indexes of the clients that have a packet to read.
    ready: Vec<usize>,
    /// Index of the client for the next request.
    next: usize,
    /// Clients with unflushed packets.
    unflushed: Vec<usize>,
    timers: Timers,
    tick: Duration,
    ticked_at: Instant,
    /// Each client's totals after its last turn or flush.
    seen: Vec<Packets>,
    /// What all clients have added since the last query.
    unreported: Packets,
    seen_timestamps: Timestamps,
    /// Whether reads bypass the log.
    has_stale_reads: bool,
}

/// How to find the clients that have a packet to read.
enum Watch {
    /// The only client has a queue without a socket.
    Single,
    /// An epoll instance with the socket of each client.
    Sockets(OwnedFd),
    Shared(Hub),
}

/// Total NACKs and retries of the clients.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Packets {
    /// NACKs, after which a request is retried.
    pub nacks: u64,
    /// Retries sent.
    pub retries: u64,
}

/// One client with a socket of its own, which `watch` watches.
fn connect(
    watch: &OwnedFd,
    place: u32,
    builder: &ClientBuilder,
    stop: &Stop,
) -> Result<AnyClient, ConnectionsError> {
    let refused = |source| ConnectionsError::Connect { place, source };
    let socket = builder.socket().map_err(refused)?;
    let wants_tc = |group: &Group| {
        (group.fan_out, group.mode, group.multicast) == (FanOut::Tc, Mode::Hovercraft, None)
    };
    #[cfg(feature = "xdp")]
    let has_tc = socket.copies_by_tc();
    #[cfg(not(feature = "xdp"))]
    let has_tc = false;
    if !has_tc && builder.get_cluster().group(builder.get_group()).is_some_and(wants_tc) {
        static SAID: Once = Once::new();
        SAID.call_once(|| {
            stdio::eprintln!(
                "lancet: fan_out: tc needs Linux 6.6, CAP_NET_ADMIN, CAP_BPF, CAP_PERFMON, the Cargo feature \
                 `xdp`, and at most 63 sessions. Sending each copy separately instead"
            );
        });
    }
    epoll::add(watch, &socket, EventData::new_u64(place.into()), EventFlags::IN)?;
    let (address, stopped) = (socket.own(), || stop.asked().is_some());
    builder.connect_on_unless(Box::new(socket) as _, address, &stopped).map_err(refused)
}

/// The settings of one connection. Each gets its own random stream.
fn builder_at(builder: &ClientBuilder, (seed, thread): (u64, u32), place: u32) -> ClientBuilder {
    let seed = stream_seed(seed ^ u64::from(place) << 32, thread, Purpose::Endpoint);
    builder.clone().seed(seed)
}

impl Connections {
    /// Connects `count` clients for `thread`, each on a socket of its own. `tick` bounds the wait in each poll. If one
    /// fails or it is asked to `stop`, it closes the earlier ones.
    pub(crate) fn on_sockets(
        builder: &ClientBuilder,
        (seed, thread): (u64, u32),
        count: u32,
        tick: Duration,
        stop: &Stop,
    ) -> Result<Self, ConnectionsError> {
        let watch = epoll::create(CreateFlags::CLOEXEC)?;
        let mut clients = Vec::new();
        for place in 0..count {
            let builder = builder_at(builder, (seed, thread), place);
            // Each client would wait for an unreplicated server that is down.
            let is_lazy = sessions::are_unavailable(&clients);
            let builder = if is_lazy { builder.lazy() } else { builder };
            match connect(&watch, place, &builder, stop) {
                Ok(client) => clients.push(client),
                Err(error) => {
                    Self::of(clients, Watch::Sockets(watch), tick).close(CLOSE_TIMEOUT);
                    return Err(error);
                }
            }
        }
        Ok(Self::of(clients, Watch::Sockets(watch), tick))
    }

    /// Opens the single connection of a single-threaded run, on a queue that sends from `address`. `tick` bounds the
    /// wait in each poll.
    ///
    /// # Errors
    ///
    /// [`ConnectionsError`] if no node responds.
    pub fn on_queue(
        queue: Box<dyn Queue>,
        address: SocketAddr,
        builder: &ClientBuilder,
        tick: Duration,
    ) -> Result<Self, ConnectionsError> {
        let client = builder.connect_on(queue, address);
        let client = client.map_err(|source| ConnectionsError::Connect { place: 0, source })?;
        Ok(Self::of(vec![client], Watch::Single, tick))
    }

    fn of(clients: Vec<AnyClient>, watch: Watch, tick: Duration) -> Self {
        let mut connections = Self::for_clients(clients.len(), watch, tick);
        clients.into_iter().for_each(|client| connections.add(client));
        // Packets for opening the sessions are not part of the load.
        let _opening = connections.new_packets();
        connections
    }

    fn add(&mut self, client: AnyClient) {
        self.clients.push(client);
        self.note_state(self.clients.len() - 1);
    }

    /// Prepares for `count` clients.
    fn for_clients(count: usize, watch: Watch, tick: Duration) -> Self {
        Self {
            timers: Timers::new(count),
            seen: vec![Packets::default(); count],
            clients: Vec::with_capacity(count),
            watch,
            events: Vec::with_capacity(READY_MAX),
            ready: Vec::new(),
            next: 0,
            unflushed: Vec::new(),
            tick,
            ticked_at: Instant::ZERO,
            unreported: Packets::default(),
            seen_timestamps: Timestamps::default(),
            has_stale_reads: false,
        }
    }

    /// Applies the settings before the first request.
    pub(crate) fn with_settings(mut self, settings: ClientSettings) -> anyhow::Result<Self> {
        if settings.stale_reads && !self.clients[0].has_stale_reads() {
            self.close(CLOSE_TIMEOUT);
            anyhow::bail!(
                "--stale-reads needs a replicated group and a client without a key: omit the option"
            );
        }
        if settings.read_index && !self.clients.iter_mut().all(AnyClient::enable_read_index) {
            self.close(CLOSE_TIMEOUT);
            anyhow::bail!(
                "--read-index needs a replicated group, and cannot be used with --plain: omit the option"
            );
        }
        self.has_stale_reads = settings.stale_reads;
        for client in &mut self.clients {
            if settings.no_batching {
                client.set_batching(false);
            }
            client.set_retry_refused(!settings.no_retry_refused);
            if settings.timestamps {
                // The report names the sources that were really used.
                let _offered = client.enable_timestamps();
            }
        }
        Ok(self)
    }

    /// The sources of the receive times since the previous call.
    pub(crate) fn new_timestamps(&mut self) -> Timestamps {
        let mut total = Timestamps::default();
        for counts in self.clients.iter().map(AnyClient::timestamp_counts) {
            total += Timestamps { nic: counts.nic, kernel: counts.kernel, user: counts.user };
        }
        let seen = core::mem::replace(&mut self.seen_timestamps, total);
        Timestamps {
            nic: total.nic - seen.nic,
            kernel: total.kernel - seen.kernel,
            user: total.user - seen.user,
        }
    }

    /// Submits a request on the next connection with free capacity (X2), without flushing. Returns that connection's
    /// index, or `None` if all windows are full. Of many connections, it tries only the next 64.
    ///
    /// # Panics
    ///
    /// If the request is too long, which a validated plan rules out.
    pub fn submit(&mut self, kind: Kind, body: &[u8], tag: u64) -> Option<usize> {
        self.submit_at(self.clients[0].now(), kind, body, tag)
    }

    /// Submits a request, using a timestamp that the caller has already read.
    #[inline(always)]
    pub(crate) fn submit_at(
        &mut self,
        now: Instant,
        kind: Kind,
        body: &[u8],
        tag: u64,
    ) -> Option<usize> {
        let is_stale = self.has_stale_reads && kind == Kind::Read;
        let kind = match kind {
            Kind::Write => hovercraft_client::Kind::Write,
            Kind::Read => hovercraft_client::Kind::Read,
        };
        for _ in 0..self.clients.len().min(TRIES_MAX) {
            let place = self.next;
            self.next = if place + 1 < self.clients.len() { place + 1 } else { 0 };
            let client = &mut self.clients[place];
            let submitted = if is_stale {
                client.submit_stale_read_at(now, body, tag)
            } else {
                client.submit_at(now, kind, body, tag)
            };
            match submitted {
                Ok(_) => {
                    if self.unflushed.last() != Some(&place) {
                        self.unflushed.push(place);
                    }
                    return Some(place);
                }
                Err(SubmitError::Full) => {}
                Err(error @ SubmitError::TooLarge { .. }) => {
                    unreachable!("the plan bounds requests by the cluster's limit: {error}")
                }
            }
        }
        None
    }

    /// Sends the submitted requests.
    pub fn flush(&mut self) {
        for index in 0..self.unflushed.len() {
            let place = self.unflushed[index];
            self.clients[place].flush();
            self.note_state(place);
        }
        self.unflushed.clear();
        self.flush_shared();
    }

    /// Waits up to `for_at_most` for a packet, then polls every connection that has work (X1). Passes each completion
    /// and its connection's index to `take`. Returns whether a tick has passed.
    pub fn turn(&mut self, for_at_most: Duration, mut take: impl FnMut(usize, Completion)) -> bool {
        let now = self.clients[0].now();
        let ticks = now >= self.ticked_at + self.tick;
        if ticks {
            self.ticked_at = now;
        }
        let wait = if ticks || for_at_most.is_zero() {
            Duration::ZERO
        } else {
            let limit = (self.ticked_at + self.tick).min(now.saturating_add(for_at_most));
            self.timers.earliest(limit).saturating_sub(now)
        };
        self.look(now, wait);
        // A client that has a packet runs its timers in the same turn.
        self.ready.iter().for_each(|&place| self.timers.set(place, None));
        self.timers.take_due(now, READY_MAX, &mut self.ready);
        for index in 0..self.ready.len() {
            let place = self.ready[index];
            self.clients[place].turn_with(
                #[inline(always)]
                |completion| take(place, completion),
            );
            self.note_state(place);
        }
        self.flush_shared();
        ticks
    }

    /// Waits until `moment`, regardless of arriving packets. Sends nothing.
    pub fn rest_until(&mut self, moment: Instant) {
        loop {
            let left = moment.saturating_sub(self.clients[0].now());
            if left.is_zero() {
                return;
            }
            match self.watch {
                Watch::Sockets(_) => thread::sleep(left),
                // The transport of such a queue may depend on this call to make progress.
                Watch::Single | Watch::Shared(_) => self.clients[0].wait(left),
            }
        }
    }

    /// NACKs and retries since the previous call.
    pub fn new_packets(&mut self) -> Packets {
        core::mem::take(&mut self.unreported)
    }

    /// Packet counts over all clients. This queries the kernel, so call it at the end of a run.
    #[must_use]
    pub fn packet_counts(&self) -> PacketCounts {
        let mut sum = PacketCounts::default();
        for client in &self.clients {
            let (packets, drops) = (client.packets(), client.drops());
            let second_answers = drops.get(DropReason::SecondAnswer);
            sum += PacketCounts {
                lost_receiving: packets.dropped_receive,
                lost_sending: packets.dropped_send,
                second_answers,
                ignored: drops.total() - second_answers,
            };
        }
        if let Watch::Shared(hub) = &self.watch {
            let (packets, ignored) = hub.counters();
            let (lost_receiving, lost_sending) = (packets.dropped_receive, packets.dropped_send);
            sum += PacketCounts { lost_receiving, lost_sending, second_answers: 0, ignored };
        }
        sum
    }

    /// The client at this place.
    #[must_use]
    pub fn client(&self, place: usize) -> &AnyClient {
        &self.clients[place]
    }

    /// Closes all sessions, waiting at most `timeout` for each. If one fails to close, the cluster is not responding,
    /// and the rest are left to expire.
    pub fn close(self, timeout: Duration) {
        sessions::report_fallback(&self.clients);
        match &self.watch {
            Watch::Shared(hub) => sessions::close(self.clients, hub, timeout),
            _ => _ = self.clients.into_iter().all(|client| client.close(timeout)),
        }
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.clients.iter().map(AnyClient::address).collect()
    }

    /// Reads a client's deadline and counters after it has sent or received, so that no turn visits all clients (X3).
    #[inline]
    fn note_state(&mut self, place: usize) {
        let client = &self.clients[place];
        self.timers.set(place, client.deadline());
        let counters = client.counters();
        let total = Packets { nacks: counters.backed_off, retries: counters.repeated };
        let seen = core::mem::replace(&mut self.seen[place], total);
        self.unreported.nacks += total.nacks - seen.nacks;
        self.unreported.retries += total.retries - seen.retries;
    }

    fn flush_shared(&self) {
        if let Watch::Shared(hub) = &self.watch {
            hub.flush();
        }
    }

    /// Fills `ready` with the clients that have a packet to read.
    fn look(&mut self, now: Instant, for_at_most: Duration) {
        self.ready.clear();
        let watch = match &self.watch {
            Watch::Sockets(watch) => watch,
            Watch::Shared(hub) => {
                hub.poll(now, for_at_most, &mut self.ready);
                // A client that failed to connect has left its lane behind.
                return self.ready.retain(|&place| place < self.clients.len());
            }
            Watch::Single => {
                if !for_at_most.is_zero() {
                    self.clients[0].wait(for_at_most);
                }
                return self.ready.push(0);
            }
        };
        let timeout = Timespec {
            tv_sec: for_at_most.as_secs().try_into().unwrap_or(i64::MAX),
            tv_nsec: for_at_most.subsec_nanos().into(),
        };
        self.events.clear();
        match epoll::wait(watch, spare_capacity(&mut self.events), Some(&timeout)) {
            Ok(_) => {
                let places = self.events.iter().map(|event| event.data.u64());
                self.ready.extend(places.filter_map(|place| usize::try_from(place).ok()));
            }
            // A signal; or a kernel that cannot: then every turn looks at every socket.
            Err(_) => self.ready.extend(0..self.clients.len()),
        }
    }
}
