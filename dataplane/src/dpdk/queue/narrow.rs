//! Sends long datagrams while some paths are known to be narrow.

use core::net::SocketAddr;
use core::slice;

use super::Dpdk;
use crate::net::NarrowPaths;
use crate::pieces::{Fragmenter, Peers, is_standard_r2p2};

/// What the network thread has learned about paths and peers.
#[derive(Debug)]
pub(super) struct Narrow {
    pub(super) paths: NarrowPaths,
    pub(super) peers: Peers,
}

impl Dpdk {
    /// Fragments the datagram for each destination whose path needs that. An IPv4 peer must first confirm that it
    /// reassembles fragments, so that a forged report cannot cut off one that does not.
    #[cold]
    pub(super) fn take_narrow(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        let (now, len) = (self.clock.now(), head.len() + tail.len());
        let may_fragment = len <= Fragmenter::FRAGMENT_MAX && !is_standard_r2p2(head);
        let take = |address: &SocketAddr| {
            let to = slice::from_ref(address);
            let usual = self.ipv6_fragmenter.as_ref().filter(|_| address.is_ipv6());
            let usual = usual.unwrap_or(&self.fragmenter).most();
            let most = self.narrow.paths.payload_max(now, address.ip());
            let Some(most) = most.filter(|&most| may_fragment && most < len.min(usual)) else {
                return self.take_each(to, head, tail);
            };
            let plan = self.narrow.peers.plan(now, *address);
            if let Some(question) = plan.question {
                self.sender.take_as(None, to, &question, &[]);
            }
            if !plan.fragments {
                return self.take_each(to, head, tail);
            }
            let Self { fragmenter, sender, .. } = self;
            fragmenter.fragment_within(most, head, tail, |head, tail| match address {
                SocketAddr::V4(_) => sender.take_as(None, to, head, tail),
                SocketAddr::V6(_) => sender.take_ipv6(to, head, tail),
            })
        };
        to.iter().map(take).sum()
    }
}
