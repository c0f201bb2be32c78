//! The client's queue. Polling it or waiting on it steps the nodes and the wire.
//!
//! The load generator's loop therefore drives the whole cluster. Each poll of its port runs one round.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use dataplane::backend::{Arrival, BackendCounters, Instant, Queue};
use dataplane::dpdk::Dpdk;
use lancet_rs::connections::{Connections, ConnectionsError};
use lancet_rs::run::Opening;

use super::world::{Borrowed, Shelf};

/// UDP port of the client.
const PORT: u16 = 4_000;

/// The client's port, together with the world that it steps.
struct Stepping {
    port: Dpdk,
    world: Borrowed,
}

/// Connects a load, which owns the world until it ends.
///
/// # Errors
///
/// If the client's port cannot be created, or no node answers.
pub(super) fn connect(
    shelf: &Shelf,
    opening: Opening<'_>,
) -> Result<Connections, ConnectionsError> {
    let Opening { plan, tick, .. } = opening;
    let open = || {
        let from = plan.from.context("the load has no source address")?;
        let own = SocketAddr::new(from, PORT);
        let mut world = shelf.borrow()?;
        let port = world.client(own, opening.clock())?;
        anyhow::Ok((own, Stepping { port, world }))
    };
    let (own, queue) = open().map_err(|error| ConnectionsError::Dpdk(format!("{error:#}")))?;
    Connections::on_queue(Box::new(queue), own, &opening.builder(), tick)
}

impl Queue for Stepping {
    fn now(&self) -> Instant {
        self.port.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.world.step();
        self.port.receive(take)
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.port.send(to, head, tail)
    }

    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        self.port.send_all(to, head, tail)
    }

    fn flush(&mut self) {
        self.port.flush();
    }

    /// Steps the world until a round does some work, which may have produced a reply, or until the timeout.
    fn wait(&mut self, for_at_most: Duration) {
        let end = self.now() + for_at_most;
        while !self.world.step() && self.now() < end {
            self.world.pause();
        }
    }

    fn counters(&self) -> BackendCounters {
        self.port.counters()
    }

    fn details(&self, tell: &mut dyn FnMut(&'static str, u64)) {
        self.port.details(tell);
    }
}
