//! A lock-free cache of one flag and one timestamp per peer address. The threads that send from one address share it.
//!
//! A slot holds the address and port (48 bits), the flag, and the time in seconds (15 bits). On a collision, the later
//! address replaces the earlier one, which is then probed again. An IPv6 address is represented by a keyed hash in the
//! reserved IPv4 range 240.0.0.0/4. The key is random, so a peer cannot choose an address that aliases another.

use core::net::{SocketAddr, SocketAddrV6};
use core::sync::atomic::{AtomicU64, Ordering};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use crate::backend::Instant;

/// The number of slots. Each holds one address.
const PLACES: usize = 2_048;

const BIT: u64 = 1 << 15;
const SECONDS: u64 = BIT - 1;

/// The cache. Clones share their contents.
#[derive(Clone, Debug)]
pub(crate) struct PeerCache {
    slots: Arc<[AtomicU64; PLACES]>,
    key: [u64; 3],
}

impl PeerCache {
    pub(crate) fn new() -> Self {
        let random = RandomState::new();
        let key = [0, 1, 2].map(|word| random.hash_one(word));
        Self { slots: Arc::new([const { AtomicU64::new(0) }; PLACES]), key }
    }

    /// The flag of an address, and its age in seconds.
    #[inline]
    pub(crate) fn of(&self, now: Instant, address: SocketAddr) -> Option<(bool, u64)> {
        let (place, name) = self.place(&address);
        let found = place.load(Ordering::Relaxed);
        let age = second(now).wrapping_sub(found) & SECONDS;
        (found >> 16 == name).then_some((found & BIT != 0, age))
    }

    /// Whether the flag of an address is set and younger than `seconds`. Only a set flag makes it call `now`.
    #[inline]
    pub(crate) fn is_set(
        &self,
        address: &SocketAddr,
        seconds: u64,
        now: impl FnOnce() -> Instant,
    ) -> bool {
        let (place, name) = self.place(address);
        let found = place.load(Ordering::Relaxed);
        found >> 15 == name << 1 | 1 && second(now()).wrapping_sub(found) & SECONDS < seconds
    }

    pub(crate) fn set(&self, now: Instant, address: SocketAddr, bit: bool) {
        let (place, name) = self.place(&address);
        place.store(name << 16 | if bit { BIT } else { 0 } | second(now), Ordering::Relaxed);
    }

    #[inline]
    fn place(&self, address: &SocketAddr) -> (&AtomicU64, u64) {
        let name = match address {
            SocketAddr::V4(v4) => u64::from(v4.ip().to_bits()) << 16 | u64::from(v4.port()),
            SocketAddr::V6(v6) => self.name_of(v6),
        };
        let mixed = name.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 48;
        let place = usize::try_from(mixed).unwrap_or(0) % PLACES;
        (&self.slots[place], name)
    }

    /// Not inlined, because the compiler would compute it for IPv4 addresses too.
    #[inline(never)]
    fn name_of(&self, address: &SocketAddrV6) -> u64 {
        let [high, low] = halves(address.ip().to_bits());
        let ip = mix(high ^ self.key[0], low ^ self.key[1]);
        0xF << 44 | mix(ip ^ u64::from(address.port()), self.key[2] | 1) >> 20
    }
}

#[expect(clippy::cast_possible_truncation, reason = "each half has 64 bits")]
fn halves(bits: u128) -> [u64; 2] {
    [(bits >> 64) as u64, bits as u64]
}

fn mix(a: u64, b: u64) -> u64 {
    let [high, low] = halves(u128::from(a) * u128::from(b));
    high ^ low
}

/// Counts from 1, because an empty slot contains 0.
#[inline]
fn second(now: Instant) -> u64 {
    now.as_secs().wrapping_add(1) & SECONDS
}
