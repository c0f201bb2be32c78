//! The nodes' kernels, as participants: each has a deputy that keeps packets between its replica's turns (design HC17).

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::deputy::{Deputy, Duties, Mandate, RING, Verdict};
use hovercraft::replica::{Arrival, Replica};
use hovercraft::wire::{NodeMessage, parse};
use planted::Plant;

use crate::checks::Found;
use crate::cluster::Cluster;
use crate::random::Random;
use crate::workload::Workload;

/// Whether the nodes of a seed have deputies, and so neither key nor aggregator. No other seed draws anything for it.
#[must_use]
pub fn is_in(seed: u64) -> bool {
    matches!(seed % 16, 5 | 12)
}

/// One node's.
pub(crate) struct Kernel {
    deputy: Deputy,
    /// Written over by every role, as in a node.
    mandate: Mandate,
    random: Random,
    /// Own times: of the mandate, and of the last packet that was kept.
    lent_at: Duration,
    kept_at: Duration,
    /// Packets that the socket did not get since the last recall.
    kept: usize,
    at_hand: Option<(SocketAddr, Vec<u8>)>,
    ring_max: usize,
    /// Whether it sometimes stalls on a packet or drops one. It does so in calm weather too.
    pub(crate) has_faults: bool,
}

impl Kernel {
    pub(crate) fn new(seed: u64) -> Box<Self> {
        let mut random = Random::new(seed ^ 0xB9F);
        let ring_max = random.one_of(&[1, 2, RING]);
        let (deputy, never) = (Deputy::new(ring_max), Duration::ZERO);
        Box::new(Self {
            deputy,
            mandate: Mandate::default(),
            random,
            lent_at: never,
            kept_at: never,
            kept: 0,
            at_hand: None,
            ring_max,
            has_faults: true,
        })
    }

    pub(crate) fn lend(&mut self, now: Duration, replica: &Replica) {
        if replica.mandate(now, Duties { quorum: true, fast_ack: true }, &mut self.mandate) {
            self.lent_at = now;
            self.deputy.lend(self.mandate.clone());
        }
    }

    pub(crate) fn recall(&mut self, mut take: impl FnMut(Duration, &Arrival<'_>)) {
        let ring = self.deputy.recall();
        assert_eq!(
            ring.len(),
            core::mem::take(&mut self.kept),
            "HC17: the kernel has lost packets"
        );
        for (from, bytes) in &ring {
            let not_before = self.lent_at.min(self.kept_at);
            take(self.kept_at, &Arrival { from: *from, group: false, not_before, bytes });
        }
    }
}

impl<W: Workload> Cluster<W> {
    /// Whether a node's kernel has checked a packet, and has not acted on it yet.
    #[must_use]
    pub fn is_kernel_looking(&self, node: u8) -> bool {
        self.node(node).replica.kernel.as_ref().is_some_and(|kernel| kernel.at_hand.is_some())
    }

    /// Before a node's crash: runs for up to 20 ms, until its kernel has kept a packet, or else an append is on its way to it.
    pub(crate) fn aim_at_kernel(&mut self, node: u8) -> Found {
        let place = usize::from(node - 1);
        let Some(kernel) = &mut self.nodes[place].replica.kernel else { return Ok(()) };
        let behind_it = kernel.random.chance(50);
        for _ in 0..2_000 {
            let own = self.status(node);
            let is_time = if behind_it {
                self.nodes[place].replica.kernel.as_ref().is_some_and(|kernel| kernel.kept > 0)
            } else {
                own.unordered > 0
                    && own.parked == 0
                    && self.leader().is_some_and(|leader| self.status(leader).last > own.last)
            };
            if is_time {
                self.checks.coverage.note("kernel_aimed_at");
                break;
            }
            self.run_until(self.now + Duration::from_micros(10))?;
        }
        Ok(())
    }

    /// A packet has come to a node's machine: true when its socket does not get it, or not yet.
    pub(crate) fn kernel_takes(&mut self, place: usize, from: SocketAddr, bytes: &[u8]) -> bool {
        let node = self.nodes.get_mut(place).filter(|node| node.alive || planted::is(Plant::E6));
        let Some(kernel) = node.and_then(|node| node.replica.kernel.as_mut()) else { return false };
        if !kernel.deputy.look(from, bytes) {
            self.checks.coverage.add("kernel_ring_full", (kernel.kept == kernel.ring_max).into());
            // The socket may drop the very acknowledgement that was to wake the leader.
            let is_lost = kernel.has_faults
                && kernel.mandate.leads == 1
                && kernel.kept > 0
                && kernel.random.chance(1);
            self.checks.coverage.add("kernel_lost_behind_kept", is_lost.into());
            return is_lost;
        }
        kernel.at_hand = Some((from, bytes.to_vec()));
        // Else the node's next turn comes between its look and its answer.
        if !kernel.has_faults || kernel.random.chance(95) {
            self.kernel_answers(place);
        }
        true
    }

    /// A node's kernel goes on with the packet that it has looked at, if there is one.
    pub(crate) fn kernel_answers(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        let Some(kernel) = &mut node.replica.kernel else { return };
        let Some((from, bytes)) = kernel.at_hand.take() else { return };
        let (now, verdict) = (node.clock.own(self.now), kernel.deputy.answer());
        (kernel.kept_at, kernel.kept) =
            (now, kernel.kept + usize::from(verdict != Verdict::Passes));
        let (not_before, newest) =
            (kernel.lent_at, kernel.deputy.ring().last().map(|kept| kept.1.clone()));
        let (state, for_socket) = match verdict {
            Verdict::Passes => ("kernel_recalled_in_its_look", Some(bytes)),
            Verdict::Kept => ("kernel_kept_acks", None),
            Verdict::Acknowledged { ack, wakes } => {
                // A life holds what its ring has.
                let kept = newest.as_deref().filter(|_| node.alive).map(|kept| parse(kept, None));
                if let Some(Ok((_, NodeMessage::Append { append, .. }))) = kept {
                    self.checks.holds_in_ring(node.life(), &append);
                }
                self.network.send(self.now, node.endpoint, from, &ack);
                ("kernel_acknowledged", newest.filter(|_| wakes))
            }
        };
        self.checks.coverage.note(state);
        if let Some(bytes) = for_socket.as_ref().filter(|_| node.alive) {
            node.touched = true;
            node.replica.receive(now, &Arrival { from, group: false, not_before, bytes });
        }
    }
}
