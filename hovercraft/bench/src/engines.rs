//! Nodes that run the engine's own turns (`--engine`), with its command ring, statistics and disk.
//!
//! Such a node cannot be copied, so it is measured in the running cluster. Its time therefore includes the cache misses
//! that the other nodes cause. A sync takes one step, and the disk's threads are not measured.

use core::hint::black_box;
use core::net::SocketAddr;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow};
use dataplane::backend::{Arrival, BackendCounters, Queue};
use dataplane::clock::Clock;
use dataplane::coalesce::Coalescing;
use hovercraft::application::ApplicationCounters;
use hovercraft::replica::Replica;
use hovercraft_engine::Measured;
use r2p2::Instant;
use r2p2::service::Service;
use tempfile::TempDir;

use crate::cables::{Cables, Port};
use crate::network::{Network, Node, Passed};
use crate::ports::{Fabric as _, Ports, time_of};
use crate::services::Running;
use crate::setup;
use crate::shape::Shape;
use crate::tape::Tape;
use crate::world::World;

/// The DPDK ports of a cluster of engines.
pub(crate) struct Engines {
    ports: Ports<Cables>,
    now_ns: Arc<AtomicU64>,
    /// Whether nothing was sent in this step, and no node has work left.
    is_idle: bool,
    /// The node whose turns are measured, and their time so far.
    measured: Option<usize>,
    busy: Duration,
    clock: Clock,
    clock_overhead: Duration,
    data: Option<TempDir>,
}

/// One node.
pub(crate) struct Engine {
    halves: Measured<VirtualTime>,
    shape: Shape,
    /// Packets that its two queues have sent.
    sent: Arc<AtomicU64>,
}

/// A queue whose clock is that of the benchmark.
struct VirtualTime {
    queue: Coalescing<Port>,
    now_ns: Arc<AtomicU64>,
    sent: Arc<AtomicU64>,
}

impl Queue for VirtualTime {
    /// The conversion costs about as many instructions as a reading of the real clock.
    #[inline]
    fn now(&self) -> Instant {
        Duration::from_nanos(self.now_ns.load(Relaxed))
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.receive_at(self.now(), |arrival| take(*arrival))
    }

    #[inline]
    fn receive_at(&mut self, now: Instant, mut take: impl FnMut(&Arrival<'_>)) -> usize {
        self.queue.receive_each(|arrival| take(&Arrival { not_before: now, ..*arrival }))
    }

    #[inline]
    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.sent.fetch_add(1, Relaxed);
        self.queue.send(to, head, tail)
    }

    #[inline]
    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        self.sent.fetch_add(to.len() as u64, Relaxed);
        self.queue.send_all(to, head, tail)
    }

    #[inline]
    fn flush(&mut self) {
        self.queue.flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.queue.wait(for_at_most);
    }

    fn counters(&self) -> BackendCounters {
        self.queue.counters()
    }
}

impl Node for Engine {
    fn replica(&self) -> &Replica {
        self.halves.replica()
    }

    fn replica_mut(&mut self) -> Option<&mut Replica> {
        None
    }

    fn counters(&self) -> &ApplicationCounters {
        self.halves.counters()
    }

    fn state(&self) -> Running {
        Running::restored(self.shape.service, &mut *self.halves.snapshot())
    }

    fn deadline(&self) -> Instant {
        self.halves.deadline()
    }
}

impl Engine {
    /// A turn under a separate name, which callgrind uses to select the counted part.
    #[inline(never)]
    fn turn_counted(&mut self) {
        self.halves.turn();
        black_box(());
    }
}

impl Engines {
    fn set_time(&self, now: Instant) {
        self.now_ns.store(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX), Relaxed);
    }
}

impl Network for Engines {
    type Node = Engine;

    const COUNTED: &str = "*::turn_counted";

    fn open(shape: Shape) -> Result<Self> {
        let data = shape.disk.then(tempfile::tempdir).transpose();
        let clock = Clock::start();
        Ok(Self {
            data: data.context("--disk needs a temporary directory. Set TMPDIR")?,
            ports: Ports::open(shape)?,
            now_ns: Arc::default(),
            is_idle: true,
            measured: None,
            busy: Duration::ZERO,
            clock,
            clock_overhead: time_of(clock),
        })
    }

    fn start(&mut self, shape: Shape, id: u8, now: Instant) -> Result<Engine> {
        self.set_time(now);
        let plan = setup::plan(shape, id, self.data.as_ref().map(TempDir::path))?;
        let settings = setup::settings(&plan, shape);
        let sent = Arc::<AtomicU64>::default();
        let queues = self.ports.take_first_node().map(|queue| VirtualTime {
            queue,
            now_ns: Arc::clone(&self.now_ns),
            sent: Arc::clone(&sent),
        });
        let make = move || Box::new(Running::new(shape.service)) as Box<dyn Service + Send>;
        let halves = Measured::start(plan, settings, setup::access(shape)?, Arc::new(make), queues);
        Ok(Engine { halves: halves.map_err(|why| anyhow!("node {id}: {why}"))?, shape, sent })
    }

    fn deliver(&mut self, now: Instant) {
        self.set_time(now);
        self.ports.wire.settle();
        self.is_idle = true;
    }

    fn is_idle(&self) -> bool {
        self.is_idle
    }

    fn waits_for(&self, place: usize) -> bool {
        self.ports.wire.has_frames_for(place)
    }

    fn turn(
        &mut self,
        place: usize,
        node: &mut Engine,
        _: Instant,
        _: Option<&mut Tape>,
    ) -> Passed {
        let received = node.replica().counters().packets;
        loop {
            if self.measured == Some(place) {
                let begin = self.clock.now();
                node.turn_counted();
                self.busy += self.clock.now().saturating_sub(begin + self.clock_overhead);
            } else {
                node.halves.turn();
            }
            node.halves.wait_for_disk();
            if !self.waits_for(place) {
                break;
            }
        }
        let left = node.sent.swap(0, Relaxed);
        self.is_idle &= left == 0 && node.deadline() > Instant::ZERO;
        Passed { came: node.replica().counters().packets - received, left }
    }

    fn client_takes(&mut self, take: &mut impl FnMut(SocketAddr, &[u8])) {
        self.ports.poll_client(take);
    }

    fn client_sends(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) {
        self.is_idle = false;
        self.ports.client_sends(to, head, tail);
    }

    fn client_done(&mut self) {
        self.ports.client_done();
    }

    fn time(mut world: World<Self>, batches: u64, rounds: u32) -> Result<Duration> {
        world.network.measured = Some(world.measured);
        let mut best = Duration::MAX;
        for _ in 0..rounds {
            world.run(batches, None)?;
            best = best.min(core::mem::take(&mut world.network.busy));
        }
        Ok(best)
    }

    fn count(world: World<Self>, batches: u64) -> Result<()> {
        Self::time(world, batches, 1).map(drop)
    }
}
