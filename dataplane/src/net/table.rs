//! The neighbour table, which maps IP addresses to MAC addresses. One thread writes it, and the sending threads read
//! it.
//!
//! Each slot is a seqlock: it has an IP address, a MAC address, and a version that is odd during a write. The
//! slots form buckets of eight, which fill two cache lines on IPv4. Each address family has its own table, whose size
//! follows from the subnet's.
//!
//! Invariants:
//! - A1. A reader gets the MAC address that was written together with the requested IP address, or nothing. Reads are
//!   never torn.
//! - A2. A read terminates, because it retries a slot only a few times. A slot that keeps changing counts as a miss.
//! - A3. There is one writer, because [`TableWriter`] cannot be cloned.
//! - A4. The generation rises after each change of a slot, and after a used flag was cleared. A reader may therefore
//!   keep a result for as long as the generation that it read before the lookup.

use core::fmt::Debug;
use core::net::{Ipv4Addr, Ipv6Addr};
use core::ops::Range;
use std::sync::Arc;

use super::MacAddress;
pub(super) use crate::sync::table::BUCKET;
use crate::sync::table::{ASKED, BUCKETS_BITS};
use crate::sync::{AtomicU32, AtomicU64, Ordering, fence};

/// The number of slots in the smallest table.
const SLOTS_MIN: usize = BUCKET << BUCKETS_BITS;

/// The host bits of the largest subnet that fits in a table.
const HOST_BITS_MAX: u32 = 16;

/// The maximum number of addresses that are exempt from eviction.
const PINNED_MAX: usize = 64;

/// The maximum number of attempts to read a changing slot.
const READ_ATTEMPTS: usize = 4;
/// A flag in a slot's `mac`, above the 48 address bits. It means that a sender has used the entry.
const USED: u64 = 1 << 63;

/// The states of a [`Request`].
const FREE: u32 = 0;
const CLAIMED: u32 = 1;
const READY: u32 = 2;

/// An IP address of one family.
pub(crate) trait Address: Copy + Debug + Eq {
    /// The unspecified address, which marks a free slot.
    const NONE: Self;
    /// The length of an address.
    const BITS: u32;
    /// The host bits that are assumed for a subnet that is too large for a table.
    const SPARSE_HOST_BITS: u32;
    /// Stores an address for several threads. The default is [`Self::NONE`]. Accesses are relaxed and may be torn.
    type Cell: Debug + Default;

    fn load(cell: &Self::Cell) -> Self;
    fn store(self, cell: &Self::Cell);
    /// 32 bits that distinguish the hosts of a subnet. The low bits are those of the address.
    fn folded(self) -> u32;
}

impl Address for Ipv4Addr {
    const NONE: Self = Self::UNSPECIFIED;
    const BITS: u32 = 32;
    const SPARSE_HOST_BITS: u32 = HOST_BITS_MAX;
    type Cell = AtomicU32;

    #[inline]
    fn load(cell: &AtomicU32) -> Self {
        Self::from_bits(cell.load(Ordering::Relaxed))
    }

    fn store(self, cell: &AtomicU32) {
        cell.store(self.to_bits(), Ordering::Relaxed);
    }

    #[inline]
    fn folded(self) -> u32 {
        self.to_bits()
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the casts select a part of the address")]
impl Address for Ipv6Addr {
    const NONE: Self = Self::UNSPECIFIED;
    const BITS: u32 = 128;
    /// Even the smallest network is a /64, so its prefix does not indicate many hosts.
    const SPARSE_HOST_BITS: u32 = 12;
    type Cell = [AtomicU64; 2];

    #[inline]
    fn load([high, low]: &Self::Cell) -> Self {
        let (high, low) = (high.load(Ordering::Relaxed), low.load(Ordering::Relaxed));
        Self::from_bits(u128::from(high) << 64 | u128::from(low))
    }

    fn store(self, [high, low]: &Self::Cell) {
        high.store((self.to_bits() >> 64) as u64, Ordering::Relaxed);
        low.store(self.to_bits() as u64, Ordering::Relaxed);
    }

    #[inline]
    fn folded(self) -> u32 {
        let half = (self.to_bits() >> 64) as u64 ^ self.to_bits() as u64;
        ((half >> 32) as u32).rotate_left(16) ^ half as u32
    }
}

#[derive(Debug)]
struct Table<A: Address> {
    slots: Box<[Slot<A>]>,
    /// The number of low bits of a hash that do not select the bucket.
    shift: u32,
    /// Never zero (A4).
    generation: AtomicU64,
    /// Addresses that senders want resolved.
    asked: [Request<A>; ASKED],
    /// Whether any entry of `asked` is set, so that the writer need not scan them.
    any_asked: AtomicU32,
}

#[derive(Debug)]
struct Slot<A: Address> {
    version: AtomicU32,
    ip: A::Cell,
    mac: AtomicU64,
}

/// A sender claims a free request, writes the address and marks it ready. The table's writer frees it.
#[derive(Debug)]
struct Request<A: Address> {
    state: AtomicU32,
    ip: A::Cell,
}

/// The only writer of a table.
#[derive(Debug)]
pub(super) struct TableWriter<A: Address>(Arc<Table<A>>);

/// Read access to a table. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct TableReader<A: Address>(Arc<Table<A>>);

/// Read access to the IPv4 neighbour table, for a sending thread. Clones share the table.
#[derive(Clone, Debug)]
pub struct NeighbourReader(pub(super) TableReader<Ipv4Addr>);

/// The addresses whose entries are never evicted.
#[derive(Debug)]
pub(super) struct Pinned<A>(Vec<A>);

impl<A: Address> Pinned<A> {
    pub(super) fn new() -> Self {
        Self(Vec::with_capacity(PINNED_MAX))
    }

    /// Replaces the addresses. Those beyond the capacity are ignored.
    pub(super) fn set(&mut self, addresses: impl Iterator<Item = A>) {
        self.0.clear();
        for address in addresses {
            if self.0.len() < PINNED_MAX && !self.0.contains(&address) {
                self.0.push(address);
            }
        }
    }

    pub(super) fn all(&self) -> &[A] {
        &self.0
    }
}

impl<A: Address> Table<A> {
    #[inline]
    fn bucket(&self, ip: A) -> Range<usize> {
        // Fibonacci hashing: neighbouring addresses spread evenly.
        let hash = ip.folded().wrapping_mul(0x9e37_79b1).wrapping_shr(self.shift);
        let first = usize::try_from(hash).unwrap_or(0) * BUCKET;
        first..first + BUCKET
    }
}

impl<A: Address> TableWriter<A> {
    /// A table for a subnet with this prefix length. It has two slots per host, so that no bucket overflows.
    pub(super) fn new(prefix: u8) -> Self {
        let host_bits = A::BITS.saturating_sub(prefix.into());
        let host_bits = if host_bits > HOST_BITS_MAX { A::SPARSE_HOST_BITS } else { host_bits };
        let slots = SLOTS_MIN.max(2 << host_bits);
        let slot =
            |_| Slot { version: AtomicU32::new(0), ip: A::Cell::default(), mac: AtomicU64::new(0) };
        let request = |_| Request { state: AtomicU32::new(FREE), ip: A::Cell::default() };
        Self(Arc::new(Table {
            slots: (0..slots).map(slot).collect(),
            shift: u32::BITS - (slots / BUCKET).ilog2(),
            generation: AtomicU64::new(1),
            asked: core::array::from_fn(request),
            any_asked: AtomicU32::new(0),
        }))
    }

    pub(super) fn reader(&self) -> TableReader<A> {
        TableReader(Arc::clone(&self.0))
    }

    pub(super) fn slots(&self) -> usize {
        self.0.slots.len()
    }

    /// The slots in which an address can be stored.
    #[inline]
    pub(super) fn bucket(&self, ip: A) -> Range<usize> {
        self.0.bucket(ip)
    }

    /// Sets a slot, and clears its used flag.
    pub(super) fn set(&mut self, place: usize, ip: A, mac: MacAddress) {
        self.0.slots[place].write(ip, mac.to_bits());
        self.raise_generation();
    }

    pub(super) fn clear(&mut self, place: usize) {
        self.0.slots[place].write(A::NONE, 0);
        self.raise_generation();
    }

    fn raise_generation(&mut self) {
        self.0.generation.fetch_add(1, Ordering::Release);
    }

    /// Returns and clears a slot's used flag.
    pub(super) fn take_use(&mut self, place: usize) -> bool {
        let mac = &self.0.slots[place].mac;
        let was_used = mac.load(Ordering::Relaxed) & USED != 0;
        if was_used {
            mac.fetch_and(!USED, Ordering::Relaxed);
            self.raise_generation();
        }
        was_used
    }

    pub(super) fn is_used(&self, place: usize) -> bool {
        self.0.slots[place].mac.load(Ordering::Relaxed) & USED != 0
    }

    pub(super) fn mark_used(&mut self, place: usize) {
        self.0.slots[place].mac.fetch_or(USED, Ordering::Relaxed);
    }

    /// Whether senders want an address resolved.
    pub(super) fn is_asked(&self) -> bool {
        self.0.any_asked.load(Ordering::Relaxed) != 0
    }

    /// Removes and returns the addresses that senders want resolved, each once.
    pub(super) fn take_asked(&mut self) -> [Option<A>; ASKED] {
        // Clear the flag before reading the entries. A concurrent request then sets it again.
        self.0.any_asked.swap(0, Ordering::Acquire);
        core::array::from_fn(|place| {
            let Request { state, ip } = &self.0.asked[place];
            (state.load(Ordering::Acquire) == READY).then(|| {
                let ip = A::load(ip);
                state.store(FREE, Ordering::Release);
                ip
            })
        })
    }
}

impl NeighbourReader {
    /// The MAC address of a neighbour, if it is resolved.
    #[must_use]
    pub fn find(&self, ip: Ipv4Addr) -> Option<MacAddress> {
        self.0.find(ip)
    }

    /// Requests ARP resolution of an address. Returns false if too many requests are pending.
    #[must_use]
    pub fn ask(&self, ip: Ipv4Addr) -> bool {
        self.0.ask(ip)
    }
}

impl<A: Address> TableReader<A> {
    /// A4.
    #[inline(always)]
    pub(super) fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    #[inline(always)]
    pub(crate) fn find(&self, ip: A) -> Option<MacAddress> {
        for slot in &self.0.slots[self.0.bucket(ip)] {
            if let Some(mac) = slot.read(ip) {
                return Some(mac);
            }
        }
        None
    }

    /// Requests the resolution of an address. Returns false if too many requests are pending.
    pub(super) fn ask(&self, wanted: A) -> bool {
        for Request { state, ip } in &self.0.asked {
            match state.compare_exchange(FREE, CLAIMED, Ordering::Acquire, Ordering::Acquire) {
                Ok(_) => {
                    wanted.store(ip);
                    state.store(READY, Ordering::Release);
                }
                Err(READY) if A::load(ip) == wanted => {}
                Err(_) => continue,
            }
            // An exchange, so that the writer also sees the request of a sender that set the flag earlier.
            self.0.any_asked.swap(1, Ordering::AcqRel);
            return true;
        }
        false
    }
}

impl<A: Address> Slot<A> {
    fn write(&self, ip: A, mac: u64) {
        let version = self.version.load(Ordering::Relaxed);
        self.version.store(version.wrapping_add(1), Ordering::Relaxed);
        // A reader that sees a value written below also sees the odd version.
        fence(Ordering::Release);
        ip.store(&self.ip);
        self.mac.store(mac, Ordering::Relaxed);
        self.version.store(version.wrapping_add(2), Ordering::Release);
    }

    #[inline(always)]
    fn read(&self, ip: A) -> Option<MacAddress> {
        for _ in 0..READ_ATTEMPTS {
            let version = self.version.load(Ordering::Acquire);
            if A::load(&self.ip) != ip {
                return None;
            }
            let mac = self.mac.load(Ordering::Relaxed);
            // Order the reads above before the second read of the version.
            fence(Ordering::Acquire);
            if version & 1 == 0 && self.version.load(Ordering::Relaxed) == version {
                if mac & USED == 0 {
                    // If the slot has been reused, this marks the new entry as used. That costs one extra ARP request.
                    self.mac.fetch_or(USED, Ordering::Relaxed);
                }
                return Some(MacAddress::from_bits(mac));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use core::sync::atomic::AtomicBool;
    use std::collections::BTreeSet;
    use std::thread;
    use std::time::{Duration, Instant};

    use super::*;

    fn address(n: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(0x0a00_0000 + n)
    }

    /// Every octet identifies the owner.
    fn mac(n: u8) -> MacAddress {
        MacAddress([2, n, n, n, n, n])
    }

    #[test]
    fn what_is_set_is_found_until_it_is_cleared() {
        let mut writer = TableWriter::new(24);
        let reader = writer.reader();
        let place = writer.bucket(address(1)).start + 3;
        assert_eq!(reader.find(address(1)), None);
        writer.set(place, address(1), mac(1));
        assert!(!writer.is_used(place));
        assert_eq!(reader.find(address(1)), Some(mac(1)));
        assert!(writer.take_use(place));
        assert!(!writer.take_use(place));
        writer.set(place, address(1), mac(2));
        assert_eq!(reader.find(address(1)), Some(mac(2)));
        writer.clear(place);
        assert_eq!(reader.find(address(1)), None);
    }

    #[test]
    fn no_bucket_overflows_in_a_subnet_of_up_to_65536_hosts() {
        for prefix in 16..=24 {
            let writer = TableWriter::new(prefix);
            let hosts = 1 << (32 - prefix);
            assert_eq!(writer.slots(), (2 * hosts as usize).max(1_024));
            for network in [0, 9 << 16, 0xb6a8_0000] {
                let mut counts = vec![0; writer.slots()];
                (0..hosts).for_each(|n| counts[writer.bucket(address(network + n)).start] += 1);
                assert!(counts.iter().all(|&count| count < BUCKET), "/{prefix}");
            }
        }
        assert_eq!(TableWriter::<Ipv4Addr>::new(1).slots(), 131_072);
        assert_eq!(TableWriter::<Ipv6Addr>::new(64).slots(), 8_192);
        assert_eq!(TableWriter::<Ipv6Addr>::new(112).slots(), 131_072);
    }

    #[test]
    fn what_is_asked_comes_once_and_too_much_is_refused() {
        let mut writer = TableWriter::new(24);
        let reader = writer.reader();
        assert!(!writer.is_asked());
        for _ in 0..3 {
            assert!(reader.ask(address(7)));
        }
        assert!(writer.is_asked());
        let asked: Vec<_> = writer.take_asked().into_iter().flatten().collect();
        assert_eq!(asked, [address(7)]);
        assert!(!writer.is_asked());
        let taken = (0..100).filter(|&n| reader.ask(address(n))).count();
        assert_eq!(taken, ASKED);
        let asked: BTreeSet<_> = writer.take_asked().into_iter().flatten().collect();
        assert_eq!(asked.len(), ASKED);
        assert!(reader.ask(address(99)));
    }

    /// A1: addresses take turns in one slot, and an address' Ethernet address changes; no reader ever gets another's.
    #[test]
    fn a_reader_beside_the_writer_never_gets_half_of_two() {
        let first = address(1);
        let mut writer = TableWriter::new(24);
        let bucket = writer.bucket(first);
        let rivals: Vec<Ipv4Addr> =
            (1..).map(address).filter(|&ip| writer.bucket(ip) == bucket).take(4).collect();
        let reader = writer.reader();
        let (stop, has_found_all) = (AtomicBool::new(false), AtomicBool::new(false));
        thread::scope(|scope| {
            let reading = scope.spawn(|| {
                let mut found = [0_u64; 4];
                while !stop.load(Ordering::Relaxed) {
                    for (n, &ip) in (0_u8..).zip(&rivals) {
                        let Some(MacAddress(octets)) = reader.find(ip) else { continue };
                        assert!(
                            octets[1..].iter().all(|&octet| octet >> 4 == n),
                            "{ip}: {octets:?}"
                        );
                        assert!(octets[1..].iter().all(|&octet| octet == octets[1]), "{octets:?}");
                        found[usize::from(n)] += 1;
                    }
                    has_found_all.store(found.iter().all(|&count| count > 100), Ordering::Relaxed);
                }
                found
            });
            // On a busy machine the threads take turns, and the reader sees only one address in each of its turns.
            let length = || {
                let is_done = has_found_all.load(Ordering::Relaxed) || reading.is_finished();
                Duration::from_millis(if is_done { 700 } else { 90_000 })
            };
            let (begin, mut turn) = (Instant::now(), 0_u8);
            while begin.elapsed() < length() {
                for _ in 0..1_000 {
                    turn = turn.wrapping_add(1);
                    let n = turn % 4;
                    writer.set(bucket.start, rivals[usize::from(n)], mac((n << 4) | (turn % 16)));
                }
            }
            stop.store(true, Ordering::Relaxed);
            let found = reading.join().unwrap();
            assert!(found.iter().all(|&count| count > 100), "the reader found {found:?}");
        });
    }
}
