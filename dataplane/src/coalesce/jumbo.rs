//! Coalesces long packets into jumbo datagrams (docs/internals/wire.md). The packets keep their size, so no layer above
//! depends on the MTU, and each peer can have another one.
//!
//! Invariants:
//! - J1. A peer gets jumbo datagrams only for up to [`VALID`] seconds after a probe of that size has passed in both
//!   directions. So a path that shrinks, or a peer that restarts with a smaller MTU, loses them for no longer.
//! - J2. Only a long packet starts a jumbo datagram. Short packets for the same peer join it, to keep their order. So
//!   a heartbeat or a retry that is sent alone never depends on jumbo frames.

use core::net::SocketAddr;
use core::time::Duration;

use super::probes::{Probes, Size};
use super::shared::{Filling, PACKET_MIN};
use super::{ASK_AGAIN, ASK_SOON, JUMBO_MAX, PACKET_MAX, SHORT_MAX};
use crate::backend::{Instant, Queue};
use crate::peer_cache::PeerCache;
use crate::pieces::is_standard_r2p2;

/// A confirmation expires when the clock's whole seconds have advanced by this much.
const VALID: u64 = 2;

/// The pause between the probes of a confirmed peer. One of them may be lost.
const RENEW: Duration = Duration::from_millis(400);

/// The maximum number of peers that are probed.
const PROBED_MAX: usize = 64;

/// One thread's jumbo datagrams, and its schedule of probes.
#[derive(Debug)]
pub(super) struct Jumbo {
    /// The peers that receive jumbo datagrams. The threads of one address share it.
    pub(super) takes: PeerCache,
    pub(super) filling: Filling<JUMBO_MAX>,
    probed: Vec<Probed>,
    pub(super) look_at: Instant,
}

#[derive(Debug)]
struct Probed {
    address: SocketAddr,
    ask_at: Instant,
    in_vain: u32,
}

impl Jumbo {
    pub(super) fn new(takes: PeerCache) -> Box<Self> {
        let (filling, probed) = (Filling::new(), Vec::with_capacity(PROBED_MAX));
        Box::new(Self { takes, filling, probed, look_at: Instant::ZERO })
    }

    /// Replaces the peers that are probed. Those that remain keep their schedule.
    pub(super) fn set_peers(&mut self, peers: &[SocketAddr]) {
        self.probed.retain(|probed| peers.contains(&probed.address));
        for &address in peers {
            if self.probed.len() < PROBED_MAX && self.probed.iter().all(|it| it.address != address)
            {
                self.probed.push(Probed { address, ask_at: Instant::ZERO, in_vain: 0 });
            }
        }
    }

    /// Sends the probes that are due. `group` gets jumbo datagrams while all probed peers do.
    #[cold]
    pub(super) fn look(
        &mut self,
        now: Instant,
        group: Option<SocketAddr>,
        probes: &mut Probes,
        queue: &mut impl Queue,
    ) {
        self.look_at = now + ASK_SOON;
        let (mut all, mut has_asked) = ((1..PROBED_MAX).contains(&self.probed.len()), false);
        for Probed { address, ask_at, in_vain } in &mut self.probed {
            let takes = self.takes.is_set(address, VALID, || now);
            all &= takes;
            if takes {
                (*ask_at, *in_vain) = ((*ask_at).min(now + RENEW), 0);
            }
            if now >= *ask_at {
                let pause = if takes { RENEW } else { ASK_SOON * (1 << (*in_vain).min(8)) };
                *ask_at = now + pause.min(Duration::from_secs(ASK_AGAIN));
                *in_vain = in_vain.saturating_add(1);
                queue.send(*address, probes.question(*address, Size::Jumbo), &[]);
                has_asked = true;
            }
        }
        if let Some(group) = group {
            self.takes.set(now, group, all);
        }
        if has_asked {
            queue.flush();
        }
    }

    /// Whether a packet belongs into a jumbo datagram (J1, J2).
    #[inline]
    pub(super) fn accepts(
        &self,
        to: &SocketAddr,
        [head, tail]: [&[u8]; 2],
        now: impl FnOnce() -> Instant,
    ) -> bool {
        let len = head.len() + tail.len();
        (PACKET_MIN..=PACKET_MAX).contains(&len)
            && !is_standard_r2p2(head)
            && (self.filling.place_of(to).is_some()
                || (len > SHORT_MAX && self.takes.is_set(to, VALID, now)))
    }
}

#[cfg(test)]
mod tests;
