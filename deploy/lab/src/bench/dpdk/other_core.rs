//! The process on the other core. One thread at a time runs the load, the followers and the switch between them.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::mpsc::{TryRecvError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::ensure;
use dataplane::backend::{Arrival, BackendCounters, Instant, Queue};
use dataplane::clock::Clock;
use dataplane::dpdk::cable::Plug;
use dataplane::dpdk::forward::Switch;
use dataplane::dpdk::packet::{Pool, room_for};
use dataplane::dpdk::port::{Device, PortConfig};
use dataplane::dpdk::queue::Pools;
use dataplane::dpdk::{Dpdk, DpdkConfig, Eal};
use hovercraft_config::Cluster;
use hovercraft_node::stepped::{Attendant, Stepped, dpdk_config, log_to_stderr};
use hovercraft_node::{Plan, Services};
use lancet_rs::cli::{self, Arguments};
use lancet_rs::connections::Connections;
use lancet_rs::program::{End, load};
use lancet_rs::stop::Stop;

use super::{FOLLOWERS_FILE, Order, Part, SERVER, eal_arguments, echo, memif};
use crate::floor;

const CLIENT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(10, 9, 0, 100), 4_000));

/// The buffers that all ports share. They suffice for seven copies of each packet in flight.
const BUFFERS: u32 = 32_767;

/// The client's port, the switch and the followers.
struct Network {
    client: Dpdk,
    followers: Vec<Stepped>,
    switch: Switch,
}

/// The queue of one load. Each poll of it also runs the [`Network`] once.
struct Client {
    network: Arc<Mutex<Network>>,
    /// The load's clock, and how much later than the port's it was started.
    clock: Clock,
    offset: Duration,
}

/// Creates the ports that end at the switch.
struct Ports {
    pool: Pool,
    /// The capacity of each direction of a link, in frames.
    capacity: u32,
}

impl Network {
    fn step(&mut self) {
        let now = self.client.now();
        self.switch.step(now);
        if self.followers.iter_mut().fold(false, |busy, follower| busy | follower.turn()) {
            self.switch.step(now);
        }
    }
}

fn lock(network: &Mutex<Network>) -> MutexGuard<'_, Network> {
    network.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Ports {
    fn connect(switch: &mut Switch, device: Device) -> anyhow::Result<()> {
        let usual = PortConfig::new(device);
        Ok(switch.add(PortConfig {
            promiscuous: true,
            tx_queues: 1,
            is_watched: false,
            ..usual
        })?)
    }

    /// A new link to the switch.
    fn link(&self, switch: &mut Switch) -> anyhow::Result<Device> {
        let [near, far] = Plug::pair(&self.pool, self.capacity, 2)?;
        Self::connect(switch, Device::Plugged(far))?;
        Ok(Device::Plugged(near))
    }

    fn open(&self, mut config: DpdkConfig) -> anyhow::Result<Dpdk> {
        config.pools = Some(Pools { receive: self.pool.clone(), transmit: self.pool.clone() });
        config.port.is_watched = false;
        Ok(Dpdk::open(self.pool.eal(), config)?)
    }
}

impl Client {
    fn new(network: &Arc<Mutex<Network>>, clock: Clock) -> Self {
        let now = clock.now();
        let offset = lock(network).client.now().saturating_sub(now);
        Self { network: Arc::clone(network), clock, offset }
    }
}

/// Connects to the server, starts the followers if there is a cluster, and runs the loads that standard input orders.
pub(super) fn run(part: &Part) -> anyhow::Result<()> {
    log_to_stderr();
    let eal = Eal::start(&eal_arguments(part.core))?;
    let pool = Pool::new(&eal, BUFFERS, room_for(1_500), None)?;
    let (mut switch, ports) = (Switch::new(pool.clone()), Ports { pool, capacity: 1 << part.size });
    let client = ports.open(DpdkConfig::new(CLIENT, 24, ports.link(&mut switch)?))?;
    let to_server = memif(&part.directory, &format!("role=client,rsize={}", part.size))?;
    Ports::connect(&mut switch, Device::Added(to_server))?;
    let clock = Clock::start();
    let (followers, _attendants): (_, Vec<Attendant>) =
        followers(part, &ports, &mut switch, clock)?.into_iter().unzip();
    let network = Arc::new(Mutex::new(Network { client, followers, switch }));
    let (tell, orders) = channel();
    thread::spawn(move || io::stdin().lines().try_for_each(|line| tell.send(line)));
    loop {
        let order = match orders.try_recv() {
            Ok(line) => serde_json::from_str(&line?)?,
            Err(TryRecvError::Disconnected) => return Ok(()),
            Err(TryRecvError::Empty) => {
                lock(&network).step();
                thread::yield_now();
                continue;
            }
        };
        match order {
            Order::Lancet(words) => lancet(words, &network)?,
            Order::Echo { open, request, warm, length } => {
                let mut client = Client::new(&network, clock);
                floor::print(&echo::load(&mut client, (open, request), (warm, length))?)?;
            }
        }
    }
}

fn followers(
    part: &Part,
    ports: &Ports,
    switch: &mut Switch,
    clock: Clock,
) -> anyhow::Result<Vec<(Stepped, Attendant)>> {
    let file = part.directory.join(FOLLOWERS_FILE);
    if !file.exists() {
        return Ok(Vec::new());
    }
    let (cluster, services) = (Cluster::load(&file)?, Services::new().with_ours());
    let members = cluster.groups[0].members.iter().filter(|member| member.data != SERVER.into());
    members
        .map(|member| {
            let plan = Plan::new(cluster.clone(), None, Some(member.id.number()))?;
            let mut network = ports.open(dpdk_config(&plan, ports.link(switch)?, clock))?;
            let application = network.transmit_queue()?;
            Ok(services.step(plan, [Box::new(network), Box::new(application)])?)
        })
        .collect()
}

fn lancet(words: Vec<String>, network: &Arc<Mutex<Network>>) -> anyhow::Result<()> {
    let arguments = Arguments::of(words.iter().map(Into::into))?;
    let plan = cli::Plan::new(&arguments)?;
    let end = load(&arguments, &plan, words.into_iter(), &Stop::new(), &|opening| {
        let client = Client::new(network, opening.clock());
        Connections::sharing(Box::new(client), CLIENT, opening)
    });
    ensure!(end? == End::Good, "a reply did not match its request");
    Ok(())
}

impl Queue for Client {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        let mut network = lock(&self.network);
        network.step();
        network.client.receive_each(|it| {
            take(Arrival { not_before: it.not_before.saturating_sub(self.offset), ..*it });
        })
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        lock(&self.network).client.send(to, head, tail)
    }

    fn flush(&mut self) {
        lock(&self.network).client.flush();
    }

    /// Sleeping would stop the followers too.
    fn wait(&mut self, _for_at_most: Duration) {}

    fn counters(&self) -> BackendCounters {
        lock(&self.network).client.counters()
    }
}
