//! Finds loopback addresses that no other lab uses. Those of a lab's name come from a hash of only 8 bits.

use std::net::{TcpListener, UdpSocket};

use anyhow::Context as _;

use crate::network::Network;

/// A lab binds this port at its first address, which protects the addresses until its nodes have bound theirs.
const RESERVATION_PORT: u16 = 8_199;

/// Returns `preferred`, or the next free network of its kind, with the socket that reserves it.
pub(super) fn reserve(
    preferred: Network,
    hosts: u8,
) -> anyhow::Result<(Network, Option<UdpSocket>)> {
    let (first, numbered): (u8, fn(u8) -> Network) = match preferred {
        Network::Loopback { number } => (number, |number| Network::Loopback { number }),
        Network::Inproc { number } => (number, |number| Network::Inproc { number }),
        _ => return Ok((preferred, None)),
    };
    let if_free = |network: Network| {
        let socket = UdpSocket::bind((network.admin(1).ip(), RESERVATION_PORT)).ok()?;
        let is_free = (1..=hosts).all(|host| TcpListener::bind(network.admin(host)).is_ok());
        is_free.then_some((network, Some(socket)))
    };
    (first..=u8::MAX).chain(1..first).map(numbered).find_map(if_free).with_context(|| {
        format!(
            "cannot bind {} or any similar address. Check that the loopback interface is up, and that no program \
             listens on that port of all addresses (see `ss -tlnp`)",
            preferred.admin(1)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_of_a_starting_or_running_lab_are_avoided() {
        let (first, reservation) = reserve(Network::Loopback { number: u8::MAX }, 3).unwrap();
        assert_ne!(reserve(first, 3).unwrap().0, first);
        let _node = TcpListener::bind(first.admin(4)).unwrap();
        drop(reservation);
        assert_ne!(reserve(first, 4).unwrap().0, first);
    }
}
