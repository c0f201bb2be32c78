//! Recognizes an ordinary datagram from a known sender, by comparing its headers with the expected ones.
//!
//! Invariant F1: the fast path changes nothing. For a frame that it accepts, the general path would return the same
//! datagram, and only count it. Every other frame takes the general path.

use core::hint::cold_path;
use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use zerocopy::byteorder::network_endian::U16;
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::{Datagram, Stack};
use crate::backend::ArrivedAt;
use crate::net::checksum::Sum;
use crate::net::receive::untag;
use crate::net::wire::{
    ETHERNET_LEN, Ethernet, FRAGMENT, IPV4_LEN, IPV4_LEN_U16, Ipv4Udp, MacWord, PROTOCOL_UDP,
    SocketWord, TYPE_IPV4, UDP_LEN,
};
use crate::net::{Checksum, DeviceSays, MacAddress, StackConfig};

/// The offset of the addresses in an IPv4 header. They are followed by the UDP header.
const ADDRESSES_AT: usize = 12;

/// The length of all headers without a VLAN tag.
const UNTAGGED_LEN: usize = ETHERNET_LEN + IPV4_LEN + UDP_LEN;

/// The destination fields of the frames for the stack's addresses.
#[derive(Debug)]
pub(super) struct Expected {
    own: Destination,
    /// Repeats the first group, or else `own`. Most requests go to that group.
    first_group: Destination,
    groups: Box<[Destination]>,
}

#[derive(Clone, Copy, Debug)]
struct Destination {
    socket: SocketWord,
    mac: MacWord,
    at: ArrivedAt,
}

impl Expected {
    pub(super) fn new(config: &StackConfig) -> Self {
        let destination = |(at, address): (ArrivedAt, &SocketAddrV4)| {
            let ip = *address.ip();
            let mac = if ip.is_multicast() { MacAddress::of_group(ip) } else { config.mac };
            Destination { socket: SocketWord::of(*address), mac: MacWord::of(mac), at }
        };
        let groups = (0..=u8::MAX).map(ArrivedAt::Group).zip(&config.groups);
        let own = destination((ArrivedAt::Own, &config.own));
        let groups: Box<[_]> = groups.map(destination).collect();
        Self { own, first_group: *groups.first().unwrap_or(&own), groups }
    }

    #[inline(always)]
    fn find(&self, socket: SocketWord) -> Option<&Destination> {
        if self.own.socket == socket {
            return Some(&self.own);
        }
        if self.first_group.socket == socket {
            return Some(&self.first_group);
        }
        cold_path();
        self.groups.iter().find(|group| group.socket == socket)
    }
}

/// A frame whose addresses and lengths the fast path has accepted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate<'a> {
    /// Valid only if [`Self::is_intact`].
    pub(crate) datagram: Datagram<'a>,
    headers: &'a Ipv4Udp,
    device: DeviceSays,
}

impl Candidate<'_> {
    /// Verifies the checksums that the device has not. This is a separate step, so that a caller can first store the
    /// datagram and free its registers.
    #[inline(always)]
    pub(crate) fn is_intact(&self) -> bool {
        let Ipv4Udp { ipv4, udp } = self.headers;
        // Both sums include the protocol number.
        if self.device.ipv4 != Checksum::Good
            && !Sum::ZERO.and_words(ipv4.as_bytes()).is_zero_or_intact()
        {
            return false;
        }
        if self.device.udp == Checksum::Good || udp.checksum == U16::ZERO {
            return true;
        }
        let pseudo = Sum::ZERO.and_word(PROTOCOL_UDP.into()).and_word(udp.len.get());
        let headers = pseudo.and_words(&self.headers.as_bytes()[ADDRESSES_AT..]);
        headers.and_bytes(self.datagram.bytes).is_zero_or_intact()
    }
}

impl Stack {
    /// The datagram of a frame that needs no further processing (F1). The caller counts it.
    #[inline(always)]
    pub(super) fn recognize<'a>(
        &self,
        frame: &'a [u8],
        device: DeviceSays,
    ) -> Option<Datagram<'a>> {
        self.recognize_headers(frame, device).filter(Candidate::is_intact).map(|it| it.datagram)
    }

    /// Like [`Self::recognize`], without the checksums.
    #[inline(always)]
    pub(crate) fn recognize_headers<'a>(
        &self,
        frame: &'a [u8],
        device: DeviceSays,
    ) -> Option<Candidate<'a>> {
        // Any datagram has this many bytes, so one check covers the untagged headers.
        let (ethernet, _) = Ethernet::ref_from_prefix(frame.get(..UNTAGGED_LEN)?).ok()?;
        let is_untagged = device.vlan.is_none() && self.config.vlan.is_none();
        let (headers, rest) = if ethernet.kind == TYPE_IPV4 && is_untagged {
            Ipv4Udp::ref_from_prefix(&frame[ETHERNET_LEN..]).ok()?
        } else {
            cold_path();
            let Ok((_, TYPE_IPV4, packet)) = untag(frame, device.vlan, self.config.vlan) else {
                return None;
            };
            Ipv4Udp::ref_from_prefix(packet).ok()?
        };
        let Ipv4Udp { ipv4, udp } = headers;
        // A length below that of the headers wraps, and is then too long.
        let len = ipv4.len.get();
        let bytes = rest.get(..usize::from(len).wrapping_sub(IPV4_LEN + UDP_LEN))?;
        let is_ordinary = ipv4.version_len == 0x45
            && ipv4.protocol == PROTOCOL_UDP
            && ipv4.fragment.get() & FRAGMENT == 0
            && udp.len == U16::new(len.wrapping_sub(IPV4_LEN_U16));
        let from = Ipv4Addr::from_bits(ipv4.from.get());
        if !is_ordinary || !self.neighbours.agrees_word(from, ethernet.source()) {
            return None;
        }
        let to = self.expected.find(headers.destination())?;
        if to.mac != ethernet.destination() {
            return None;
        }
        let from = SocketAddr::V4(SocketAddrV4::new(from, udp.from.get()));
        Some(Candidate { datagram: Datagram { from, to: to.at, bytes }, headers, device })
    }
}

#[cfg(test)]
mod tests;
