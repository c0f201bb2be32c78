//! The wire layout of the protocol headers. Their users validate the fields.
//!
//! Every bit pattern is a valid value of each struct. Fields are big-endian.

use core::mem::offset_of;
use core::net::SocketAddrV4;

use zerocopy::byteorder::network_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::MacAddress;

pub(super) const TYPE_IPV4: u16 = 0x0800;
pub(super) const TYPE_IPV6: u16 = 0x86dd;
pub(super) const TYPE_ARP: u16 = 0x0806;
/// A tag of IEEE 802.1Q.
pub(super) const TYPE_VLAN: u16 = 0x8100;

pub(super) const PROTOCOL_ICMP: u8 = 1;
pub(super) const PROTOCOL_IGMP: u8 = 2;
pub(super) const PROTOCOL_UDP: u8 = 17;

/// IPv4's flags and fragment offset: do not fragment.
pub(super) const DO_NOT_FRAGMENT: u16 = 0x4000;
/// More fragments, or an offset: part of a longer packet.
pub(super) const FRAGMENT: u16 = 0x3fff;

/// The mask of the 12-bit VLAN ID. The priority bits are above it.
pub(super) const VLAN_NUMBER: u16 = 0x0fff;

/// The minimum length of an Ethernet frame, without its check sequence.
pub(super) const FRAME_MIN: usize = 60;

/// A MAC address as an integer, for a comparison with one instruction. It is the little-endian value of two zero bytes
/// and the address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct MacWord(u64);

impl MacWord {
    /// Equals no address.
    pub(super) const NONE: Self = Self(1);

    #[inline]
    pub(super) fn of(MacAddress([a, b, c, d, e, f]): MacAddress) -> Self {
        Self(u64::from_le_bytes([0, 0, a, b, c, d, e, f]))
    }

    /// The address at an offset of a header. It is read together with the next two bytes, in one load.
    #[inline(always)]
    fn at(header: &Ethernet, offset: usize) -> Self {
        Self(word_at(header.as_bytes(), offset) << 16)
    }
}

/// The eight bytes at an offset, as a little-endian value.
#[inline(always)]
fn word_at(bytes: &[u8], offset: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[offset..offset + 8]);
    u64::from_le_bytes(word)
}

/// Ethernet II.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Ethernet {
    pub(super) to: MacAddress,
    pub(super) from: MacAddress,
    pub(super) kind: U16,
}

impl Ethernet {
    #[inline(always)]
    pub(super) fn destination(&self) -> MacWord {
        MacWord::at(self, offset_of!(Self, to))
    }

    #[inline(always)]
    pub(super) fn source(&self) -> MacWord {
        MacWord::at(self, offset_of!(Self, from))
    }
}

/// What follows [`TYPE_VLAN`].
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Vlan {
    pub(super) tag: U16,
    pub(super) kind: U16,
}

/// IPv4 without options (RFC 791).
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Ipv4 {
    /// High nibble: version. Low: length of the header in words of 32 bits.
    pub(super) version_len: u8,
    pub(super) service: u8,
    /// The length of header and payload. Any further bytes are padding.
    pub(super) len: U16,
    pub(super) identification: U16,
    pub(super) fragment: U16,
    pub(super) ttl: u8,
    pub(super) protocol: u8,
    pub(super) checksum: U16,
    pub(super) from: U32,
    pub(super) to: U32,
}

/// UDP (RFC 768).
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Udp {
    pub(super) from: U16,
    pub(super) to: U16,
    /// Header and payload.
    pub(super) len: U16,
    pub(super) checksum: U16,
}

/// The headers of a datagram without IP options.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Ipv4Udp {
    pub(super) ipv4: Ipv4,
    pub(super) udp: Udp,
}

/// A destination address and port as an integer, for a comparison with one instruction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct SocketWord(u64);

impl SocketWord {
    /// The bytes are in the order of the headers, where the source port lies between the two fields.
    pub(super) fn of(address: SocketAddrV4) -> Self {
        let ([a, b, c, d], [high, low]) = (address.ip().octets(), address.port().to_be_bytes());
        Self(u64::from_le_bytes([a, b, c, d, 0, 0, high, low]))
    }
}

impl Ipv4Udp {
    #[inline(always)]
    pub(super) fn destination(&self) -> SocketWord {
        const WITHOUT_SOURCE_PORT: u64 = 0xffff_0000_ffff_ffff;
        SocketWord(word_at(self.as_bytes(), offset_of!(Ipv4, to)) & WITHOUT_SOURCE_PORT)
    }
}

/// ARP for IPv4 on Ethernet (RFC 826).
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Arp {
    pub(super) hardware: U16,
    pub(super) protocol: U16,
    pub(super) hardware_len: u8,
    pub(super) protocol_len: u8,
    pub(super) operation: U16,
    pub(super) sender_mac: MacAddress,
    pub(super) sender: U32,
    pub(super) target_mac: MacAddress,
    pub(super) target: U32,
}

/// The ICMP header (RFC 792). In an echo message, `rest` holds the identifier and the sequence number.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Icmp {
    pub(super) kind: u8,
    pub(super) code: u8,
    pub(super) checksum: U16,
    pub(super) rest: U32,
}

/// An IGMPv1 or v2 message (RFC 1112, RFC 2236), or the start of a v3 query or report (RFC 3376).
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Igmp {
    pub(super) kind: u8,
    /// The maximum response time, in tenths of a second. Version 3 encodes large values differently.
    pub(super) max_response: u8,
    pub(super) checksum: U16,
    /// In a v3 report, a reserved field followed by the number of records.
    pub(super) group: U32,
}

/// A record of a report of IGMPv3 that names no sources (RFC 3376, 4.2.4).
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct GroupRecord {
    pub(super) kind: u8,
    pub(super) auxiliary_len: u8,
    pub(super) sources: U16,
    pub(super) group: U32,
}

pub(super) const ETHERNET_LEN: usize = size_of::<Ethernet>();
pub(super) const VLAN_LEN: usize = size_of::<Vlan>();
pub(super) const IPV4_LEN: usize = size_of::<Ipv4>();
pub(super) const IPV4_LEN_U16: u16 = 20;
pub(super) const UDP_LEN: usize = size_of::<Udp>();

const _: () = assert!(
    ETHERNET_LEN == 14
        && VLAN_LEN == 4
        && IPV4_LEN == IPV4_LEN_U16 as usize
        && UDP_LEN == 8
        && size_of::<Arp>() == 28
        && size_of::<Icmp>() == 8
        && size_of::<Igmp>() == 8
        && size_of::<GroupRecord>() == 8
);
