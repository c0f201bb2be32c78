//! Keeps a node's RDMA connections to the other members. The member with the lower ID connects, with `POST /rdma` on the
//! other's admin port. Until that succeeds, and after a connection has ended, packets go through UDP.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use crossbeam_channel::{self as channel, RecvTimeoutError, Sender};
use dataplane::error::BackendError;
use dataplane::rdma::{Connector, Device, Offer, State};
use tracing::{info, warn};

use super::handle::Handle;
use crate::admin_client::AdminError;
use crate::admin_client::auth::command;
use crate::admin_client::responses::PATH;
use crate::plan::Plan;

/// The interval at which ended connections are released.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The interval at which the members are read.
const MEMBERS_EVERY: Duration = Duration::from_millis(500);

/// The pause after an attempt. It doubles from the first value to the second, until a connection stays up for
/// [`STABLE`]. Otherwise an overloaded node would add to its load by connecting again and again.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(3)];

const STABLE: Duration = Duration::from_secs(10);

const TIMEOUT: Duration = Duration::from_secs(5);

/// Opens the plan's RDMA device, if it has one.
pub(crate) fn open(plan: &Plan) -> Result<Option<Device>, BackendError> {
    let Some(choice) = &plan.rdma else { return Ok(None) };
    let address = plan.member.data;
    let device = Device::open(choice, address.ip()).map_err(|error| BackendError {
        address,
        operation: "use RDMA",
        cause: io::Error::other(error),
        remedy: "`doctor --for rdma` checks this machine",
    })?;
    Ok(Some(device))
}

/// A node's connector, and the data addresses of the other members.
#[derive(Debug)]
pub(crate) struct Connections {
    pub(crate) connector: Connector,
    members: Mutex<BTreeMap<u8, SocketAddr>>,
}

impl Connections {
    /// The counter [`PATH`] of each other member.
    pub(crate) fn paths(&self) -> Vec<(String, u64)> {
        let path = |(id, &data)| {
            (format!("{PATH}{id}"), (self.connector.state(data) == Some(State::Up)).into())
        };
        self.members().iter().map(path).collect()
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<u8, SocketAddr>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The thread that maintains the connections. Dropping this value stops it.
#[derive(Debug)]
pub(crate) struct Dialer {
    _thread: Sender<()>,
}

/// The state of connecting to one member.
#[derive(Debug)]
struct Peer {
    data: SocketAddr,
    admin: SocketAddr,
    /// Each attempt has a thread, so that a dead member delays no other.
    attempt: Option<JoinHandle<io::Result<()>>>,
    retry_at: Instant,
    pause: Duration,
    up_since: Option<Instant>,
    /// The last logged reason for using UDP.
    reason: String,
}

impl Dialer {
    pub(crate) fn start(handle: Handle, connector: Connector) -> io::Result<Self> {
        handle.boards().rdma.get_or_init(|| Connections { connector, members: Mutex::default() });
        let (end, ended) = channel::bounded(0);
        let run = move || {
            let Some(connections) = handle.boards().rdma.get() else { return };
            let (mut peers, mut read_at) = (BTreeMap::new(), Instant::now());
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let ended = connections.connector.maintain();
                if Instant::now() >= read_at {
                    follow_members(&handle, &mut peers);
                    *connections.members() =
                        peers.iter().map(|(&id, peer)| (id, peer.data)).collect();
                    read_at = Instant::now() + MEMBERS_EVERY;
                }
                for (&id, peer) in &mut peers {
                    let last =
                        ended.iter().rfind(|(data, _)| *data == peer.data).map(|&(_, state)| state);
                    peer.poll(id, last, &handle, &connections.connector);
                }
            }
            connections.connector.close();
        };
        thread::Builder::new().name("hc-rdma".to_owned()).spawn(run)?;
        Ok(Self { _thread: end })
    }
}

/// Follows the members of the cluster, or those of the file until this node has joined.
fn follow_members(handle: &Handle, peers: &mut BTreeMap<u8, Peer>) {
    let (plan, Ok(known)) = (handle.plan(), handle.members()) else { return };
    let mut members: BTreeMap<_, _> =
        known.members.iter().map(|it| (it.id, (it.data, it.admin))).collect();
    if members.is_empty() {
        members.extend(plan.group.members.iter().map(|it| (it.id.number(), (it.data, it.admin))));
    }
    members.remove(&plan.member.id.number());
    peers.retain(|id, peer| members.get(id) == Some(&(peer.data, peer.admin)));
    for (id, (data, admin)) in members {
        let (retry_at, pause, reason) = (Instant::now(), PAUSES[0], String::new());
        peers.entry(id).or_insert(Peer {
            data,
            admin,
            attempt: None,
            retry_at,
            pause,
            up_since: None,
            reason,
        });
    }
}

impl Peer {
    /// `ended` is the final state of a connection that has ended since the last call.
    fn poll(&mut self, id: u8, ended: Option<State>, handle: &Handle, connector: &Connector) {
        match ended {
            Some(State::Unreachable) => {
                self.falls_back(id, "it does not confirm writes".to_owned())
            }
            Some(State::Damaged) => {
                self.falls_back(id, "it left an incomplete record in its ring".to_owned())
            }
            _ => {}
        }
        let state = connector.state(self.data);
        match (state, self.up_since) {
            (Some(State::Up), None) => {
                info!(node = id, "reached by RDMA");
                (self.up_since, self.reason) = (Some(Instant::now()), String::new());
            }
            (Some(State::Up), Some(since)) if since.elapsed() >= STABLE => self.pause = PAUSES[0],
            (Some(State::Up), _) => {}
            _ => self.up_since = None,
        }
        if let Some(attempt) = self.attempt.take_if(|attempt| attempt.is_finished()) {
            if let Ok(Err(error)) = attempt.join() {
                self.falls_back(id, error.to_string());
            }
            self.retry_at = Instant::now() + self.pause;
            self.pause = (2 * self.pause).min(PAUSES[1]);
        }
        let is_due = state.is_none() && self.attempt.is_none() && Instant::now() >= self.retry_at;
        if is_due && id > handle.plan().member.id.number() {
            let (connector, keys) = (connector.clone(), handle.keys_in_force());
            let (from, data, admin) = (handle.plan().member.data, self.data, self.admin);
            let exchange = move |offer: Offer| {
                let answer = command(
                    admin,
                    TIMEOUT,
                    keys.as_ref(),
                    &format!("/rdma?from={from}&to={data}&offer={offer}"),
                );
                let answer = answer.map_err(|error| match error {
                    AdminError::Refused { status: 404, .. } => {
                        io::Error::other("it does not use RDMA")
                    }
                    error => io::Error::other(error.to_string()),
                })?;
                String::from_utf8_lossy(&answer).trim().parse().map_err(io::Error::other)
            };
            let thread = thread::Builder::new().name("hc-rdma-dial".to_owned());
            self.attempt = thread.spawn(move || connector.connect(data, exchange)).ok();
        }
    }

    fn falls_back(&mut self, id: u8, reason: String) {
        if self.reason != reason {
            warn!(node = id, "reached by UDP instead of RDMA: {reason}");
            self.reason = reason;
        }
    }
}
