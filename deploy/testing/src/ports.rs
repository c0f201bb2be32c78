//! Ports that a test must choose before something binds them.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The ports end below 32768, where those that Linux assigns begin.
const FIRST: u32 = 20_000;
const COUNT: u32 = 12_000;

/// Returns a port for TCP or UDP that no other test gets while this process runs.
///
/// A port that was found by binding port 0 is not reserved. The kernel can give it to another test before the server has
/// bound it, or while the server restarts.
///
/// # Panics
///
/// If all ports are taken.
#[must_use]
pub fn reserve_port() -> u16 {
    // Consecutive processes begin at different ports, so that a port is rarely reused soon.
    let start = std::process::id() % COUNT * 7;
    let ports = (start..start + COUNT).filter_map(|step| u16::try_from(FIRST + step % COUNT).ok());
    for port in ports {
        // Like a port, an abstract name belongs to a network namespace.
        let name = SocketAddr::from_abstract_name(format!("hovercraft-test-port-{port}"));
        if let Ok(reservation) = name.and_then(|name| UnixDatagram::bind_addr(&name))
            && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
            && UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        {
            // The kernel closes the socket when the process exits.
            core::mem::forget(reservation);
            return port;
        }
    }
    panic!("cannot bind a port of 127.0.0.1. Is the interface `lo` up?")
}
