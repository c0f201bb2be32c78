//! Groups outgoing packets into GSO batches (`UDP_SEGMENT`). A batch consists of packets of one length to one address.
//! It passes through the kernel as one unit, at an eighth of the cost. It is segmented when it leaves the machine or
//! reaches a local socket.
//!
//! Invariants:
//! - R1. Each packet is sent once, and packets to the same address keep their order.
//! - R2. A unicast packet never overtakes a multicast packet, because an append may refer to requests that were
//!   multicast before it.

use core::net::SocketAddr;

use super::ffi::{BURST, PACKET_MAX};
use super::transmit::Packet;

/// The number of classes into which the destinations of a burst are hashed.
const CLASSES: usize = 32;
const _: () = assert!(BURST <= u32::BITS as usize, "a set has a bit for each packet");

/// One position in the sending order.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Place {
    pub(super) packet: u8,
    /// The packet continues the previous packet's batch.
    pub(super) joins: bool,
}

/// The maximum length of packets that are batched.
#[derive(Clone, Debug)]
pub(super) struct Batches {
    longest: usize,
}

impl Batches {
    /// `possible` states whether the interface supports batches.
    pub(super) fn new(possible: bool) -> Self {
        Self { longest: if possible { PACKET_MAX } else { 0 } }
    }

    /// Lowers the limit after the kernel refused a batch with packets of this length. The path's MTU is smaller, or the
    /// path cannot segment at all.
    #[cold]
    pub(super) fn were_refused(&mut self, length: usize) {
        self.longest = self.longest.min(length.saturating_sub(1));
    }

    /// Whether packets of this length are batched.
    #[inline]
    pub(super) fn takes(&self, length: usize) -> bool {
        length <= self.longest
    }

    /// Computes the sending order and the batches.
    pub(super) fn arrange<'a>(
        &self,
        packets: &[Packet],
        places: &'a mut [Place; BURST],
    ) -> &'a mut [Place] {
        let mut used = 0;
        let mut put = |packet: usize, joins| {
            // A burst has fewer than 256 packets.
            places[used] = Place { packet: u8::try_from(packet).unwrap_or(u8::MAX), joins };
            used += 1;
        };
        // Each set has a bit for each packet. With them, a search skips most packets to other addresses.
        let (mut left, mut multicast, mut classes) = (0_u32, 0_u32, [0_u32; CLASSES]);
        for (at, packet) in packets.iter().take(BURST).enumerate() {
            left |= 1 << at;
            multicast |= u32::from(packet.to.ip().is_multicast()) << at;
            classes[class_of(&packet.to)] |= 1 << at;
        }
        while left != 0 {
            let first = left.trailing_zeros() as usize;
            left &= left - 1;
            put(first, false);
            let begun = &packets[first];
            if !self.takes(begun.len) {
                continue;
            }
            let mut others = left & (classes[class_of(&begun.to)] | multicast);
            while others != 0 {
                let at = others.trailing_zeros() as usize;
                others &= others - 1;
                let next = &packets[at];
                if next.to != begun.to {
                    if next.to.ip().is_multicast() && !begun.to.ip().is_multicast() {
                        break;
                    }
                    continue;
                }
                if next.len == 0 || next.len > begun.len {
                    break;
                }
                put(at, true);
                left &= !(1 << at);
                // A shorter packet ends a batch.
                if next.len < begun.len {
                    break;
                }
            }
        }
        &mut places[..used]
    }
}

/// A hash of an address, below [`CLASSES`].
#[inline]
fn class_of(address: &SocketAddr) -> usize {
    let host = match address {
        SocketAddr::V4(address) => address.ip().octets()[3],
        SocketAddr::V6(address) => address.ip().octets()[15],
    };
    (usize::from(host) + usize::from(address.port())) % CLASSES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batches for these packets, each given as the last octet of its address and its length.
    fn batches(longest: usize, packets: &[(u8, usize)]) -> Vec<Vec<u8>> {
        let packet = |&(host, len): &(u8, usize)| {
            let first = if host >= 200 { 239 } else { 10 };
            Packet::new(format!("{first}.0.0.{host}:7").parse().unwrap(), len)
        };
        let packets: Vec<Packet> = packets.iter().map(packet).collect();
        let mut places = [Place::default(); BURST];
        let mut batches: Vec<Vec<u8>> = Vec::new();
        let allowed = Batches { longest };
        for &mut Place { packet, joins } in allowed.arrange(&packets, &mut places) {
            if joins {
                batches.last_mut().unwrap().push(packet);
            } else {
                batches.push(vec![packet]);
            }
        }
        batches
    }

    #[test]
    fn packets_of_one_length_to_one_address_go_together() {
        assert_eq!(batches(2_000, &[]), [[0_u8; 0]; 0]);
        assert_eq!(batches(2_000, &[(1, 8)]), [[0]]);
        assert_eq!(batches(2_000, &[(1, 8), (1, 8), (1, 8)]), [[0, 1, 2]]);
        assert_eq!(batches(2_000, &[(1, 8), (2, 8), (1, 8), (2, 8)]), [[0, 2], [1, 3]]);
        assert_eq!(
            batches(2_000, &[(1, 8), (1, 7), (1, 7), (1, 9)]),
            [vec![0, 1], vec![2], vec![3]]
        );
        assert_eq!(batches(2_000, &[(1, 8), (33, 8), (1, 8)]), [vec![0, 2], vec![1]], "one class");
        assert_eq!(batches(2_000, &[(1, 8), (1, 0), (1, 0)]), [[0], [1], [2]]);
        assert_eq!(batches(7, &[(1, 8), (1, 8), (1, 7), (1, 7)]), [vec![0], vec![1], vec![2, 3]]);
        assert_eq!(batches(2_000, &[(1, 8); BURST]), [(0..32).collect::<Vec<u8>>()]);
    }

    #[test]
    fn r2_none_overtakes_one_to_a_group() {
        assert_eq!(batches(2_000, &[(1, 8), (200, 8), (1, 8)]), [[0], [1], [2]]);
        assert_eq!(batches(2_000, &[(200, 8), (1, 8), (200, 8)]), [vec![0, 2], vec![1]]);
    }

    #[test]
    fn r1_each_leaves_once_and_in_order() {
        let mut random = 7_u64;
        let mut draw = |below: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from((random >> 33) % below).unwrap()
        };
        for _ in 0..2_000 {
            let count = draw(33);
            let hosts = [1_u8, 2, 200];
            let packets: Vec<(u8, usize)> = (0..count).map(|_| (hosts[draw(3)], draw(3))).collect();
            let all: Vec<u8> = batches(2_000, &packets).concat();
            assert_eq!(all.len(), count);
            for host in hosts {
                let of = |at: &&u8| packets[usize::from(**at)].0 == host;
                assert!(all.iter().filter(of).is_sorted(), "{packets:?} {all:?}");
                assert_eq!(
                    all.iter().filter(of).count(),
                    packets.iter().filter(|packet| packet.0 == host).count()
                );
            }
        }
    }
}
