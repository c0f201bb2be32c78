//! Reads the ICMP messages that report a packet as too big.
//!
//! The kernel receives them and lowers its route's MTU, but the rings bypass that route. A raw socket gets a copy, so
//! that the long datagrams for such a destination can be left to the kernel, which fragments them.

use core::net::SocketAddr;
use core::time::Duration;
use std::io::{self, Read as _};

use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use crate::backend::Instant;
use crate::net::{NarrowPaths, Sum};
use crate::not_before::BURST;

/// The time between two polls. Each is a system call.
const POLL_EVERY: Duration = Duration::from_millis(5);

/// Classic BPF programs that drop all other ICMP messages, so that pings cannot fill the socket. An IPv4 packet starts
/// with its IP header, and an IPv6 packet with its ICMP type.
const ONLY_FRAGMENTATION_NEEDED: [SockFilter; 5] = [
    SockFilter::new(0xb1, 0, 0, 0),      // ldxb 4 * ([0] & 15)
    SockFilter::new(0x48, 0, 0, 0),      // ldh [x]
    SockFilter::new(0x15, 0, 1, 0x0304), // jeq: type 3, code 4
    SockFilter::new(0x06, 0, 0, u32::MAX),
    SockFilter::new(0x06, 0, 0, 0),
];
const ONLY_PACKET_TOO_BIG: [SockFilter; 4] = [
    SockFilter::new(0x30, 0, 0, 0), // ldb [0]
    SockFilter::new(0x15, 0, 1, 2), // jeq: type 2
    SockFilter::new(0x06, 0, 0, u32::MAX),
    SockFilter::new(0x06, 0, 0, 0),
];

/// A raw socket for each of the node's addresses.
#[derive(Debug)]
pub(super) struct TooBig {
    sockets: Vec<(SocketAddr, Socket)>,
    poll_at: Instant,
    /// The number of messages.
    pub(super) received: u64,
}

impl TooBig {
    pub(super) fn open(addresses: impl Iterator<Item = SocketAddr>) -> io::Result<Self> {
        let open = |own: SocketAddr| {
            let (protocol, filter) = match own {
                SocketAddr::V4(_) => (Protocol::ICMPV4, &ONLY_FRAGMENTATION_NEEDED[..]),
                SocketAddr::V6(_) => (Protocol::ICMPV6, &ONLY_PACKET_TOO_BIG[..]),
            };
            let socket = Socket::new(Domain::for_address(own), Type::RAW, Some(protocol))?;
            socket.attach_filter(filter)?;
            socket.set_nonblocking(true)?;
            socket.bind(&SocketAddr::new(own.ip(), 0).into())?;
            Ok((own, socket))
        };
        let sockets = addresses.map(open).collect::<io::Result<_>>()?;
        Ok(Self { sockets, poll_at: Instant::ZERO, received: 0 })
    }

    /// Records the waiting messages in `paths`, if a poll is due.
    pub(super) fn poll(&mut self, now: Instant, paths: &NarrowPaths) {
        if now < self.poll_at {
            return;
        }
        self.poll_at = now + POLL_EVERY;
        // No ICMP error is longer.
        let mut buffer = [0; 1_280];
        for (own, socket) in &mut self.sockets {
            for _ in 0..BURST {
                let Ok(len) = socket.read(&mut buffer) else { break };
                if let Some(body) = body(*own, &buffer[..len]) {
                    self.received += 1;
                    paths.report(now, *own, body);
                }
            }
        }
    }
}

/// The bytes after the checksum. The kernel verifies that only on IPv6. Other messages may predate the filter.
fn body(own: SocketAddr, packet: &[u8]) -> Option<&[u8]> {
    let start = if own.is_ipv4() { 4 * usize::from(packet.first()? & 15) } else { 0 };
    match (own, packet.get(start..)?) {
        (SocketAddr::V4(_), message @ [3, 4, _, _, body @ ..]) => {
            Sum::of(message).is_intact().then_some(body)
        }
        (SocketAddr::V6(_), [2, _, _, _, body @ ..]) => Some(body),
        _ => None,
    }
}
