//! Forwards datagrams with their original source address, so that replies go directly to the sender. A middlebox uses
//! this.
//!
//! It writes its own headers to a raw socket, which needs CAP_NET_RAW. The datagrams do not arrive on a network that
//! validates source addresses, for example with `rp_filter = 1` and a different return route, or with a cloud's source
//! check.

use core::net::{Ipv4Addr, SocketAddr};
use std::io;
use std::os::fd::AsFd;

use socket2::{Domain, Protocol, Socket, Type};

use super::batches::Batches;
use super::transmit::Outbox;
use crate::error::BackendError;
use crate::net::headers;
use crate::pieces::Fragmenter;

/// A raw socket that forwards datagrams with their original source address, so that replies go directly to the sender.
///
/// It needs CAP_NET_RAW, and a network that does not validate source addresses.
#[derive(Debug)]
pub struct Passing {
    socket: Socket,
    outbox: Outbox,
    fragmenter: Fragmenter,
    multicast_ttl: u8,
}

/// The TTL of unicast datagrams.
const TTL: u8 = 64;

impl Passing {
    /// Opens a socket on the interface that has `own`. Datagrams are never fragmented.
    ///
    /// # Errors
    ///
    /// See [`Self::open_narrow`].
    pub fn open(own: SocketAddr, multicast_ttl: u8) -> Result<Self, BackendError> {
        Self::open_narrow(own, multicast_ttl, u16::MAX.into())
    }

    /// Opens a socket on the interface that has `own`. Datagrams above `datagram_max` bytes are split into
    /// application-level fragments, because the kernel does not fragment raw packets.
    ///
    /// # Errors
    ///
    /// Fails if the socket cannot be set up, usually for lack of CAP_NET_RAW.
    pub fn open_narrow(
        own: SocketAddr,
        multicast_ttl: u8,
        datagram_max: usize,
    ) -> Result<Self, BackendError> {
        let refuse = |operation, remedy| {
            move |cause| BackendError { address: own, operation, cause, remedy }
        };
        let interface = match own {
            SocketAddr::V4(own) => *own.ip(),
            SocketAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
        };
        let raw = Protocol::from(libc::IPPROTO_RAW);
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(raw)).map_err(refuse(
            "forward packets with their original source addresses",
            "run as root, or give the program CAP_NET_RAW (setcap cap_net_raw+ep)",
        ))?;
        let set = |result: io::Result<()>| {
            result.map_err(refuse("set up a raw socket", "report this as a bug"))
        };
        set(socket.set_nonblocking(true))?;
        set(socket.set_multicast_if_v4(&interface))?;
        set(socket.set_multicast_loop_v4(true))?;
        let (outbox, fragmenter) =
            (Outbox::new(Batches::new(false)), Fragmenter::new(datagram_max));
        Ok(Self { socket, outbox, fragmenter, multicast_ttl })
    }

    /// Queues a datagram for the next flush, and returns whether it was accepted.
    pub fn send(&mut self, from: SocketAddr, to: SocketAddr, payload: &[u8]) -> bool {
        let (SocketAddr::V4(from), SocketAddr::V4(target)) = (from, to) else { return false };
        let ttl = if target.ip().is_multicast() { self.multicast_ttl } else { TTL };
        let Self { socket, outbox, fragmenter, .. } = self;
        let mut take = |payload: &[u8]| {
            let Some(head) = headers::headers(from, target, ttl, payload) else { return 0 };
            outbox.take(socket.as_fd(), &[to], &head, payload)
        };
        // The receivers are nodes, which can reassemble fragments from any sender.
        if payload.len() <= fragmenter.most() {
            return take(payload) == 1;
        }
        let mut fragment = [0; Fragmenter::FRAGMENT_MAX];
        let mut gathered = |head: &[u8], tail: &[u8]| {
            let Some(whole) = fragment.get_mut(..head.len() + tail.len()) else { return 0 };
            whole[..head.len()].copy_from_slice(head);
            whole[head.len()..].copy_from_slice(tail);
            take(whole)
        };
        fragmenter.fragment(payload, &[], &mut gathered) == 1
    }

    /// Passes the queued datagrams to the kernel.
    pub fn flush(&mut self) {
        self.outbox.flush(self.socket.as_fd());
    }

    /// The numbers of sent and of locally dropped datagrams.
    #[must_use]
    pub fn totals(&self) -> (u64, u64) {
        (self.outbox.sent, self.outbox.dropped)
    }
}
