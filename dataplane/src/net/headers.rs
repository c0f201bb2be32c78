//! The IPv4 and UDP headers for a raw socket that forwards a datagram with its original source address.

use core::net::SocketAddrV4;

use zerocopy::IntoBytes as _;
use zerocopy::byteorder::network_endian::{U16, U32};

use super::checksum::{Sum, udp_pseudo_header};
use super::wire::{DO_NOT_FRAGMENT, IPV4_LEN, Ipv4, PROTOCOL_UDP, UDP_LEN, Udp};

/// The length of both headers.
pub(crate) const LEN: usize = IPV4_LEN + UDP_LEN;

/// The headers of a datagram. The kernel adds the IPv4 checksum (raw(7)). Returns `None` if the datagram is too long
/// for IPv4.
pub(crate) fn headers(
    from: SocketAddrV4,
    to: SocketAddrV4,
    ttl: u8,
    payload: &[u8],
) -> Option<[u8; LEN]> {
    let ip_len = u16::try_from(LEN + payload.len()).ok()?;
    let len = u16::try_from(UDP_LEN + payload.len()).ok()?;
    let ipv4 = Ipv4 {
        version_len: 0x45,
        service: 0,
        len: U16::new(ip_len),
        identification: U16::ZERO,
        fragment: U16::new(DO_NOT_FRAGMENT),
        ttl,
        protocol: PROTOCOL_UDP,
        checksum: U16::ZERO,
        from: U32::new(from.ip().to_bits()),
        to: U32::new(to.ip().to_bits()),
    };
    let pseudo = udp_pseudo_header(*from.ip(), *to.ip(), len);
    let header = Sum::ZERO.and_word(from.port()).and_word(to.port()).and_word(len);
    let checksum = pseudo.and(header).and(Sum::of(payload)).udp_checksum();
    let (from, to) = (U16::new(from.port()), U16::new(to.port()));
    let udp = Udp { from, to, len: U16::new(len), checksum: U16::new(checksum) };
    let mut bytes = [0; LEN];
    bytes[..IPV4_LEN].copy_from_slice(ipv4.as_bytes());
    bytes[IPV4_LEN..].copy_from_slice(udp.as_bytes());
    Some(bytes)
}
