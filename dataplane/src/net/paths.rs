//! Path MTU discovery (RFC 1191 and RFC 8201): remembers the destinations for which a router reported a packet as too
//! big. One thread writes the table, and the sending threads read it.
//!
//! A path's exact MTU is not kept. It counts as 1,280 bytes, or as 576 if an IPv4 router reports less. A full datagram
//! needs two fragments at any MTU from 800 bytes on.
//!
//! ICMP is not authenticated. Invariants:
//! - M1. A report counts only if it quotes a UDP packet from this node's address and port that exceeds the reported
//!   MTU. An IPv6 MTU below 1,280 is ignored (RFC 8201, 4), and so is any MTU from 1,500 on.
//! - M2. A report affects only its destination, cannot raise a limit, and expires after [`EXPIRY`].

use core::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::Arc;

use zerocopy::FromBytes as _;

use super::ipv6;
use super::table::Address as _;
use super::wire::{IPV4_LEN, Ipv4, PROTOCOL_UDP};
use crate::backend::Instant;
use crate::pieces::{HEADERS, IPV6_EXTRA};

/// The seconds after which a path is tried with full packets again (RFC 8201, 4).
const EXPIRY: u64 = 600;

/// A path with this MTU carries all packets. It refuses only jumbo datagrams, which have probes of their own.
const MTU_FULL: usize = 1_500;

/// The MTUs that a narrow path is assumed to have.
const MTU_NARROW: usize = 1_280;
const MTU_TINY: usize = 576;

const BUCKET: usize = 8;
const BUCKETS_BITS: u32 = 9;

/// A slot holds the folded address in its high half, then this flag, and then the second at which it expires. IPv6
/// addresses that fold alike share a slot, which costs only needless fragments.
const TINY: u64 = 1 << 31;
const SECONDS: u64 = TINY - 1;

/// The destinations whose paths do not carry full packets. Clones share the table.
#[derive(Clone, Debug)]
pub struct NarrowPaths(Arc<Table>);

#[derive(Debug)]
struct Table {
    /// The second at which the last slot expires, or 0 once a reader has seen that happen.
    until: AtomicU64,
    slots: Box<[AtomicU64]>,
}

impl Default for NarrowPaths {
    fn default() -> Self {
        let slots = (0..BUCKET << BUCKETS_BITS).map(|_| AtomicU64::new(0)).collect();
        Self(Arc::new(Table { until: AtomicU64::new(0), slots }))
    }
}

impl NarrowPaths {
    /// The longest UDP payload that fits every path.
    pub(crate) const ALWAYS_FITS: usize = MTU_TINY - HEADERS;

    /// Whether a UDP payload of this length may be too long for some destination.
    #[inline]
    #[must_use]
    pub fn may_limit(&self, len: usize) -> bool {
        len > Self::ALWAYS_FITS && self.0.until.load(Relaxed) != 0
    }

    /// The longest UDP payload for a destination, if its path is narrow.
    #[must_use]
    pub fn payload_max(&self, now: Instant, to: IpAddr) -> Option<usize> {
        let until = self.0.until.load(Relaxed);
        if until <= now.as_secs() {
            // This fails if a report has just arrived.
            let _ = self.0.until.compare_exchange(until, 0, Relaxed, Relaxed);
            return None;
        }
        let (key, bucket) = self.bucket(to);
        let mut slots = bucket.iter().map(|slot| slot.load(Relaxed));
        let slot = slots.find(|slot| slot >> 32 == key && slot & SECONDS > now.as_secs())?;
        Some(match to {
            IpAddr::V4(_) if slot & TINY != 0 => MTU_TINY - HEADERS,
            IpAddr::V4(_) => MTU_NARROW - HEADERS,
            IpAddr::V6(_) => MTU_NARROW - HEADERS - IPV6_EXTRA,
        })
    }

    /// Handles the bytes after the checksum of an ICMP "fragmentation needed" or an ICMPv6 "packet too big" message,
    /// in the family of `own`.
    #[cold]
    pub(crate) fn report(&self, now: Instant, own: SocketAddr, body: &[u8]) {
        let narrow = match own {
            SocketAddr::V4(own) => of_ipv4(own, body),
            SocketAddr::V6(own) => of_ipv6(own, body),
        };
        let Some((to, mtu)) = narrow.filter(|&(_, mtu)| mtu < MTU_FULL) else { return };
        let (key, bucket) = self.bucket(to);
        let known = bucket.iter().find(|slot| slot.load(Relaxed) >> 32 == key);
        let before = known.map_or(0, |slot| slot.load(Relaxed));
        let is_tiny = mtu < MTU_NARROW;
        if before & TINY != 0 && before & SECONDS > now.as_secs() && !is_tiny {
            return; // M2
        }
        let until = (now.as_secs() + EXPIRY) & SECONDS;
        let oldest = || bucket.iter().min_by_key(|slot| slot.load(Relaxed) & SECONDS);
        if let Some(slot) = known.or_else(oldest) {
            slot.store(key << 32 | if is_tiny { TINY } else { 0 } | until, Relaxed);
            self.0.until.store(until, Relaxed);
        }
    }

    fn bucket(&self, to: IpAddr) -> (u64, &[AtomicU64]) {
        let key = match to {
            IpAddr::V4(to) => to.folded(),
            IpAddr::V6(to) => to.folded(),
        };
        let index = key.wrapping_mul(0x9e37_79b1) >> (u32::BITS - BUCKETS_BITS);
        (key.into(), &self.0.slots[index as usize * BUCKET..][..BUCKET])
    }
}

/// The destination and the MTU of a valid report (M1). A router from before RFC 1191 reports 0.
fn of_ipv4(own: SocketAddrV4, body: &[u8]) -> Option<(IpAddr, usize)> {
    let (&[_, _, high, low], quoted) = body.split_first_chunk()?;
    let (mtu, (header, _)) = (u16::from_be_bytes([high, low]), Ipv4::ref_from_prefix(quoted).ok()?);
    // This node sends no options.
    let is_ours = (header.version_len, header.protocol) == (0x45, PROTOCOL_UDP)
        && header.from.get() == own.ip().to_bits()
        && quoted[IPV4_LEN..].starts_with(&own.port().to_be_bytes());
    let to = Ipv4Addr::from_bits(header.to.get());
    (is_ours && header.len.get() > mtu).then_some((to.into(), mtu.into()))
}

fn of_ipv6(own: SocketAddrV6, body: &[u8]) -> Option<(IpAddr, usize)> {
    let (&mtu, quoted) = body.split_first_chunk()?;
    let mtu = usize::try_from(u32::from_be_bytes(mtu)).ok()?;
    let (header, udp) = ipv6::Header::ref_from_prefix(quoted).ok()?;
    let is_ours = header.next == PROTOCOL_UDP
        && header.from == own.ip().octets()
        && udp.starts_with(&own.port().to_be_bytes());
    let len = size_of_val(header) + usize::from(header.payload_len.get());
    (is_ours && (MTU_NARROW..len).contains(&mtu)).then_some((header.to.into(), mtu))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A probe for jumbo datagrams meets a router with an ordinary link.
    #[test]
    fn m1_a_path_that_carries_full_packets_is_not_narrow() {
        let limit = |mtu: u16| {
            let ipv4 = [0x45, 0, 0x22, 0xac, 0, 0, 0x40, 0, 64, 17, 0, 0, 10, 0, 0, 1, 10, 1, 0, 2];
            let body = [&[0, 0][..], &mtu.to_be_bytes(), &ipv4, &[0x1f, 0x40]].concat();
            let paths = NarrowPaths::default();
            paths.report(Instant::ZERO, ([10, 0, 0, 1], 8_000).into(), &body);
            paths.payload_max(Instant::ZERO, [10, 1, 0, 2].into())
        };
        assert_eq!([1_499, 1_500].map(limit), [Some(1_252), None]);
    }
}
