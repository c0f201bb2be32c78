//! Virtual links between ports in one process, for tests, single-process labs and benchmarks.
//!
//! A [`Wire`] connects any number of ports. Each port uses DPDK's `net_ring` driver, so its queues work as on any
//! device. The wire dequeues frames from the transmit rings, *copies* them for each receiver, and enqueues the copies
//! in the receive rings. The driver alone would pass pointers, and two receivers of a packet would share its memory.
//!
//! ```text
//!   port 1: transmit rings ─┐              ┌─> receive ring: port 1
//!   port 2: transmit rings ─┼─ Wire::step ─┼─> receive ring: port 2
//!   port 3: transmit rings ─┘              └─> receive ring: port 3
//! ```
//!
//! [`Plug::pair`] connects exactly two ports, without copying.
//!
//! Invariants:
//! - C1. A [`Bridge`] forwards each frame to the port on which its destination was last seen, or floods it. Addresses
//!   do not expire.
//! - C2. Every frame taken from a transmit ring is freed. Each copy is delivered, or counted as lost at its receiver.

#[allow(unsafe_code, reason = "calls DPDK; see its header")]
mod ffi;

use core::sync::atomic::{AtomicU64, Ordering};
use std::io;
use std::sync::Arc;

use self::ffi::{Ring, RingPort};
use super::packet::{Burst, Mbuf, Pool};
use crate::backend::Instant;
use crate::net::{Bridge, Way};

/// Connects ports. Frames move only during [`Wire::step`] and [`Wire::settle`].
#[derive(Debug)]
pub struct Wire {
    ends: Vec<End>,
    bridge: Bridge,
    burst: Burst,
    /// Last, because a pool can be freed only after the frames that are left in the rings.
    pool: Pool,
}

/// A port's end of the wire.
#[derive(Debug)]
struct End {
    port: Arc<RingPort>,
    lost: Arc<AtomicU64>,
}

/// A port on a wire. Open it as [`Device::Plugged`](super::port::Device::Plugged).
///
/// Clones refer to the same port. The port is removed from the wire after all clones and the open port are dropped.
#[derive(Clone, Debug)]
pub struct Plug {
    port: Arc<RingPort>,
    lost: Arc<AtomicU64>,
    pool: Pool,
}

/// The ring sizes of a port.
#[derive(Clone, Copy, Debug)]
pub struct PlugConfig {
    /// The capacity of the receive ring, in frames.
    pub inbox: u32,
    /// The capacity of each transmit ring, in frames.
    pub outbox: u32,
    /// The number of transmit queues.
    pub tx_queues: u16,
}

impl Default for PlugConfig {
    fn default() -> Self {
        Self { inbox: 2_047, outbox: 2_047, tx_queues: 2 }
    }
}

impl Wire {
    /// Creates a wire that allocates its copies from `pool`. The pool needs a buffer for each slot of every receive
    /// ring.
    #[must_use]
    pub fn new(pool: Pool) -> Self {
        Self { pool, ends: Vec::new(), bridge: Bridge::default(), burst: Burst::default() }
    }

    /// Creates a port and connects it.
    ///
    /// # Errors
    ///
    /// Fails if DPDK has no memory for the rings, or if all of its 32 ports are in use.
    pub fn plug_in(&mut self, config: PlugConfig) -> io::Result<Plug> {
        self.unplug();
        let eal = self.pool.eal();
        let inbox = Arc::new(Ring::new(eal, config.inbox)?);
        let outboxes: io::Result<Vec<_>> =
            (0..config.tx_queues).map(|_| Ring::new(eal, config.outbox).map(Arc::new)).collect();
        let port = Arc::new(RingPort::new(inbox, outboxes?)?);
        let lost = Arc::new(AtomicU64::new(0));
        self.ends.push(End { port: Arc::clone(&port), lost: Arc::clone(&lost) });
        self.bridge.add_end();
        Ok(Plug { port, lost, pool: self.pool.clone() })
    }

    /// Forwards one burst from each transmit queue, and returns the number of frames.
    pub fn step(&mut self) -> usize {
        let mut moved = 0;
        for from in 0..self.ends.len() {
            for queue in 0..self.ends[from].port.outboxes.len() {
                moved += self.ends[from].port.outboxes[queue].take(&mut self.burst);
                while let Some(frame) = self.burst.pop() {
                    self.carry(from, &frame);
                }
            }
        }
        moved
    }

    /// Removes the ports that are no longer referenced.
    fn unplug(&mut self) {
        for place in (0..self.ends.len()).rev() {
            if Arc::strong_count(&self.ends[place].port) == 1 {
                self.ends.remove(place);
                self.bridge.remove_end(place);
            }
        }
    }

    /// Forwards frames until all transmit queues are empty, and returns the number of frames.
    pub fn settle(&mut self) -> usize {
        self.unplug();
        core::iter::repeat_with(|| self.step()).take_while(|&moved| moved > 0).sum()
    }

    fn carry(&mut self, from: usize, frame: &Mbuf) {
        match self.bridge.way(from, frame.first(), Instant::ZERO) {
            Way::Nowhere(_) => {}
            Way::One(to) => deliver(&self.pool, &self.ends[to], frame),
            Way::Others => {
                for (_, end) in self.ends.iter().enumerate().filter(|&(to, _)| to != from) {
                    deliver(&self.pool, end, frame);
                }
            }
        }
    }
}

fn deliver(pool: &Pool, end: &End, frame: &Mbuf) {
    let mut copy = Burst::default();
    let is_there = pool.copy(frame).is_some_and(|frame| copy.push(frame).is_ok());
    if !is_there || end.port.inbox.put(&mut copy) == 0 {
        end.lost.fetch_add(1, Ordering::Relaxed);
    }
}

impl Plug {
    /// Creates two directly connected ports. Frames that one port transmits, on any queue, reach the other without a
    /// copy. Each direction holds `capacity` frames.
    ///
    /// # Errors
    ///
    /// See [`Wire::plug_in`].
    pub fn pair(pool: &Pool, capacity: u32, tx_queues: u16) -> io::Result<[Self; 2]> {
        let ring = || Ring::new(pool.eal(), capacity).map(Arc::new);
        let (one, other) = (ring()?, ring()?);
        let plug = |inbox: &Arc<Ring>, outbox: &Arc<Ring>| {
            let outboxes = vec![Arc::clone(outbox); tx_queues.into()];
            let port = Arc::new(RingPort::new(Arc::clone(inbox), outboxes)?);
            io::Result::Ok(Self { port, lost: Arc::default(), pool: pool.clone() })
        };
        Ok([plug(&one, &other)?, plug(&other, &one)?])
    }

    /// The port's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.port.name
    }

    /// Frames for this port that the wire dropped, because the receive ring was full or the wire's pool was empty.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// Injects a frame directly into the port's receive ring. Returns false if it does not fit.
    #[must_use]
    pub fn put(&self, frame: &[u8]) -> bool {
        let Some(mut packet) = self.pool.take() else { return false };
        let mut burst = Burst::default();
        packet.append(frame) && burst.push(packet).is_ok() && self.port.inbox.put(&mut burst) == 1
    }

    /// Whether frames wait in the port's receive ring.
    #[must_use]
    pub fn has_frames(&self) -> bool {
        !self.port.inbox.is_empty()
    }

    /// Removes a frame directly from the port's transmit rings.
    #[must_use]
    pub fn take(&self) -> Option<Mbuf> {
        self.port.outboxes.iter().find_map(|outbox| outbox.take_one())
    }
}
