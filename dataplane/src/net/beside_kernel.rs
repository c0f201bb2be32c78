//! A minimal stack for a back end that shares its NIC with the kernel. The kernel handles ARP, neighbour discovery,
//! ICMP, IGMP and MLD, and sends the packets that this stack cannot.
//!
//! Invariants:
//! - K1. A datagram is sent to the MAC address from which its destination last sent one, which may be a router's. A
//!   peer that has been silent for [`FORGOTTEN`] is left to the kernel, which uses ARP.
//! - K2. An active peer keeps its MAC address. A forged datagram can redirect only a peer that has been silent for
//!   [`SILENT`].
//! - K3. Other peers cannot evict a pinned address.

use core::net::{Ipv4Addr, SocketAddrV4, SocketAddrV6};
use core::time::Duration;

use zerocopy::FromBytes;

use super::MacAddress;
use super::addressing::{HEADERS_MAX, Offload, Payload, TTL};
use super::checksum::{Sum, udp_pseudo_header};
use super::config::{StackConfig, is_one_host};
use super::ipv6;
use super::receive::Checksum;
use super::table::{Address, Pinned, TableReader, TableWriter};
use super::template::Template;
use super::wire::{ETHERNET_LEN, Ethernet, IPV4_LEN, Ipv4, UDP_LEN, Udp};
use crate::backend::Instant;

const SILENT: Duration = Duration::from_secs(1);
const FORGOTTEN: Duration = Duration::from_secs(10);

/// The search for silent peers covers the table in this many steps, which are this far apart.
const STEPS: usize = 128;
const STEP_INTERVAL: Duration = Duration::from_millis(10);

/// The MAC addresses that were learned from received datagrams.
#[derive(Debug)]
pub(crate) struct LearnedMacs<A: Address> {
    table: TableWriter<A>,
    slots: Box<[(A, MacAddress, Instant)]>,
    pinned: Pinned<A>,
    /// The next slot to check for expiry, and the time for that.
    next: (usize, Instant),
}

/// A received datagram.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Received<'a, S> {
    pub(crate) mac: MacAddress,
    pub(crate) from: S,
    pub(crate) to: S,
    pub(crate) bytes: &'a [u8],
}

/// The headers of one thread's datagrams.
#[derive(Clone, Debug)]
pub(crate) struct Headers {
    unicast: Template,
    multicast: Template,
    payload_max: usize,
}

impl<A: Address> LearnedMacs<A> {
    /// For a subnet with this prefix length.
    pub(crate) fn new(prefix: u8) -> Self {
        let table = TableWriter::new(prefix);
        let slots = vec![(A::NONE, MacAddress::NOBODY, Instant::ZERO); table.slots()].into();
        Self { table, slots, pinned: Pinned::new(), next: (0, Instant::ZERO) }
    }

    /// Replaces the addresses that are never evicted.
    pub(crate) fn pin(&mut self, addresses: impl Iterator<Item = A>) {
        self.pinned.set(addresses);
    }

    pub(crate) fn reader(&self) -> TableReader<A> {
        self.table.reader()
    }

    /// Learns the source of a received datagram.
    #[inline]
    pub(crate) fn learn(&mut self, now: Instant, ip: A, mac: MacAddress) {
        let places = self.table.bucket(ip);
        let known = places.clone().find(|&place| self.slots[place].0 == ip);
        if let Some(place) = known {
            let (_, known, heard) = &mut self.slots[place];
            if *known == mac {
                *heard = now;
                return;
            }
            if now.saturating_sub(*heard) < SILENT {
                return; // K2
            }
        }
        if !mac.is_one_interface() {
            return;
        }
        // A full bucket evicts its least recently seen address.
        let unpinned = places.filter(|&place| !self.pinned.all().contains(&self.slots[place].0));
        let place = known.or_else(|| unpinned.min_by_key(|&place| self.slots[place].2));
        if let Some(place) = place {
            self.slots[place] = (ip, mac, now);
            self.table.set(place, ip, mac);
        }
    }

    /// Checks some slots for expiry, if that is due.
    #[inline]
    pub(crate) fn forget(&mut self, now: Instant) {
        if now >= self.next.1 {
            self.forget_silent(now);
        }
    }

    #[cold]
    fn forget_silent(&mut self, now: Instant) {
        let end = self.next.0 + self.slots.len() / STEPS;
        for place in self.next.0..end {
            let (ip, _, heard) = self.slots[place];
            if ip != A::NONE && now.saturating_sub(heard) >= FORGOTTEN {
                self.slots[place].0 = A::NONE;
                self.table.clear(place);
            }
        }
        self.next = (end % self.slots.len(), now + STEP_INTERVAL);
    }
}

/// Parses a frame that has no VLAN tag or IP options. Returns `None` for a bad checksum or an invalid source address. A
/// sender on this machine leaves the UDP checksum to its NIC, so the pseudo-header sum is also accepted.
#[inline]
pub(crate) fn parse(frame: &[u8]) -> Option<Received<'_, SocketAddrV4>> {
    let (ethernet, packet) = Ethernet::ref_from_prefix(frame).ok()?;
    let (ipv4, behind) = Ipv4::ref_from_prefix(packet).ok()?;
    let (udp, _) = Udp::ref_from_prefix(behind).ok()?;
    let len = udp.len.get();
    let datagram = behind.get(..usize::from(len))?;
    let bytes = datagram.get(UDP_LEN..)?;
    let (from, to) = (Ipv4Addr::from_bits(ipv4.from.get()), Ipv4Addr::from_bits(ipv4.to.get()));
    let sum = udp.checksum.get();
    let pseudo = udp_pseudo_header(from, to, len);
    let is_whole = sum == 0 || sum == pseudo.value() || pseudo.and(Sum::of(datagram)).is_intact();
    (is_whole && is_one_host(from) && Sum::of(&packet[..IPV4_LEN]).is_intact()).then_some(
        Received {
            mac: ethernet.from,
            from: SocketAddrV4::new(from, udp.from.get()),
            to: SocketAddrV4::new(to, udp.to.get()),
            bytes,
        },
    )
}

/// Like [`parse`], for IPv6.
#[inline]
pub(crate) fn parse_ipv6(frame: &[u8]) -> Option<Received<'_, SocketAddrV6>> {
    let (ethernet, packet) = Ethernet::ref_from_prefix(frame).ok()?;
    let packet = ipv6::Packet::parse(packet).ok()?;
    let udp = packet.udp(Checksum::Unknown).ok()?;
    let (from, to) = (
        SocketAddrV6::new(packet.from, udp.from, 0, 0),
        SocketAddrV6::new(packet.to, udp.to, 0, 0),
    );
    Some(Received { mac: ethernet.from, from, to, bytes: udp.bytes })
}

/// Like [`Headers`], for IPv6.
#[derive(Clone, Debug)]
pub(crate) struct Ipv6Headers(ipv6::Template);

impl Ipv6Headers {
    pub(crate) fn new(mac: MacAddress, own: SocketAddrV6, mtu: usize, multicast_hops: u8) -> Self {
        let mtu = u16::try_from(mtu).unwrap_or(u16::MAX);
        Self(ipv6::Template::new(&ipv6::Config {
            mtu,
            multicast_hops,
            ..ipv6::Config::new(mac, own)
        }))
    }

    #[inline]
    pub(crate) fn payload(&self, head: &[u8], tail: &[u8]) -> Option<Payload> {
        self.0.payload(head, tail)
    }

    #[inline]
    pub(crate) fn write(
        &self,
        mac: MacAddress,
        to: SocketAddrV6,
        payload: Payload,
        out: &mut [u8; ipv6::HEADERS_MAX],
    ) -> usize {
        self.0.write(mac, (*to.ip(), to.port()), payload, out)
    }
}

impl Headers {
    /// Headers with the source addresses `own` and `mac`, for packets of up to `mtu` bytes.
    pub(crate) fn new(mac: MacAddress, own: SocketAddrV4, mtu: usize, multicast_ttl: u8) -> Self {
        let config = StackConfig::new(mac, own, 24);
        let template = |ttl| Template::new(&config, Offload::default(), ttl);
        let payload_max = mtu.saturating_sub(IPV4_LEN + UDP_LEN);
        Self { unicast: template(TTL), multicast: template(multicast_ttl), payload_max }
    }

    /// Computes a payload's length and sum. Returns `None` if it exceeds the MTU.
    #[inline]
    pub(crate) fn payload(&self, head: &[u8], tail: &[u8]) -> Option<Payload> {
        let len = head.len() + tail.len();
        (len <= self.payload_max).then(|| Payload::new(len, Sum::of_both(head, tail)))
    }

    /// Writes the headers of a datagram, and returns their length.
    #[inline]
    pub(crate) fn write(
        &self,
        mac: MacAddress,
        to: SocketAddrV4,
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> usize {
        let template = if mac.is_group() { &self.multicast } else { &self.unicast };
        template.write(mac, &to, payload, out)
    }
}

const _: () = assert!(ETHERNET_LEN + IPV4_LEN + UDP_LEN <= HEADERS_MAX);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::table::BUCKET;

    const FIRST: MacAddress = MacAddress([2, 0, 0, 0, 0, 1]);
    const SECOND: MacAddress = MacAddress([2, 0, 0, 0, 0, 2]);

    fn at(seconds: u64) -> Instant {
        Duration::from_secs(seconds)
    }

    #[test]
    fn what_is_written_is_read_and_what_is_damaged_is_not() {
        let (own, to) = ("10.0.0.1:8000".parse().unwrap(), "10.0.0.2:9000".parse().unwrap());
        let headers = Headers::new(FIRST, own, 1_500, 1);
        for (head, tail) in [(&b""[..], &b""[..]), (b"odd", b"tail"), (b"even", b"")] {
            let payload = headers.payload(head, tail).unwrap();
            let mut front = [0; HEADERS_MAX];
            let len = headers.write(SECOND, to, payload, &mut front);
            let mut frame = [&front[..len], head, tail].concat();
            frame.resize(frame.len().max(60), 0);
            let whole = [head, tail].concat();
            let came = Received { mac: FIRST, from: own, to, bytes: &whole };
            assert_eq!(parse(&frame), Some(came));
            for place in ETHERNET_LEN..len + whole.len() {
                let mut damaged = frame.clone();
                damaged[place] ^= 0x10;
                assert_ne!(parse(&damaged), Some(came), "byte {place}");
            }
            assert!((0..len).all(|end| parse(&frame[..end]).is_none()));
        }
        assert!(headers.payload(&[0; 1_473], &[]).is_none());
    }

    #[test]
    fn an_offloaded_checksum_is_accepted() {
        let (own, to) = ("10.0.0.1:8000".parse().unwrap(), "10.0.0.2:9000".parse().unwrap());
        let headers = Headers::new(FIRST, own, 1_500, 1);
        let mut front = [0; HEADERS_MAX];
        let len = headers.write(SECOND, to, headers.payload(b"local", b"").unwrap(), &mut front);
        let mut frame = [&front[..len], b"local"].concat();
        let pseudo = udp_pseudo_header(*own.ip(), *to.ip(), 13).value();
        frame[40..42].copy_from_slice(&pseudo.to_be_bytes());
        assert_eq!(parse(&frame).unwrap().bytes, b"local");
        frame[41] ^= 1;
        assert_eq!(parse(&frame), None);
    }

    #[test]
    fn k1_k2_who_is_heard_keeps_the_address_and_who_is_not_is_forgotten() {
        let ip = Ipv4Addr::new(10, 0, 0, 7);
        let mut heard = LearnedMacs::new(16);
        let pass = |heard: &mut LearnedMacs<_>, from| {
            (0..128).for_each(|step| heard.forget(at(from) + STEP_INTERVAL * step));
        };
        let reader = heard.reader();
        heard.learn(at(1), ip, FIRST);
        heard.learn(at(1), ip, SECOND);
        assert_eq!(reader.find(ip), Some(FIRST), "K2");
        heard.learn(at(3), ip, SECOND);
        assert_eq!(reader.find(ip), Some(SECOND));
        pass(&mut heard, 11);
        assert_eq!(reader.find(ip), Some(SECOND));
        pass(&mut heard, 13);
        assert_eq!(reader.find(ip), None, "K1");
    }

    #[test]
    fn k3_a_full_bucket_gives_up_the_longest_silent_address_that_is_not_pinned() {
        let (mut heard, first) = (LearnedMacs::new(24), Ipv4Addr::new(10, 0, 0, 1));
        let rivals = (0..).map(|n| Ipv4Addr::from_bits(0x0a00_0000 + n));
        let rivals = rivals.filter(|&ip| heard.table.bucket(ip) == heard.table.bucket(first));
        let mut rivals: Vec<Ipv4Addr> = rivals.take(BUCKET + 1).collect();
        heard.pin([rivals[0]].into_iter());
        for (second, &ip) in (1..).zip(&rivals) {
            heard.learn(at(second), ip, FIRST);
        }
        assert_eq!(heard.reader().find(rivals.remove(1)), None);
        assert!(rivals.iter().all(|&ip| heard.reader().find(ip).is_some()));
    }
}
