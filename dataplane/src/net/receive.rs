//! Parses received frames without copying. Each header is validated once, and its payload is a slice of the frame.

use core::net::Ipv4Addr;

use zerocopy::FromBytes;

use super::MacAddress;
use super::checksum::{Sum, udp_pseudo_header};
use super::config::is_one_host;
use super::counters::StackEvent;
use super::wire::{
    Arp, Ethernet, FRAGMENT, IPV4_LEN, Ipv4, PROTOCOL_ICMP, PROTOCOL_IGMP, PROTOCOL_UDP, TYPE_ARP,
    TYPE_IPV4, TYPE_VLAN, UDP_LEN, Udp, VLAN_NUMBER, Vlan,
};

/// The device's verdict on a checksum of a received frame.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Checksum {
    /// The checksum is correct, or the frame never left this machine. The stack trusts this.
    Good,
    /// The checksum is wrong. The stack verifies it again, because some NICs report this for UDP packets without a
    /// checksum.
    Bad,
    /// The device did not verify the checksum, so the stack does.
    #[default]
    Unknown,
}

/// The receive offload results for a frame.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DeviceSays {
    /// The verdict on the IPv4 header checksum.
    pub ipv4: Checksum,
    /// The verdict on the UDP checksum. ICMP and IGMP checksums are always verified in software.
    pub udp: Checksum,
    /// The VLAN tag that the device stripped, including the priority bits.
    pub vlan: Option<u16>,
}

/// A parsed Ethernet frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame<'a> {
    pub(super) to: &'a MacAddress,
    pub(super) from: &'a MacAddress,
    pub(super) kind: Kind,
    pub(super) payload: &'a [u8],
}

/// The supported Ethernet payload types.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    Arp,
    Ipv4,
}

/// An unfragmented IPv4 packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packet<'a> {
    pub(super) from: Ipv4Addr,
    pub(super) to: Ipv4Addr,
    pub(super) protocol: Protocol,
    /// The payload, without Ethernet padding.
    pub(super) payload: &'a [u8],
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Protocol {
    Icmp,
    Igmp,
    Udp,
}

/// A UDP packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct UdpPacket<'a> {
    pub(super) from: u16,
    pub(super) to: u16,
    pub(super) bytes: &'a [u8],
}

/// An ARP packet of IPv4 on Ethernet.
#[derive(Clone, Copy, Debug)]
pub(super) struct ArpPacket {
    pub(super) is_reply: bool,
    pub(super) sender_mac: MacAddress,
    pub(super) sender: Ipv4Addr,
    pub(super) target: Ipv4Addr,
}

/// Returns the Ethernet header, payload type and payload of a frame, which must belong to the VLAN `wanted`, or to none.
#[inline(always)]
pub(super) fn untag(
    frame: &[u8],
    stripped: Option<u16>,
    wanted: Option<u16>,
) -> Result<(&Ethernet, u16, &[u8]), StackEvent> {
    let Ok((ethernet, mut payload)) = Ethernet::ref_from_prefix(frame) else {
        return Err(StackEvent::Short);
    };
    let mut kind = ethernet.kind.get();
    let mut tag = stripped;
    if kind == TYPE_VLAN {
        if tag.is_some() {
            // A double-tagged frame belongs to another network.
            return Err(StackEvent::OtherVlan);
        }
        let Ok((vlan, rest)) = Vlan::ref_from_prefix(payload) else {
            return Err(StackEvent::Short);
        };
        (kind, tag, payload) = (vlan.kind.get(), Some(vlan.tag.get()), rest);
    }
    // VLAN 0 means no VLAN. Such a tag carries only a priority (IEEE 802.1Q, 9.6).
    if tag.unwrap_or(0) & VLAN_NUMBER != wanted.unwrap_or(0) {
        return Err(StackEvent::OtherVlan);
    }
    Ok((ethernet, kind, payload))
}

impl<'a> Frame<'a> {
    /// Parses a frame, which must belong to the VLAN `wanted`, or to none.
    #[inline]
    pub(super) fn parse(
        frame: &'a [u8],
        stripped: Option<u16>,
        wanted: Option<u16>,
    ) -> Result<Self, StackEvent> {
        let (ethernet, kind, payload) = untag(frame, stripped, wanted)?;
        let kind = match kind {
            TYPE_IPV4 => Kind::Ipv4,
            TYPE_ARP => Kind::Arp,
            TYPE_VLAN => return Err(StackEvent::OtherVlan),
            _ => return Err(StackEvent::OtherProtocol),
        };
        Ok(Self { to: &ethernet.to, from: &ethernet.from, kind, payload })
    }
}

impl<'a> Packet<'a> {
    /// Options are skipped; fragments are refused.
    #[inline]
    pub(super) fn parse(bytes: &'a [u8], device: Checksum) -> Result<Self, StackEvent> {
        let Ok((header, _)) = Ipv4::ref_from_prefix(bytes) else { return Err(StackEvent::Short) };
        let header_len = usize::from(header.version_len & 15) * 4;
        let len = usize::from(header.len.get());
        if header.version_len >> 4 != 4 || header_len < IPV4_LEN || len < header_len {
            return Err(StackEvent::BadHeader);
        }
        let Some(packet) = bytes.get(..len) else { return Err(StackEvent::Short) };
        let (with_options, payload) = packet.split_at(header_len);
        if device != Checksum::Good && !Sum::of(with_options).is_intact() {
            return Err(StackEvent::BadChecksum);
        }
        if header.fragment.get() & FRAGMENT != 0 {
            return Err(StackEvent::Fragment);
        }
        let protocol = match header.protocol {
            PROTOCOL_UDP => Protocol::Udp,
            PROTOCOL_ICMP => Protocol::Icmp,
            PROTOCOL_IGMP => Protocol::Igmp,
            _ => return Err(StackEvent::OtherProtocol),
        };
        let [from, to] = [header.from, header.to].map(|address| Ipv4Addr::from_bits(address.get()));
        // Snooping switches without an IP address send queries from 0.0.0.0.
        let may_have_none = protocol == Protocol::Igmp;
        if !(is_one_host(from) || (may_have_none && from.is_unspecified())) {
            return Err(StackEvent::BadSource);
        }
        Ok(Self { from, to, protocol, payload })
    }
}

impl<'a> UdpPacket<'a> {
    #[inline]
    pub(super) fn parse(packet: &Packet<'a>, device: Checksum) -> Result<Self, StackEvent> {
        let Ok((header, _)) = Udp::ref_from_prefix(packet.payload) else {
            return Err(StackEvent::Short);
        };
        let len = header.len.get();
        if usize::from(len) < UDP_LEN {
            return Err(StackEvent::BadHeader);
        }
        let Some(datagram) = packet.payload.get(..len.into()) else {
            return Err(StackEvent::Short);
        };
        // Zero means that the sender computed no checksum.
        if device != Checksum::Good && header.checksum.get() != 0 {
            let pseudo = udp_pseudo_header(packet.from, packet.to, len);
            // The kernel leaves the checksum to the device, and a veth does not complete it. The field then holds the
            // pseudo-header sum, and the frame has never left this machine.
            let is_begun = header.checksum.get() == pseudo.value();
            if !is_begun && !pseudo.and(Sum::of(datagram)).is_intact() {
                return Err(StackEvent::BadChecksum);
            }
        }
        let (from, to) = (header.from.get(), header.to.get());
        Ok(Self { from, to, bytes: &datagram[UDP_LEN..] })
    }
}

impl ArpPacket {
    /// Returns `None` for another hardware type or protocol, or for an operation other than request and reply.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let (arp, _) = Arp::ref_from_prefix(bytes).ok()?;
        let is_ours = arp.hardware.get() == 1
            && arp.protocol.get() == TYPE_IPV4
            && arp.hardware_len == 6
            && arp.protocol_len == 4
            && (1..=2).contains(&arp.operation.get());
        let [sender, target] = [arp.sender, arp.target].map(|ip| Ipv4Addr::from_bits(ip.get()));
        let packet =
            Self { is_reply: arp.operation.get() == 2, sender_mac: arp.sender_mac, sender, target };
        (is_ours && arp.sender_mac.is_one_interface()).then_some(packet)
    }
}
