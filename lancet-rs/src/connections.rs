//! One thread's connections to the cluster. Each has a socket and a session, and they are polled together. On other
//! back ends there is a single connection.
//!
//! Invariants:
//! - X1. A connection is polled only when it has a packet or its deadline has passed, because each poll costs a system
//!   call.
//! - X2. Requests are distributed round-robin, skipping connections whose window is full.

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::Once;
use std::thread;

use dataplane::backend::{Instant, Queue};
use hovercraft_client::{Client, Completion, ConnectError, Options, SubmitError};
use hovercraft_config::{Cluster, FanOut, Group, Mode};
use r2p2::drops::DropReason;
use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::fd::OwnedFd;
use rustix::io::Errno;
use thiserror::Error;

use crate::details::Timestamps;
use crate::load::CLOSE_TIMEOUT;
use crate::measure::PacketCounts;
use crate::random::{Purpose, stream_seed};
use crate::stop::Stop;
use crate::transport::ClientSettings;
use crate::workload::Kind;

/// Maximum number of ready sockets per poll. The next poll finds the rest.
const READY_MAX: usize = 64;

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
    /// The epoll instance. `None` for a single connection on a queue without a socket.
    watch: Option<OwnedFd>,
    events: Vec<epoll::Event>,
    /// Indexes of the clients that have a packet to read.
    ready: Vec<usize>,
    /// Index of the client for the next request.
    next: usize,
    /// Clients with unflushed packets.
    unflushed: Vec<usize>,
    /// Each client's deadline, and a lower bound of all deadlines.
    deadlines: Vec<Instant>,
    earliest: Instant,
    tick: Duration,
    ticked_at: Instant,
    /// The totals over all clients at the last query.
    seen: Packets,
    seen_timestamps: Timestamps,
    /// Whether reads bypass the log.
    has_stale_reads: bool,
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
    cluster: &Cluster,
    options: &Options,
    stop: &Stop,
) -> Result<AnyClient, ConnectionsError> {
    let refused = |source| ConnectionsError::Connect { place, source };
    let socket = Client::socket(cluster, options).map_err(refused)?;
    let wants_tc = |group: &Group| {
        (group.fan_out, group.mode, group.multicast) == (FanOut::Tc, Mode::Hovercraft, None)
    };
    if !socket.copies_by_tc() && cluster.group(options.group).is_some_and(wants_tc) {
        static SAID: Once = Once::new();
        SAID.call_once(|| {
            stdio::eprintln!(
                "lancet: fan_out: tc needs Linux 6.6, CAP_NET_ADMIN, CAP_BPF, CAP_PERFMON, and at \
                     most 63 sessions. Sending each copy separately instead"
            );
        });
    }
    epoll::add(watch, &socket, EventData::new_u64(place.into()), EventFlags::IN)?;
    let (address, stopped) = (socket.own(), || stop.asked().is_some());
    let client = Client::on_unless(Box::new(socket) as _, address, cluster, options, &stopped);
    client.map_err(refused)
}

impl Connections {
    /// Connects `count` clients for `thread`. `tick` bounds the wait in each poll.
    ///
    /// # Errors
    ///
    /// [`ConnectionsError`] for the first connection that fails. Earlier connections are closed.
    pub fn open(
        cluster: &Cluster,
        options: &Options,
        place: (u64, u32),
        count: u32,
        tick: Duration,
    ) -> Result<Self, ConnectionsError> {
        Self::open_unless(cluster, options, place, count, tick, &Stop::new())
    }

    /// [`Self::open`] that gives up when asked to `stop`.
    ///
    /// # Errors
    ///
    /// As `open`.
    pub fn open_unless(
        cluster: &Cluster,
        options: &Options,
        (seed, thread): (u64, u32),
        count: u32,
        tick: Duration,
        stop: &Stop,
    ) -> Result<Self, ConnectionsError> {
        let watch = epoll::create(CreateFlags::CLOEXEC)?;
        let mut clients = Vec::new();
        for place in 0..count {
            // Each connection of a thread gets its own random stream.
            let seed = stream_seed(seed ^ u64::from(place) << 32, thread, Purpose::Endpoint);
            let options = Options { seed: Some(seed), ..*options };
            match connect(&watch, place, cluster, &options, stop) {
                Ok(client) => clients.push(client),
                Err(error) => {
                    Self::of(clients, None, tick).close(CLOSE_TIMEOUT);
                    return Err(error);
                }
            }
        }
        Ok(Self::of(clients, Some(watch), tick))
    }

    /// Opens the single connection of a single-threaded run, on a queue that sends from `address`. `tick` is as in
    /// [`Self::open`].
    ///
    /// # Errors
    ///
    /// [`ConnectionsError`] if no node responds.
    pub fn on(
        queue: Box<dyn Queue>,
        address: SocketAddr,
        cluster: &Cluster,
        options: &Options,
        tick: Duration,
    ) -> Result<Self, ConnectionsError> {
        let client = Client::on(queue, address, cluster, options);
        let client = client.map_err(|source| ConnectionsError::Connect { place: 0, source })?;
        Ok(Self::of(vec![client], None, tick))
    }

    fn of(clients: Vec<AnyClient>, watch: Option<OwnedFd>, tick: Duration) -> Self {
        let mut connections = Self {
            deadlines: vec![Instant::ZERO; clients.len()],
            earliest: Instant::ZERO,
            clients,
            watch,
            events: Vec::with_capacity(READY_MAX),
            ready: Vec::new(),
            next: 0,
            unflushed: Vec::new(),
            tick,
            ticked_at: Instant::ZERO,
            seen: Packets::default(),
            seen_timestamps: Timestamps::default(),
            has_stale_reads: false,
        };
        // Packets for opening the sessions are not part of the load.
        let _opening = connections.new_packets();
        connections
    }

    /// Applies the settings before the first request.
    pub(crate) fn with_settings(mut self, settings: ClientSettings) -> anyhow::Result<Self> {
        if settings.stale_reads && !self.clients[0].has_stale_reads() {
            self.close(CLOSE_TIMEOUT);
            anyhow::bail!(
                "--stale-reads needs a replicated group and a client without a key: omit the option"
            );
        }
        self.has_stale_reads = settings.stale_reads;
        for client in &mut self.clients {
            client.set_batching(!settings.no_batching);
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
    /// index, or `None` if all windows are full.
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
        for _ in 0..self.clients.len() {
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
        for place in self.unflushed.drain(..) {
            self.clients[place].flush();
            self.deadlines[place] = self.clients[place].deadline().unwrap_or(Instant::MAX);
            self.earliest = self.earliest.min(self.deadlines[place]);
        }
    }

    /// Waits up to `for_at_most` for a packet, then polls every connection that has work (X1). Passes each completion
    /// and its connection's index to `take`. Returns whether a tick has passed.
    pub fn turn(&mut self, for_at_most: Duration, mut take: impl FnMut(usize, Completion)) -> bool {
        let now = self.clients[0].now();
        let ticks = now >= self.ticked_at + self.tick;
        if ticks {
            self.ticked_at = now;
        }
        let next = (self.ticked_at + self.tick).min(self.earliest).saturating_sub(now);
        self.look(if ticks { Duration::ZERO } else { for_at_most.min(next) });
        if self.earliest <= now {
            self.add_due(now);
        }
        for place in self.ready.drain(..) {
            self.clients[place].turn_with(
                #[inline(always)]
                |completion| take(place, completion),
            );
            self.deadlines[place] = self.clients[place].deadline().unwrap_or(Instant::MAX);
            self.earliest = self.earliest.min(self.deadlines[place]);
        }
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
                Some(_) => thread::sleep(left),
                // The transport of such a queue may depend on this call to make progress.
                None => self.clients[0].wait(left),
            }
        }
    }

    /// NACKs and retries since the previous call.
    pub fn new_packets(&mut self) -> Packets {
        let sum = |sum: Packets, client: &AnyClient| {
            let counters = client.counters();
            Packets {
                nacks: sum.nacks + counters.backed_off,
                retries: sum.retries + counters.repeated,
            }
        };
        let now = self.clients.iter().fold(Packets::default(), sum);
        let new = Packets {
            nacks: now.nacks - self.seen.nacks,
            retries: now.retries - self.seen.retries,
        };
        self.seen = now;
        new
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
        let _all = self.clients.into_iter().all(|client| client.close(timeout));
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.clients.iter().map(AnyClient::address).collect()
    }

    /// Adds the clients whose deadline has come to `ready`.
    fn add_due(&mut self, now: Instant) {
        self.earliest = Instant::MAX;
        for (place, &deadline) in self.deadlines.iter().enumerate() {
            if deadline > now {
                self.earliest = self.earliest.min(deadline);
            } else if !self.ready.contains(&place) {
                self.ready.push(place);
            }
        }
    }

    /// Fills `ready` with the clients that have a packet to read.
    fn look(&mut self, for_at_most: Duration) {
        self.ready.clear();
        let Some(watch) = &self.watch else {
            self.ready.push(0);
            if !for_at_most.is_zero() {
                self.clients[0].wait(for_at_most);
            }
            return;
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
