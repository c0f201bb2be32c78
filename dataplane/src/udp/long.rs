//! Datagrams that the interface does not carry whole.
//!
//! In pieces to whoever takes them; of what goes to others the kernel makes IP fragments, unless the configuration says that paths carry none so
//! long: then all of it leaves in pieces.

use core::net::SocketAddr;
use std::os::fd::BorrowedFd;

use super::transmit::Outbox;
use crate::backend::Instant;
use crate::interface::interface_mtu;
use crate::pieces::{Cutter, HEADERS, Peers};

/// How one thread sends them.
#[derive(Debug)]
pub(super) struct Long {
    /// What paths carry, as far as the configuration knows.
    datagram_max: usize,
    cutter: Cutter,
    pub(super) peers: Peers,
}

impl Long {
    /// Through the interface of this name, of which `socket` is to tell the MTU.
    pub(super) fn new(socket: BorrowedFd<'_>, name: Option<&str>, datagram_max: usize) -> Self {
        let mtu = name.and_then(|name| interface_mtu(socket, name));
        let interface_max = mtu.map_or(usize::MAX, |mtu| mtu.saturating_sub(HEADERS));
        let cutter = Cutter::new(datagram_max.min(interface_max));
        Self { datagram_max, cutter, peers: Peers::new() }
    }

    /// For another thread that sends from the same address.
    pub(super) fn sibling(&self) -> Self {
        let (cutter, peers) = (self.cutter.sibling(), self.peers.clone());
        Self { datagram_max: self.datagram_max, cutter, peers }
    }

    /// Whether a datagram of these two parts is one.
    #[inline]
    pub(super) fn is(&self, head: &[u8], tail: &[u8]) -> bool {
        self.cutter.cuts(head, tail)
    }

    /// Gives it to the outbox for each of `to`; for how many that went well.
    #[cold]
    pub(super) fn send(
        &mut self,
        now: Instant,
        (outbox, socket): (&mut Outbox, BorrowedFd<'_>),
        to: &[SocketAddr],
        (head, tail): (&[u8], &[u8]),
    ) -> usize {
        let forced = head.len() + tail.len() > self.datagram_max;
        let mut sent = 0;
        for to in to {
            let mut take = |head: &[u8], tail: &[u8]| {
                outbox.take(socket, core::slice::from_ref(to), head, tail)
            };
            let way = self.peers.way(now, *to);
            if let Some(question) = way.question.filter(|_| !forced) {
                take(&question, &[]);
            }
            let pieces = way.pieces || forced;
            sent += if pieces { self.cutter.cut(head, tail, take) } else { take(head, tail) };
        }
        sent
    }
}
