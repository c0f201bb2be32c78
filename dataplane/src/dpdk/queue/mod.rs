//! [`Queue`] on a DPDK port. The network thread's queue receives and sends, and other threads' queues only send.
//!
//! Invariants:
//! - Q1. `not_before` is never later than a packet's arrival. Only a poll that returns nothing proves that the queue
//!   was empty, because a driver may read just a part of its queue. Even that poll proves nothing while the pool is
//!   almost exhausted, because a driver without buffers leaves frames in the queue.
//! - Q2. After [`Dpdk::open`] and [`Dpdk::transmit_queue`], the only allocations are packets from the pools.
//! - Q3. No code path leaks a packet. An idle queue holds up to one burst of spare buffers, until it sleeps. Packets
//!   that wait for ARP do not use the pools.

mod config;
#[allow(unsafe_code, reason = "one call to libc; see its header")]
mod ffi;
mod handed;
mod narrow;
mod open;
mod outlet;
mod receive;
mod routed;
mod stacks;
mod transmit;

use core::net::{SocketAddr, SocketAddrV4};
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use core::time::Duration;
use std::io;
use std::sync::Arc;

pub use config::{Addresses, DpdkConfig, DpdkError, Pools};
pub use open::{choose_port, choose_port_for, pools_for};

use self::narrow::Narrow;
use self::outlet::Outlet;
use self::receive::Receiver;
use self::transmit::Sender;
use super::cable::Plug;
use super::eal::Eal;
use super::port::{PortHistory, PortOptions, PortStats, PortWatch, TxQueue};
use crate::backend::{Arrival, BackendCounters, Instant, Queue};
use crate::capture::Tap;
use crate::clock::Clock;
use crate::net::{AddressingCounters, MacAddress, StackCounters};
use crate::pieces::Fragmenter;
use crate::udp::Waker;

/// The longest sleep between two polls of a waiting thread. A packet can be delayed by this much, plus the kernel's
/// wake-up latency.
const NAP: Duration = Duration::from_micros(20);

/// The longest sleep of a transmit-only thread while one of its packets waits for ARP.
const NAP_HELD: Duration = Duration::from_millis(1);

/// The capacity of the ring that passes one thread's frames to the network thread.
const HANDED_MAX: usize = 512;

/// The metric names for a pool's used and free buffers.
const RECEIVE_BUFFERS: [&str; 2] = ["receive_buffers_in_use", "receive_buffers_free"];
const TRANSMIT_BUFFERS: [&str; 2] = ["transmit_buffers_in_use", "transmit_buffers_free"];

/// One thread's queue on a DPDK port.
#[derive(Debug)]
pub struct Dpdk {
    own: SocketAddr,
    eal: Eal,
    clock: Clock,
    sender: Sender,
    fragmenter: Fragmenter,
    /// Set if the node has an IPv6 address.
    ipv6_fragmenter: Option<Fragmenter>,
    narrow: Narrow,
    /// The longest payload for the sender's fast path. It needs no fragments.
    short_max: usize,
    has_jumbo_frames: bool,
    waker: Waker,
    /// `None` in a transmit-only queue.
    network: Option<Box<Network>>,
}

/// The state that only the network thread's queue has.
#[derive(Debug)]
struct Network {
    pools: Pools,
    /// The device's unassigned transmit queues.
    spare: Vec<TxQueue>,
    /// How many empty buffers each thread has taken from the transmit pool in advance. The metrics count them as free.
    spare_buffers: Vec<Arc<AtomicUsize>>,
    receiver: Receiver,
    /// Counts the frames that a virtual link dropped before this port.
    plug: Option<Plug>,
    description: String,
}

impl Dpdk {
    /// Opens the port and allocates the memory. The first [`Queue::receive`] announces the address and joins the
    /// groups.
    ///
    /// # Errors
    ///
    /// Fails if the device or a pool cannot be set up, or if the addresses are invalid. The error includes a remedy.
    pub fn open(eal: &Eal, config: DpdkConfig) -> Result<Self, DpdkError> {
        Self::open_on(eal, config, PortOptions::default(), Addresses::default())
    }

    /// As [`Self::open`], with all further settings. New ones are added to these two structs. The VLAN is that of
    /// `config`.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn open_on(
        eal: &Eal,
        config: DpdkConfig,
        options: PortOptions,
        addresses: Addresses,
    ) -> Result<Self, DpdkError> {
        open::open(eal, config, options, addresses, |_| ())
    }

    /// Creates a transmit-only queue for another thread, with the same source address and port.
    ///
    /// The new queue gets its own transmit queue on the device, if one is left. Otherwise its frames pass through the
    /// thread of `self`. [`Self::description`] shows which case applies.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot open more files, or if `self` is transmit-only.
    pub fn transmit_queue(&mut self) -> io::Result<Self> {
        let only_sends =
            || io::Error::other("cannot create a transmit queue from a transmit-only queue");
        let network = self.network.as_mut().ok_or_else(only_sends)?;
        let waker = Waker::new()?;
        let outlet = if let Some(queue) = network.spare.pop() {
            network.description.push_str("; another thread has a transmit queue of its own");
            Outlet::Device(queue)
        } else {
            let (give, take) = handed::ring(self.clock, self.sender.hold_for());
            network.receiver.take_from(take);
            network.description.push_str(
                "; the device has no transmit queue left: another thread's frames pass through the network thread",
            );
            Outlet::Handed(give)
        };
        let writers = network.receiver.stacks.writers(open::offload_of(self.sender.offload()));
        let sender = self.sender.sibling(outlet, writers);
        network.spare_buffers.push(sender.spare_count());
        Ok(Self {
            own: self.own,
            eal: self.eal.clone(),
            clock: self.clock,
            sender,
            fragmenter: self.fragmenter.sibling(),
            ipv6_fragmenter: self.ipv6_fragmenter.as_ref().map(Fragmenter::sibling),
            narrow: network.receiver.narrow(),
            short_max: self.short_max,
            has_jumbo_frames: self.has_jumbo_frames,
            waker,
            network: None,
        })
    }

    /// Like [`Queue::send_all`], but with `from` as the source address, so that replies go there. A middlebox forwards
    /// datagrams with this. Nothing is sent if `from` is not IPv4.
    pub fn send_as(&mut self, from: SocketAddr, to: &[SocketAddr], payload: &[u8]) -> usize {
        match from {
            SocketAddr::V4(from) => self.take(Some(from), to, payload, &[]),
            SocketAddr::V6(_) => 0,
        }
    }

    #[inline(never)]
    fn take_general(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        if self.narrow.paths.may_limit(head.len() + tail.len()) {
            return self.take_narrow(to, head, tail);
        }
        if self.ipv6_fragmenter.is_some() {
            return self.take_each(to, head, tail);
        }
        self.take(None, to, head, tail)
    }

    #[inline]
    fn take(
        &mut self,
        from: Option<SocketAddrV4>,
        to: &[SocketAddr],
        head: &[u8],
        tail: &[u8],
    ) -> usize {
        let Self { sender, fragmenter, .. } = self;
        let mut take = |head: &[u8], tail: &[u8]| sender.take_as(from, to, head, tail);
        if fragmenter.must_fragment(head, tail) {
            fragmenter.fragment(head, tail, take)
        } else {
            take(head, tail)
        }
    }

    /// Sends each packet from the address of its destination's family.
    #[inline(never)]
    fn take_each(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        let runs = to.chunk_by(|a, b| a.is_ipv4() == b.is_ipv4());
        runs.map(|to| match self.ipv6_fragmenter.as_mut().filter(|_| to[0].is_ipv6()) {
            None => self.take(None, to, head, tail),
            Some(fragmenter) if fragmenter.must_fragment(head, tail) => {
                fragmenter.fragment(head, tail, |head, tail| self.sender.take_ipv6(to, head, tail))
            }
            Some(_) => self.sender.take_ipv6(to, head, tail),
        })
        .sum()
    }

    /// Returns a handle that interrupts [`Queue::wait`] from another thread.
    #[must_use]
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// The source address of sent packets.
    #[must_use]
    pub fn own(&self) -> SocketAddr {
        self.own
    }

    /// Copies each frame that this queue receives or sends to `tap`, from now on.
    pub fn capture(&mut self, tap: Tap) {
        *self.sender.tap() = Some(tap);
    }

    /// Describes the device, driver, address, queues and offloads for the operator. Empty for a transmit-only queue.
    #[must_use]
    pub fn description(&self) -> &str {
        self.network.as_ref().map_or("", |network| &network.description)
    }

    /// The network stack's counters for received frames. Zero for a transmit-only queue.
    #[must_use]
    pub fn stack_counters(&self) -> StackCounters {
        let network = self.network.as_ref();
        network.map(|network| network.receiver.stacks.counters()).unwrap_or_default()
    }

    /// The MAC address of the last host that claimed this node's IP address. Report it to the operator.
    #[must_use]
    pub fn duplicate(&self) -> Option<MacAddress> {
        self.network.as_ref()?.receiver.stacks.duplicate()
    }

    /// The counters for outgoing packets.
    #[must_use]
    pub fn addressing_counters(&self) -> AddressingCounters {
        self.sender.counters()
    }

    /// The device's counters. This calls the driver. Zero for a transmit-only queue.
    #[must_use]
    pub fn port_stats(&self) -> PortStats {
        let network = self.network.as_ref();
        network.map(|network| network.receiver.port.stats()).unwrap_or_default()
    }

    /// Returns a handle for monitoring the port from any thread. `None` for a transmit-only queue.
    #[must_use]
    pub fn watch(&self) -> Option<PortWatch> {
        self.network.as_ref().map(|network| network.receiver.port.watch())
    }

    /// Counts of link changes, device losses and recoveries.
    #[must_use]
    pub fn port_history(&self) -> PortHistory {
        let network = self.network.as_ref();
        network.map(|network| network.receiver.port.history()).unwrap_or_default()
    }

    #[cold]
    fn release(&mut self) {
        self.sender.release(self.clock.now());
    }

    /// Sleeps until a packet arrives, the waker fires or the timeout expires. Returns true if the eventfd was signaled.
    fn sleep(&mut self, for_at_most: Duration) -> bool {
        ffi::wake_on_time();
        self.sender.free_spare();
        let end = self.clock.now().saturating_add(for_at_most);
        loop {
            let now = self.clock.now();
            let mut nap = end.saturating_sub(now);
            if let Some(network) = &mut self.network {
                network.receiver.serve(now, &mut self.sender);
                if network.receiver.poll(now) {
                    return false;
                }
                nap = nap.min(NAP);
            } else {
                self.sender.release(now);
                if self.sender.holds_any() {
                    nap = nap.min(if self.sender.has_backlog() { NAP } else { NAP_HELD });
                }
            }
            if self.waker.sleep(nap) {
                return true;
            }
            if now >= end {
                return false;
            }
        }
    }
}

impl Queue for Dpdk {
    #[inline]
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.receive_each(|arrival| take(*arrival))
    }

    #[inline]
    fn receive_each(&mut self, take: impl FnMut(&Arrival<'_>)) -> usize {
        self.receive_at(self.clock.now(), take)
    }

    #[inline]
    fn receive_at(&mut self, now: Instant, take: impl FnMut(&Arrival<'_>)) -> usize {
        let Some(network) = &mut self.network else { return 0 };
        self.eal.ensure_registered();
        let receiver = &mut network.receiver;
        let handed_up =
            if receiver.poll(now) { receiver.hand_up(now, &mut self.sender, take) } else { 0 };
        network.receiver.serve(now, &mut self.sender);
        handed_up
    }

    #[inline(always)]
    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        if let SocketAddr::V4(to) = to
            && head.len() + tail.len() <= self.short_max
            && self.sender.take_short(to, head, tail)
        {
            return true;
        }
        self.take_general(&[to], head, tail) == 1
    }

    #[inline]
    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        match *to {
            [to] => self.send(to, head, tail).into(),
            _ => self.take_general(to, head, tail),
        }
    }

    #[inline(always)]
    fn flush(&mut self) {
        if self.sender.has_queued() {
            self.eal.ensure_registered();
            self.sender.transmit();
        }
        if self.sender.holds_any() {
            self.release();
        }
    }

    fn pin_peers(&mut self, peers: &[SocketAddr]) {
        self.network.iter_mut().for_each(|network| network.receiver.stacks.pin(peers));
    }

    fn has_jumbo_frames(&self) -> bool {
        self.has_jumbo_frames
    }

    /// Polls the device every 20 microseconds. A waker ends the wait at once.
    fn wait(&mut self, for_at_most: Duration) {
        if !self.waker.sleeps() {
            return;
        }
        self.eal.ensure_registered();
        let raised = self.sleep(for_at_most);
        self.waker.is_awake(raised);
    }

    /// A NIC's counters are up to 100 ms old. For a virtual device this calls the driver, so do not call it in every
    /// loop iteration.
    fn counters(&self) -> BackendCounters {
        let (sent, dropped_send) = self.sender.totals();
        let mut counters = BackendCounters { sent, dropped_send, ..BackendCounters::default() };
        if let Some(network) = &self.network {
            let stats = network.receiver.port.recent_stats();
            let on_the_wire = network.plug.as_ref().map_or(0, Plug::lost);
            counters.received = network.receiver.received;
            counters.dropped_send += network.receiver.expired();
            counters.dropped_receive = stats.missed
                + stats.no_buffer
                + stats.errors_in
                + network.receiver.too_long
                + on_the_wire;
        }
        counters
    }

    /// Reports the counters of the network stack, the device, the port and the pools. A transmit-only queue reports
    /// only the counters for its outgoing packets.
    fn details(&self, report: &mut dyn FnMut(&'static str, u64)) {
        for (name, total) in self.addressing_counters().iter() {
            report(name, total);
        }
        report("transmit_deferred", self.sender.deferred());
        let Some(network) = self.network.as_deref() else { return };
        for (name, total) in self.stack_counters().iter() {
            report(name, total);
        }
        let PortStats { missed, no_buffer, errors_in, errors_out, .. } =
            network.receiver.port.recent_stats();
        let PortHistory { link_changes, losses, returns, refusals } = self.port_history();
        report("device_missed", missed);
        report("device_no_buffer", no_buffer);
        report("device_errors_in", errors_in);
        report("device_errors_out", errors_out);
        report("device_losses", losses);
        report("device_returns", returns);
        report("device_refusals", refusals);
        report("link_changes", link_changes);
        let Pools { receive, transmit } = &network.pools;
        let spare = network.spare_buffers.iter().map(|count| count.load(Relaxed) as u64).sum();
        for (pool, spare, [in_use, free]) in
            [(receive, 0, RECEIVE_BUFFERS), (transmit, spare, TRANSMIT_BUFFERS)]
        {
            let count = u64::from(pool.count());
            let available = count.min(u64::from(pool.available()) + spare);
            report(in_use, count - available);
            report(free, available);
        }
    }
}

impl Drop for Dpdk {
    fn drop(&mut self) {
        self.sender.finish();
        if let Some(network) = &mut self.network {
            network.receiver.leave(self.clock.now(), &mut self.sender);
        }
    }
}
