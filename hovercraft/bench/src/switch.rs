//! The aggregator for mode `hovercraft++`. It is the one that `hovercraft-switch` runs, and it runs once per step.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use hovercraft::aggregator::Aggregator;
use r2p2::Instant;

use crate::machine::Inbox;
use crate::setup::keys;
use crate::shape::{Mode, Shape};

/// Where nodes find it.
pub(crate) const SWITCH: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 3, 1)), 8_000);

/// See the module.
#[derive(Debug)]
pub(crate) struct Switch {
    aggregator: Aggregator,
    /// What arrives in this step, and what was sent to it meanwhile.
    inbox: Inbox,
    sent: Inbox,
}

impl Switch {
    /// Creates the aggregator if the mode has one.
    pub(crate) fn of(shape: Shape) -> Option<Self> {
        let aggregator = || Aggregator::new(keys(shape).as_ref());
        (shape.mode == Mode::HovercraftPlusPlus).then(|| Self {
            aggregator: aggregator(),
            inbox: Inbox::default(),
            sent: Inbox::default(),
        })
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.sent.is_empty()
    }

    /// A node sent it a packet.
    pub(crate) fn push(&mut self, from: SocketAddr, packet: &[u8]) {
        self.sent.push(from, false, &[packet]);
    }

    /// Processes the received packets, and puts the output into the nodes' inboxes.
    pub(crate) fn turn(&mut self, now: Instant, nodes: &mut [Inbox]) {
        core::mem::swap(&mut self.inbox, &mut self.sent);
        for datagram in self.inbox.iter() {
            self.aggregator.receive(now, datagram.from, datagram.bytes, &mut |to, packet| {
                for &to in to {
                    nodes[place(to)].push(SWITCH, false, &[packet]);
                }
            });
        }
        self.inbox.clear();
    }
}

/// The inverse of [`crate::world::address`].
fn place(node: SocketAddr) -> usize {
    match node.ip() {
        IpAddr::V4(ip) => usize::from(ip.octets()[3]) - 1,
        IpAddr::V6(_) => unreachable!("{node} is no node of this cluster"),
    }
}
