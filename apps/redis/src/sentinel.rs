//! Sentinel discovery: a second port on which the proxy answers like a Redis Sentinel. See
//! docs/reference/redis-proxy.md.
//!
//! Every proxy can serve every client, so the choice of a master only keeps clients from reconnecting. The master
//! announces an epoch in its heartbeats, which pass through the log. All proxies name the live one with the highest
//! epoch, and then the highest address. A new master takes a higher epoch, so a returning proxy does not displace it.
//!
//! Invariants:
//! - V1. A proxy names a master only while the cluster answers its heartbeats. Otherwise it closes the connection. Some
//!   clients try their next Sentinel only after that, and not after an error or a null reply.
//! - V2. Subscribers get `+switch-master` only when a proxy that they may have been sent to is replaced. Jedis fails
//!   over on nothing else, and ioredis reconnects on each such event.

use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use app_common::proxy::read_password;
use redis_machine::peers::DOWN_AFTER;

use crate::listener::Listeners;

mod session;

pub(crate) use session::Session;

const DEFAULT_NAME: &str = "mymaster";

/// How many proxies that are down stay listed. Containers may get a new address at each start.
const DOWN_MAX: usize = 16;

/// After this long between two answers, the cluster may have missed the other proxies' heartbeats too.
const INTERRUPTION: Duration = Duration::from_millis(1_800);

/// Options for Sentinel discovery.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Sentinel")]
#[non_exhaustive]
pub struct SentinelOptions {
    /// Also answer Sentinel clients at this address, such as 0.0.0.0:26379. They then fail over between proxies.
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub sentinel_listen: Option<String>,
    /// The master's name that Sentinel clients ask for. Default: mymaster.
    #[arg(long, value_name = "NAME", requires = "sentinel_listen")]
    pub sentinel_name: Option<String>,
    /// Name this proxy as the master, instead of the one that the proxies agree on. Use it for a proxy beside its
    /// application.
    #[arg(long, requires = "sentinel_listen")]
    pub sentinel_names_itself: bool,
    /// Require authentication on the Sentinel port. The first line of this file is the password.
    #[arg(long, value_name = "FILE", requires = "sentinel_listen")]
    pub sentinel_password_file: Option<PathBuf>,
    /// The host name or IP address that Sentinel clients are sent to. Default: the address that the proxy listens on,
    /// or for a wildcard the address at which the client reached it.
    #[arg(long, value_name = "HOST", requires = "sentinel_listen")]
    pub announce_host: Option<String>,
    /// The port that Sentinel clients are sent to for commands, if it is mapped to another number.
    #[arg(long, value_name = "PORT", requires = "sentinel_listen", value_parser = clap::value_parser!(u16).range(1..))]
    pub announce_port: Option<u16>,
    /// The Sentinel port that other proxies tell their clients, if it is mapped to another number.
    #[arg(long, value_name = "PORT", requires = "sentinel_listen", value_parser = clap::value_parser!(u16).range(1..))]
    pub announce_sentinel_port: Option<u16>,
}

impl SentinelOptions {
    /// Validates the options.
    ///
    /// # Errors
    ///
    /// A name is malformed, or the password file cannot be read.
    pub fn check(&self) -> anyhow::Result<()> {
        let is_word = |text: &str| {
            (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
        };
        ensure!(
            self.sentinel_name.as_deref().is_none_or(is_word),
            "--sentinel-name must have 1 to 128 ASCII characters and no spaces"
        );
        let is_host = |host: &str| {
            is_word(host)
                && host.parse().map_or(!host.contains(':'), |ip: IpAddr| !ip.is_unspecified())
        };
        ensure!(
            self.announce_host.as_deref().is_none_or(is_host),
            "--announce-host must be a host name or IP address that clients can reach, without a port. Give the port \
             with --announce-port"
        );
        self.password().map(drop)
    }

    fn password(&self) -> anyhow::Result<Option<Vec<u8>>> {
        let file = self.sentinel_password_file.as_deref();
        file.map(|file| read_password("--sentinel-password-file", file)).transpose()
    }
}

/// The source address of packets to the first of `nodes` that has a route. Sends nothing.
fn own_ip(nodes: &[SocketAddr]) -> Option<IpAddr> {
    nodes.iter().find_map(|node| {
        let socket = UdpSocket::bind(if node.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(node).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
    })
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// What a proxy tells the others about itself.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Announcement {
    id: String,
    master_name: String,
    /// Its address in the cluster's network, which identifies its machine.
    machine: String,
    master: (String, u16),
    sentinel: (String, u16),
    /// 0 unless it is the master. `None` if it always names itself, as release 0.2.0 does.
    epoch: Option<u64>,
}

impl Announcement {
    fn encode(&self) -> String {
        let Self { id, master_name, machine, master, sentinel, epoch } = self;
        let epoch = epoch.map(|epoch| format!(" {epoch}")).unwrap_or_default();
        format!(
            "{id} {master_name} {machine} {} {} {} {}{epoch}",
            master.0, master.1, sentinel.0, sentinel.1
        )
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(bytes).ok()?.split(' ').map(str::to_owned);
        Some(Self {
            id: words.next()?,
            master_name: words.next()?,
            machine: words.next()?,
            master: (words.next()?, words.next()?.parse().ok()?),
            sentinel: (words.next()?, words.next()?.parse().ok()?),
            epoch: words.next().and_then(|epoch| epoch.parse().ok()),
        })
    }

    /// Whether both are the same Sentinel, perhaps before and after a restart.
    fn has_address_of(&self, other: &Self) -> bool {
        self.sentinel == other.sentinel
    }

    /// Whether both choose one master. Proxies on a loopback address do so only with those on their machine.
    fn agrees_with(&self, other: &Self) -> bool {
        let [here, there] = [self, other].map(|it| {
            (is_loopback(&it.master.0) || is_loopback(&it.sentinel.0)).then_some(&it.machine)
        });
        self.epoch.is_some() && other.epoch.is_some() && here == there
    }
}

/// Another proxy.
#[derive(Debug)]
struct Peer {
    said: Announcement,
    /// When it counts as down, if the cluster no longer lists it.
    down_at: Option<Instant>,
    is_down: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Event {
    Joined,
    Down,
    Returned,
    /// It is no longer the master.
    Replaced,
}

/// A change among the proxies.
#[derive(Debug)]
pub(crate) struct Change(Event, Announcement);

/// The state that all Sentinel connections of a proxy share.
#[derive(Debug)]
pub(crate) struct Sentinel {
    own: Announcement,
    /// The proxy listens on a wildcard, and no host is announced.
    follows_client: bool,
    password: Option<Vec<u8>>,
    peers: Vec<Peer>,
    /// The master, unless it is this proxy.
    other_master: Option<Announcement>,
    highest_epoch: u64,
    /// When the last heartbeat that was answered was sent.
    confirmed_at: Option<Instant>,
    since: Instant,
    /// Each session holds a clone.
    sessions: Arc<()>,
}

impl Sentinel {
    /// Returns `None` if there is no Sentinel port.
    pub(crate) fn open(
        listeners: &Listeners,
        options: &SentinelOptions,
        nodes: &[SocketAddr],
    ) -> anyhow::Result<Option<Self>> {
        let Some(sentinel) = listeners.sentinel_address else { return Ok(None) };
        let master = listeners.tls_address().or(listeners.plain_address());
        let master = master.context("--sentinel-listen needs --listen or --tls-listen")?;
        let own_ip = own_ip(nodes).context("--sentinel-listen: no route leads to a node")?;
        options.check()?;
        let announced = &options.announce_host;
        ensure!(
            announced.is_some() || !master.ip().is_loopback() || sentinel.ip().is_loopback(),
            "the Sentinel port {sentinel} would send clients on other machines to {master}. Listen on an address \
             that they can reach, or give --announce-host"
        );
        let address = |listener: SocketAddr, port: Option<u16>| {
            let ip = if listener.ip().is_unspecified() { own_ip } else { listener.ip() };
            (announced.clone().unwrap_or_else(|| ip.to_string()), port.unwrap_or(listener.port()))
        };
        Ok(Some(Self {
            own: Announcement {
                id: hex::encode(rand::random::<[u8; 20]>()),
                master_name: options.sentinel_name.as_deref().unwrap_or(DEFAULT_NAME).to_owned(),
                machine: own_ip.to_string(),
                master: address(master, options.announce_port),
                sentinel: address(sentinel, options.announce_sentinel_port),
                epoch: (!options.sentinel_names_itself).then_some(0),
            },
            follows_client: announced.is_none() && master.ip().is_unspecified(),
            password: options.password()?,
            peers: Vec::new(),
            other_master: None,
            highest_epoch: 0,
            confirmed_at: None,
            since: Instant::now(),
            sessions: Arc::default(),
        }))
    }

    /// For the heartbeat.
    pub(crate) fn announcement(&self) -> String {
        self.own.encode()
    }

    /// The number of open Sentinel connections.
    pub(crate) fn sessions(&self) -> usize {
        Arc::strong_count(&self.sessions) - 1
    }

    /// V1.
    pub(crate) fn is_in_contact(&self, now: Instant) -> bool {
        self.confirmed_at.is_some_and(|at| now < at + DOWN_AFTER)
    }

    fn master(&self) -> &Announcement {
        self.other_master.as_ref().unwrap_or(&self.own)
    }

    /// Takes the answer to a heartbeat, with the other proxies' announcements.
    pub(crate) fn confirm<'a>(
        &mut self,
        sent_at: Instant,
        now: Instant,
        announcements: impl Iterator<Item = &'a [u8]>,
    ) -> Vec<Change> {
        let was_interrupted =
            self.confirmed_at.replace(sent_at).is_some_and(|at| now > at + INTERRUPTION);
        let mut live: Vec<Announcement> = announcements.filter_map(Announcement::decode).collect();
        live.retain(|peer| {
            let is_here = !is_loopback(&peer.sentinel.0) || peer.machine == self.own.machine;
            is_here && peer.master_name == self.own.master_name
        });
        // The cluster briefly lists a restarted proxy twice. The higher epoch counts, so a master stays the master.
        live.sort_by_key(|peer| peer.epoch);
        let mut changes = Vec::new();
        for peer in &mut self.peers {
            if !peer.is_down && !live.iter().any(|one| one.has_address_of(&peer.said)) {
                let down_at = if was_interrupted { now + DOWN_AFTER } else { now };
                peer.is_down = now >= *peer.down_at.get_or_insert(down_at);
                changes.extend(peer.is_down.then(|| Change(Event::Down, peer.said.clone())));
            }
        }
        changes.extend(live.into_iter().filter_map(|said| self.note_live(said)));
        self.peers.sort_by_key(|peer| (peer.is_down, Reverse(peer.down_at)));
        self.peers.truncate(self.peers.partition_point(|peer| !peer.is_down) + DOWN_MAX);
        changes.extend(self.choose_master());
        changes
    }

    fn note_live(&mut self, said: Announcement) -> Option<Change> {
        self.highest_epoch = self.highest_epoch.max(said.epoch.unwrap_or(0));
        if said.has_address_of(&self.own) {
            self.own.epoch = self.own.epoch.map(|own| own.max(said.epoch.unwrap_or(0)));
            return None;
        }
        let peer = Peer { said: said.clone(), down_at: None, is_down: false };
        let Some(known) = self.peers.iter_mut().find(|known| known.said.has_address_of(&said))
        else {
            self.peers.push(peer);
            return Some(Change(Event::Joined, said));
        };
        core::mem::replace(known, peer).is_down.then_some(Change(Event::Returned, said))
    }

    fn choose_master(&mut self) -> Option<Change> {
        let (before, own) = (self.master().clone(), &self.own);
        let live = self.peers.iter().filter(|peer| !peer.is_down).map(|peer| &peer.said);
        let candidates = live.filter(|peer| peer.agrees_with(own)).chain([own]);
        let chosen = candidates.max_by_key(|one| (one.epoch, &one.sentinel));
        self.other_master = chosen.filter(|one| !one.has_address_of(own)).cloned();
        let epoch = match self.own.epoch? {
            _ if self.other_master.is_some() => 0,
            0 => self.highest_epoch.saturating_add(1),
            held => held,
        };
        (self.own.epoch, self.highest_epoch) = (Some(epoch), self.highest_epoch.max(epoch));
        (self.master().master != before.master).then_some(Change(Event::Replaced, before))
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn v2_only_the_loss_of_the_master_replaces_it() {
        use Event::{Down, Joined, Replaced, Returned};
        let mut listeners = Listeners::from(TcpListener::bind("127.0.0.1:0").unwrap());
        let address = listeners.add_sentinel("127.0.0.1:0", None).unwrap();
        let options = SentinelOptions { announce_host: Some("own".into()), ..Default::default() };
        let mut sentinel = Sentinel::open(&listeners, &options, &[address]).unwrap().unwrap();
        let began = Instant::now();
        let (first, other) = ("1 mymaster m a 1 a 2 7", "2 mymaster m z 1 z 2 0");
        let local = "3 mymaster 127.0.0.1 127.0.0.1 1 127.0.0.1 2 99";
        let steps: [(u64, &[&str], &[Event], &str); 9] = [
            (0, &[first, other], &[Joined, Joined, Replaced], "a"),
            // The whole cluster was unavailable.
            (9, &[], &[], "a"),
            (10, &[first, other], &[], "a"),
            (11, &[first], &[Down], "a"),
            // The master has restarted.
            (12, &[first, "4 mymaster m a 1 a 2 0"], &[], "a"),
            (13, &[], &[Down, Replaced], "own"),
            (14, &[first, other], &[Returned, Returned], "own"),
            (15, &[first, other, local, "5 mymaster m zz 1 zz 2"], &[Joined, Joined], "own"),
            (16, &[first, local, "2 mymaster m z 1 z 2 9"], &[Down, Replaced], "z"),
        ];
        for (second, live, expected, master) in steps {
            let now = began + Duration::from_secs(second);
            let changes = sentinel.confirm(now, now, live.iter().map(|it| it.as_bytes()));
            let events: Vec<Event> = changes.iter().map(|change| change.0).collect();
            assert_eq!((&events[..], &*sentinel.master().master.0), (expected, master), "{second}");
        }
    }
}
