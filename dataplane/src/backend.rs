//! The interface of all back ends. `tests/backend_contract` checks each back end against it.
//!
//! A back end does not guarantee delivery or order. It may or may not deliver a multicast packet to its own sender.
//!
//! Invariants:
//! - D1. [`Arrival::not_before`] is never later than the packet's arrival, so an age computed from it is never too
//!   small.
//! - D2. Each packet that [`Queue::send`] accepts is counted once, as sent or as dropped. Each refused packet is
//!   counted as dropped.
//! - D3. A queue does not allocate after warm-up.

use core::net::SocketAddr;
use core::time::Duration;

use crate::timestamps::{Timestamp, Timestamps};

/// A monotonic point in time, measured from the start of the back end's clock.
pub type Instant = Duration;

/// A received packet. It borrows the back end's receive buffer until the callback returns.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// The source address.
    pub from: SocketAddr,
    /// The local address that the packet was sent to.
    pub to: ArrivedAt,
    /// A lower bound on the arrival time: the latest known time at which the packet was not yet in the receive queue
    /// (design rule HC8).
    pub not_before: Instant,
    /// UDP payload.
    pub bytes: &'a [u8],
}

/// Which of our addresses a packet was sent to.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum ArrivedAt {
    /// This node's unicast address.
    Own,
    /// A multicast group, by its index in the configuration.
    Group(u8),
}

/// Packet counts of a back end since it was opened.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BackendCounters {
    /// Packets delivered to the caller.
    pub received: u64,
    /// Packets passed to the network.
    pub sent: u64,
    /// Packets that the kernel or the NIC dropped before they were read. A GSO or GRO batch that is dropped as a whole
    /// counts once.
    pub dropped_receive: u64,
    /// Packets that could not be sent.
    pub dropped_send: u64,
}

/// One thread's access to the network.
pub trait Queue: Send {
    /// The current time. The event loop reads it once per iteration.
    fn now(&self) -> Instant;

    /// Reads at most one burst, calls `take` for each packet, and returns the number of packets.
    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize;

    /// Like [`Self::receive`], with a callback that can be inlined. A queue that unpacks many packets from one datagram
    /// then avoids an indirect call per packet.
    #[inline]
    fn receive_each(&mut self, mut take: impl FnMut(&Arrival<'_>)) -> usize
    where
        Self: Sized,
    {
        self.receive(&mut |arrival| take(&arrival))
    }

    /// Like [`Self::receive_each`], for a caller that has just read [`Self::now`]. That saves a reading of the clock.
    #[inline]
    fn receive_at(&mut self, now: Instant, take: impl FnMut(&Arrival<'_>)) -> usize
    where
        Self: Sized,
    {
        let _unused = now;
        self.receive_each(take)
    }

    /// Queues a packet, consisting of `head` and `tail`, for the next flush. A full queue flushes itself first.
    ///
    /// Returns false if the packet was refused. It then counts as dropped.
    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool;

    /// Queues the same payload for each address in `to`, and returns the number of accepted packets.
    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        to.iter().filter(|&&to| self.send(to, head, tail)).count()
    }

    /// Passes the queued packets to the network. A back end may keep packets that its device cannot take yet. It then
    /// passes them on during later calls of this method, [`Self::receive`] or [`Self::wait`].
    fn flush(&mut self);

    /// Waits until a packet arrives or `for_at_most` has elapsed. A back end that cannot wait returns at once.
    fn wait(&mut self, for_at_most: Duration);

    /// Makes [`Arrival::not_before`] as precise as possible from now on, even if that costs CPU time.
    ///
    /// Without this call, a loop that slept or was descheduled knows only that a packet arrived after its last poll. A
    /// busy-polling loop gains nothing from it. Call it in each iteration that needs the precision, because a back end
    /// may return to its default after a few seconds.
    fn stamp_arrivals(&mut self) {}

    /// Enables receive timestamps for [`Self::receive_timestamped`], and returns the best source that is in use. This
    /// may block for a moment.
    fn enable_timestamps(&mut self) -> Timestamps {
        Timestamps::User
    }

    /// Like [`Self::receive`], and passes each packet's receive timestamp if it has one.
    fn receive_timestamped(
        &mut self,
        take: &mut dyn FnMut(Arrival<'_>, Option<Timestamp>),
    ) -> usize {
        self.receive(&mut |arrival| take(arrival, None))
    }

    /// Names the peers whose link-layer addresses other hosts must not displace, such as a cluster's members. Each call
    /// replaces the earlier ones. It has no effect if the kernel resolves the addresses.
    fn pin_peers(&mut self, peers: &[SocketAddr]) {
        let _nothing = peers;
    }

    /// Whether this queue sends and receives [jumbo datagrams](crate::coalesce::JUMBO_MAX), each in one frame.
    fn has_jumbo_frames(&self) -> bool {
        false
    }

    /// The queue's new address, if it had to leave the one that it was opened with.
    fn moved_to(&self) -> Option<SocketAddr> {
        None
    }

    /// Replaces the system's randomness in a simulation, so that a run can be repeated.
    #[doc(hidden)]
    fn simulated_seed(&self) -> Option<u64> {
        None
    }

    /// The packet counts. This may make system calls, so do not call it in every loop iteration.
    fn counters(&self) -> BackendCounters;

    /// Reports additional metrics of this back end, most of them counters. The names and their order are always the
    /// same. Like [`Self::counters`], this may make system calls.
    fn details(&self, report: &mut dyn FnMut(&'static str, u64)) {
        let _nothing = report;
    }
}

/// A queue whose back end is chosen at run time.
impl<Q: Queue + ?Sized> Queue for Box<Q> {
    fn now(&self) -> Instant {
        (**self).now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        (**self).receive(take)
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        (**self).send(to, head, tail)
    }

    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        (**self).send_all(to, head, tail)
    }

    fn flush(&mut self) {
        (**self).flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        (**self).wait(for_at_most);
    }

    fn stamp_arrivals(&mut self) {
        (**self).stamp_arrivals();
    }

    fn enable_timestamps(&mut self) -> Timestamps {
        (**self).enable_timestamps()
    }

    fn receive_timestamped(
        &mut self,
        take: &mut dyn FnMut(Arrival<'_>, Option<Timestamp>),
    ) -> usize {
        (**self).receive_timestamped(take)
    }

    fn pin_peers(&mut self, peers: &[SocketAddr]) {
        (**self).pin_peers(peers);
    }

    fn has_jumbo_frames(&self) -> bool {
        (**self).has_jumbo_frames()
    }

    fn moved_to(&self) -> Option<SocketAddr> {
        (**self).moved_to()
    }

    fn simulated_seed(&self) -> Option<u64> {
        (**self).simulated_seed()
    }

    fn counters(&self) -> BackendCounters {
        (**self).counters()
    }

    fn details(&self, report: &mut dyn FnMut(&'static str, u64)) {
        (**self).details(report);
    }
}
