//! The nodes and their wire, as one value that its owner steps.
//!
//! Invariants:
//! - W1. There is one [`World`], and only its owner steps it. A load borrows it from the idle thread ([`Shelf`]) and
//!   returns it when the load ends, for any reason.
//! - W2. Every receiver gets its own copy of a frame (`dataplane::dpdk::cable`). No two nodes share a packet buffer.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use dataplane::clock::Clock;
use dataplane::dpdk::cable::{PlugConfig, Wire};
use dataplane::dpdk::packet::Pool;
use dataplane::dpdk::port::Device;
use dataplane::dpdk::{Dpdk, DpdkConfig, Eal};
use hovercraft_config::{Cluster, Idle};
use hovercraft_node::stepped::{AnyQueue, Attendant, Stepped, dpdk_config};
use hovercraft_node::{Plan, Services};

/// The queue length of a port, and the number of buffers per port in the wire's pool.
const INBOX: u32 = 2_047;

/// The data size of a wire buffer in bytes.
const BUFFER_SIZE: u16 = 2_112;

/// The sleep after an idle round, if the idle policy is to sleep.
const SLEEP: Duration = Duration::from_micros(50);

/// A request to kill a node, with a channel for the confirmation.
pub(super) struct Kill {
    pub(super) node: u8,
    pub(super) done: Sender<()>,
}

/// The running nodes by ID, and their wire.
pub(super) struct World {
    nodes: Vec<(u8, Stepped)>,
    kills: Receiver<Kill>,
    idle: Idle,
    /// The network's prefix length.
    prefix: u8,
    eal: Eal,
    /// Declared last, so that the ports are dropped first.
    wire: Wire,
}

/// A new world, and the handles that control it.
pub(super) struct Made {
    pub(super) world: World,
    pub(super) attendants: Vec<(u8, Attendant)>,
    pub(super) kills: Sender<Kill>,
}

impl World {
    /// Creates the nodes of the only group, without stepping them.
    pub(super) fn make(eal: &Eal, services: &Services, cluster: &Cluster) -> anyhow::Result<Made> {
        let group = &cluster.groups[0];
        let ports = u32::try_from(group.members.len() + 1)?;
        let mut wire = Wire::new(Pool::new(eal, ports * (INBOX + 1), BUFFER_SIZE, None)?);
        let (mut nodes, mut attendants) = (Vec::new(), Vec::new());
        // All nodes share one clock.
        let clock = Clock::start();
        for member in &group.members {
            let id = member.id.number();
            let plan = Plan::new(cluster.clone(), None, Some(id))?;
            let queues = queues(eal, &mut wire, &plan, clock)
                .with_context(|| format!("node {id} has no port"))?;
            let (node, attendant) = services.step(plan, queues)?;
            nodes.push((id, node));
            attendants.push((id, attendant));
        }
        let (kill, kills) = channel();
        let (idle, prefix) = (group.node.idle, group.node.dpdk.prefix);
        let world = Self { nodes, kills, idle, prefix, eal: eal.clone(), wire };
        Ok(Made { world, attendants, kills: kill })
    }

    /// A port for the client, which sends from `own`.
    pub(super) fn client(&mut self, own: SocketAddr, clock: Clock) -> anyhow::Result<Dpdk> {
        let plug = self.wire.plug_in(PlugConfig { tx_queues: 1, ..PlugConfig::default() })?;
        let config =
            DpdkConfig { clock, ..DpdkConfig::new(own, self.prefix, Device::Plugged(plug)) };
        open(&self.eal, config)
    }

    /// Runs one round: steps each node, then delivers all sent frames. Returns whether any work was done.
    pub(super) fn step(&mut self) -> bool {
        while let Ok(Kill { node, done }) = self.kills.try_recv() {
            self.nodes.retain(|(id, _)| *id != node);
            // Detach its port from the wire.
            self.wire.settle();
            // The requester may have timed out.
            let _ = done.send(());
        }
        let mut busy = false;
        for (_, node) in &mut self.nodes {
            busy |= node.turn();
        }
        busy | (self.wire.settle() > 0)
    }

    /// Applies the idle policy after a round without work.
    pub(super) fn pause(&self) {
        match self.idle {
            Idle::Spin => core::hint::spin_loop(),
            Idle::Yield | Idle::Auto => thread::yield_now(),
            Idle::Sleep => thread::sleep(SLEEP),
        }
    }
}

/// A node's port, with a transmit queue for each half.
fn queues(eal: &Eal, wire: &mut Wire, plan: &Plan, clock: Clock) -> anyhow::Result<[AnyQueue; 2]> {
    let plug = wire.plug_in(PlugConfig { inbox: INBOX, ..PlugConfig::default() })?;
    let mut network = open(eal, dpdk_config(plan, Device::Plugged(plug), clock))?;
    let application = network.transmit_queue()?;
    Ok([Box::new(network), Box::new(application)])
}

fn open(eal: &Eal, mut config: DpdkConfig) -> anyhow::Result<Dpdk> {
    // An in-process port cannot be unplugged.
    config.port.is_watched = false;
    Ok(Dpdk::open(eal, config)?)
}

/// Passes the world between the threads that step it (W1).
pub(super) struct Shelf {
    wanted: AtomicBool,
    lend: Sender<World>,
    lent: Mutex<Receiver<World>>,
    give_back: Sender<World>,
}

/// A borrowed world. Dropping it returns the world.
pub(super) struct Borrowed {
    /// `None` only during drop.
    world: Option<World>,
    home: Sender<World>,
}

impl Shelf {
    /// Also returns the channel on which the idle thread gets the world back.
    pub(super) fn new() -> (Self, Receiver<World>) {
        let ((lend, lent), (give_back, back)) = (channel(), channel());
        (Self { wanted: AtomicBool::new(false), lend, lent: Mutex::new(lent), give_back }, back)
    }

    /// Steps the world and lends it out on request. Returns only if a borrower broke an invariant.
    pub(super) fn idle(&self, mut world: World, back: &Receiver<World>) {
        loop {
            if self.wanted.swap(false, Ordering::AcqRel) {
                let given = self.lend.send(world).is_ok();
                let Some(came) = back.recv().ok().filter(|_| given) else { return };
                world = came;
            }
            if !world.step() {
                world.pause();
            }
        }
    }

    /// Waits until the idle thread releases the world, and borrows it.
    pub(super) fn borrow(&self) -> anyhow::Result<Borrowed> {
        let lent = self.lent.lock().unwrap_or_else(PoisonError::into_inner);
        self.wanted.store(true, Ordering::Release);
        let world = lent.recv().context("the thread that steps the nodes has exited")?;
        Ok(Borrowed { world: Some(world), home: self.give_back.clone() })
    }
}

impl core::ops::Deref for Borrowed {
    type Target = World;

    fn deref(&self) -> &World {
        self.world.as_ref().unwrap_or_else(|| unreachable!("taken when dropped"))
    }
}

impl core::ops::DerefMut for Borrowed {
    fn deref_mut(&mut self) -> &mut World {
        self.world.as_mut().unwrap_or_else(|| unreachable!("taken when dropped"))
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        if thread::panicking() {
            // A node broke an invariant, so the world must not be stepped again.
            std::process::abort();
        }
        if let Some(world) = self.world.take() {
            // The receiver is gone only when the process is exiting.
            let _ = self.home.send(world);
        }
    }
}
