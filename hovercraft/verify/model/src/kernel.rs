//! A follower's kernel as a participant (design HC17): its look, its answer and its replica's turns are events of their own.
//!
//! A leader's only delays acknowledgements, as this network does anyway.

use hovercraft::deputy::{Deputy, Duties, Mandate, Verdict};
use hovercraft::replica::{Arrival, Replica};
use planted::Plant;
use r2p2::Instant;

use crate::node::{Input, Node, Sent, address};

/// One node's.
#[derive(Clone, Debug)]
pub(crate) struct Kernel {
    pub(crate) deputy: Deputy,
    /// The replica once it has taken over the ring, if that has anything: what the node holds, for the checks.
    pub(crate) with_ring: Option<Box<Replica>>,
}

impl Node {
    /// From now on it has a deputy, whose ring holds so many packets.
    pub(crate) fn give_kernel(&mut self, ring_max: usize) {
        self.kernel = Some(Kernel { deputy: Deputy::new(ring_max), with_ring: None });
        self.lend();
    }

    /// What the kernel sends, when the input is for it alone; else the replica's turn begins.
    pub(crate) fn step_kernel(&mut self, input: Input<'_>) -> Option<Sent> {
        let (kernel, mut sent) = (self.kernel.as_mut()?, Sent::default());
        let before = kernel.deputy.clone();
        match input {
            Input::Packet(packet) if kernel.deputy.look(packet.from, &packet.bytes) => {}
            // Passing has left a trace, and the socket may drop the packet. Without a trace that is any loss.
            Input::Packet(_) if kernel.deputy != before => {}
            // What passes after all may come again at any time, as may a turn.
            Input::Answer => {
                if let Verdict::Acknowledged { ack, .. } = kernel.deputy.answer() {
                    let from = kernel.deputy.ring().last().map(|kept| kept.0);
                    let to = (1..=u8::MAX).find(|&id| Some(address(id)) == from);
                    sent.to_nodes.extend(to.map(|to| (to, ack)));
                }
                self.foresee();
            }
            Input::Timer | Input::Expiry if planted::is(Plant::E7) => return None,
            _ => {
                take_over(&mut kernel.deputy, &mut self.replica, self.now);
                return None;
            }
        }
        Some(sent)
    }

    /// A turn has ended.
    pub(crate) fn lend(&mut self) {
        let Some(kernel) = &mut self.kernel else { return };
        let mut mandate = Mandate::default();
        if self.replica.mandate(self.began, Duties { quorum: false, fast_ack: true }, &mut mandate)
        {
            // Log time stands still.
            mandate.signature[0] = 0;
            kernel.deputy.lend(mandate);
        }
        self.foresee();
    }

    fn foresee(&mut self) {
        let Some(Kernel { deputy, with_ring }) = &mut self.kernel else { return };
        *with_ring = (!deputy.ring().is_empty()).then(|| {
            let mut replica = Box::new(self.replica.clone());
            take_over(&mut deputy.clone(), &mut replica, self.now);
            replica
        });
    }
}

fn take_over(deputy: &mut Deputy, replica: &mut Replica, now: Instant) {
    for (from, bytes) in &deputy.recall() {
        replica.receive_kept(now, &Arrival { from: *from, group: false, not_before: now, bytes });
    }
}
