//! MAC addresses, subnets, and the source addresses that the kernel chooses. No packet is sent.
//!
//! `hovercraft-config` depends on this crate instead of `dataplane`, which re-exports every item.
#![deny(unsafe_code)]

#[allow(unsafe_code, reason = "sets a socket option; see its header")]
mod ffi;
mod mac;
mod subnets;

use core::net::{IpAddr, SocketAddr};
use std::io;

pub use mac::{MacAddress, NoMacAddress};
use socket2::{Domain, Socket, Type};
pub use subnets::{Subnets, in_same_subnet};

/// The combined length of the IPv4 and UDP headers.
pub const IPV4_UDP_HEADERS: usize = 28;

/// The local address that the kernel would use as the source for packets to `to`.
///
/// # Errors
///
/// Fails if there is no route.
pub fn source_towards(to: SocketAddr) -> io::Result<IpAddr> {
    source(&Socket::new(Domain::for_address(to), Type::DGRAM, None)?, to)
}

/// The source address for a long-lived socket that sends to `to`. Unlike [`source_towards`], it avoids temporary IPv6
/// addresses, which expire.
///
/// # Errors
///
/// Fails if there is no route.
pub fn stable_source_towards(to: SocketAddr) -> io::Result<IpAddr> {
    let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None)?;
    if to.is_ipv6() {
        // Some sandboxes lack the option. Their default address still works.
        let _ = ffi::prefer_public_source(&socket);
    }
    source(&socket, to)
}

fn source(socket: &Socket, to: SocketAddr) -> io::Result<IpAddr> {
    socket.connect(&to.into())?;
    Ok(socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?.ip())
}
