//! The transmit path through an AF_XDP ring.
//!
//! Both threads transmit on the NIC's first queue, each with its own ring and frames (`XDP_SHARED_UMEM`). Sent frames
//! return to the network thread, which passes the other thread's frames back.

use core::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use core::time::Duration;

use rtrb::Consumer;

use super::ffi::{Frame, Sender};
use crate::backend::Instant;
use crate::clock::Clock;
use crate::net::beside_kernel::{Headers, Ipv6Headers};
use crate::net::{HEADERS_MAX, MacAddress, Payload, TableReader, ipv6};

/// The time limit for a zero-copy NIC, which consumes frames asynchronously.
const LATE: Duration = Duration::from_millis(20);

/// How long the sockets take over after the NIC has stalled.
const AVOIDED: Duration = Duration::from_millis(200);

/// The headers and the learned MAC addresses of each family in which the node has an address.
#[derive(Clone, Debug, Default)]
pub(super) struct Routes {
    pub(super) ipv4: Option<(Headers, TableReader<Ipv4Addr>)>,
    pub(super) ipv6: Option<(Ipv6Headers, TableReader<Ipv6Addr>)>,
}

/// The transmit path through a ring.
#[derive(Debug)]
pub(super) struct Outlet {
    pub(super) sender: Sender,
    routes: Routes,
    /// Returns sent frames to a transmit-only thread.
    back: Option<Consumer<Frame>>,
    clock: Clock,
    /// Copy mode, in which the kernel consumes frames during the system call.
    copies: bool,
    /// A ring position that the NIC has not reached, and the time at which that was first seen.
    late: Option<(u32, Instant)>,
    avoided_until: Option<Instant>,
    /// The ring has frames that are not flushed yet.
    waits: bool,
    pub(super) sent: u64,
    pub(super) dropped: u64,
}

impl Outlet {
    pub(super) fn new(sender: Sender, routes: Routes, clock: Clock, copies: bool) -> Self {
        Self {
            sender,
            routes,
            back: None,
            clock,
            copies,
            late: None,
            avoided_until: None,
            waits: false,
            sent: 0,
            dropped: 0,
        }
    }

    /// For another thread, which gets its sent frames from `back`.
    pub(super) fn sibling(&self, sender: Sender, back: Consumer<Frame>) -> Self {
        Self { back: Some(back), ..Self::new(sender, self.routes.clone(), self.clock, self.copies) }
    }

    /// Computes a payload's length and sum. Returns `None` if it exceeds the MTU in one of the node's families.
    #[inline]
    pub(super) fn payload(&self, head: &[u8], tail: &[u8]) -> Option<Payload> {
        match &self.routes {
            Routes { ipv6: Some((headers, _)), .. } => headers.payload(head, tail),
            Routes { ipv4, .. } => ipv4.as_ref()?.0.payload(head, tail),
        }
    }

    /// Whether the NIC has not yet consumed frames that were flushed.
    pub(super) fn is_late(&self) -> bool {
        self.late.is_some()
    }

    /// Queues a packet in the ring, if the MAC address for `to` is known.
    #[inline]
    pub(super) fn take(
        &mut self,
        to: SocketAddr,
        payload: Payload,
        head: &[u8],
        tail: &[u8],
    ) -> bool {
        match (to, &self.routes) {
            _ if to.port() == 0 => false,
            (SocketAddr::V4(to), Routes { ipv4: Some((headers, known)), .. }) => {
                let (ip, mut out) = (*to.ip(), [0; HEADERS_MAX]);
                let mac =
                    if ip.is_multicast() { Some(MacAddress::of_group(ip)) } else { known.find(ip) };
                let len = mac.map(|mac| headers.write(mac, to, payload, &mut out));
                len.is_some_and(|len| self.put([&out[..len], head, tail]))
            }
            (SocketAddr::V6(to), Routes { ipv6: Some((headers, known)), .. }) => {
                let (ip, mut out) = (*to.ip(), [0; ipv6::HEADERS_MAX]);
                let mac = if ip.is_multicast() {
                    Some(MacAddress::of_ipv6_group(ip))
                } else {
                    known.find(ip)
                };
                let len = mac.map(|mac| headers.write(mac, to, payload, &mut out));
                len.is_some_and(|len| self.put([&out[..len], head, tail]))
            }
            _ => false,
        }
    }

    #[inline]
    fn put(&mut self, parts: [&[u8]; 3]) -> bool {
        if self.avoided_until.is_some() && !self.may_again() {
            return false;
        }
        if !self.sender.put(parts) {
            self.flush();
            while let Some(Ok(frame)) = self.back.as_mut().map(Consumer::pop) {
                self.sender.take_back(frame);
            }
            if !self.sender.put(parts) {
                return false;
            }
        }
        self.waits = true;
        true
    }

    #[inline]
    pub(super) fn flush(&mut self) {
        if core::mem::take(&mut self.waits) {
            let (count, left) = self.sender.flush();
            self.sent += u64::from(count);
            if left > 0 && self.copies {
                self.give_up();
            } else if left > 0 && self.late.is_none() {
                self.late = Some((self.sender.mark(), self.clock.now()));
            }
        }
        if self.late.is_some() {
            self.look();
        }
    }

    /// Checks whether the NIC makes progress.
    fn look(&mut self) {
        let Some((mark, since)) = self.late else { return };
        if self.sender.has_passed(mark) {
            self.late = None;
        } else if self.clock.now() >= since + LATE {
            self.give_up();
        }
    }

    /// X3.
    #[cold]
    fn give_up(&mut self) {
        let lost = u64::from(self.sender.cancel());
        (self.sent, self.dropped) = (self.sent.saturating_sub(lost), self.dropped + lost);
        let until =
            if self.sender.is_unbound() { Instant::MAX } else { self.clock.now() + AVOIDED };
        (self.late, self.avoided_until) = (None, Some(until));
    }

    #[cold]
    fn may_again(&mut self) -> bool {
        self.avoided_until = self.avoided_until.filter(|&until| self.clock.now() < until);
        self.avoided_until.is_none()
    }
}
