//! Datagrams passed on under their sender's own address, so that whoever answers answers that one: what a middlebox does.
//!
//! A raw socket with headers of our own; it takes CAP_NET_RAW. On a network whose switches or receivers refuse addresses that do not
//! belong where a frame comes from (`rp_filter = 1` with another route back, a cloud's check of sources) nothing arrives.

use core::net::{Ipv4Addr, SocketAddr};
use std::io;
use std::os::fd::AsFd;

use socket2::{Domain, Protocol, Socket, Type};

use super::runs::Runs;
use super::transmit::Outbox;
use crate::error::BackendError;
use crate::net::headers;
use crate::pieces::Cutter;

/// See the module.
#[derive(Debug)]
pub struct Passing {
    socket: Socket,
    outbox: Outbox,
    cutter: Cutter,
    multicast_ttl: u8,
}

/// Routers that a datagram to one machine may cross.
const TTL: u8 = 64;

impl Passing {
    /// Sends through the interface that has `own`, every datagram whole.
    ///
    /// # Errors
    ///
    /// As [`Self::open_narrow`].
    pub fn open(own: SocketAddr, multicast_ttl: u8) -> Result<Self, BackendError> {
        Self::open_narrow(own, multicast_ttl, u16::MAX.into())
    }

    /// Sends through the interface that has `own`; datagrams of more than `datagram_max` bytes leave in pieces, for the kernel sends no
    /// fragments of what has headers already.
    ///
    /// # Errors
    ///
    /// [`BackendError`], most of all without CAP_NET_RAW.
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
        let (outbox, cutter) = (Outbox::new(Runs::new(false)), Cutter::new(datagram_max));
        Ok(Self { socket, outbox, cutter, multicast_ttl })
    }

    /// Takes a datagram for the next flush; whether there was a way to.
    pub fn send(&mut self, from: SocketAddr, to: SocketAddr, payload: &[u8]) -> bool {
        let (SocketAddr::V4(from), SocketAddr::V4(target)) = (from, to) else { return false };
        let ttl = if target.ip().is_multicast() { self.multicast_ttl } else { TTL };
        let Self { socket, outbox, cutter, .. } = self;
        let mut take = |payload: &[u8]| {
            let Some(head) = headers::headers(from, target, ttl, payload) else { return 0 };
            outbox.take(socket.as_fd(), &[to], &head, payload)
        };
        // Nodes get it, whoever sent it, and know pieces.
        if payload.len() <= cutter.most() {
            return take(payload) == 1;
        }
        let mut piece = [0; Cutter::PIECE_MAX];
        let mut gathered = |head: &[u8], tail: &[u8]| {
            let Some(whole) = piece.get_mut(..head.len() + tail.len()) else { return 0 };
            whole[..head.len()].copy_from_slice(head);
            whole[head.len()..].copy_from_slice(tail);
            take(whole)
        };
        cutter.cut(payload, &[], &mut gathered) == 1
    }

    /// Hands all that was taken to the kernel.
    pub fn flush(&mut self) {
        self.outbox.flush(self.socket.as_fd());
    }

    /// Datagrams sent, and dropped here.
    #[must_use]
    pub fn totals(&self) -> (u64, u64) {
        (self.outbox.sent, self.outbox.dropped)
    }
}
