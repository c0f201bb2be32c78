//! The network half's side of its deputy in the kernel (design HC17).

use dataplane::backend::Instant;
use hovercraft::deputy::{Duties, Mandate};
use hovercraft::replica::{Arrival, Replica};
use hovercraft_kernel::deputy::Gate;

/// See the module.
#[derive(Debug)]
pub(crate) struct Deputy {
    gate: Gate,
    duties: Duties,
    mandate: Mandate,
    /// Nothing in the ring came before.
    lent_at: Instant,
}

impl Deputy {
    pub(crate) fn new(gate: Gate, duties: Duties) -> Box<Self> {
        Box::new(Self { gate, duties, mandate: Mandate::default(), lent_at: Instant::ZERO })
    }

    /// Before a turn's first input (HC17a); how many packets it had kept.
    pub(crate) fn recall(&mut self, now: Instant, replica: &mut Replica) -> usize {
        let not_before = self.lent_at;
        self.gate.recall(|from, bytes| {
            replica.receive_kept(now, &Arrival { from, group: false, not_before, bytes })
        })
    }

    /// After its last one.
    pub(crate) fn lend(&mut self, now: Instant, replica: &Replica) {
        if replica.mandate(now, self.duties, &mut self.mandate) {
            self.lent_at = now;
            self.gate.lend(&self.mandate);
        }
    }
}
