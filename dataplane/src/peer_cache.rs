//! A lock-free cache of one flag and one timestamp per peer address. The threads that send from one address share it.
//!
//! A slot holds the address and port (48 bits), the flag, and the time in seconds (15 bits). On a collision, the later
//! address replaces the earlier one, which is then probed again.

use core::net::SocketAddrV4;
use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::sync::Arc;

use crate::backend::Instant;

/// The number of slots. Each holds one address.
const PLACES: usize = 2_048;

const BIT: u64 = 1 << 15;
const SECONDS: u64 = BIT - 1;

/// The cache. Clones share their contents.
#[derive(Clone, Debug)]
pub(crate) struct PeerCache(Arc<[AtomicU64; PLACES]>);

impl PeerCache {
    pub(crate) fn new() -> Self {
        Self(Arc::new([const { AtomicU64::new(0) }; PLACES]))
    }

    /// The flag of an address, and its age in seconds.
    #[inline]
    pub(crate) fn of(&self, now: Instant, address: SocketAddrV4) -> Option<(bool, u64)> {
        let (place, name) = self.place(address);
        let found = place.load(Ordering::Relaxed);
        let age = second(now).wrapping_sub(found) & SECONDS;
        (found >> 16 == name).then_some((found & BIT != 0, age))
    }

    pub(crate) fn set(&self, now: Instant, address: SocketAddrV4, bit: bool) {
        let (place, name) = self.place(address);
        place.store(name << 16 | if bit { BIT } else { 0 } | second(now), Ordering::Relaxed);
    }

    fn place(&self, address: SocketAddrV4) -> (&AtomicU64, u64) {
        let name = u64::from(address.ip().to_bits()) << 16 | u64::from(address.port());
        let mixed = name.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 48;
        let place = usize::try_from(mixed).unwrap_or(0) % PLACES;
        (&self.0[place], name)
    }
}

/// Counts from 1, because an empty slot contains 0.
fn second(now: Instant) -> u64 {
    (now + Duration::from_secs(1)).as_secs() & SECONDS
}
