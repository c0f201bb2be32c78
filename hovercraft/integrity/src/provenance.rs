//! Whether a node has computed its state, or has taken it from a snapshot (design HC18f).
//!
//! `installs` is always the number of snapshots and repairs that the node's process has installed.

use crate::comparison::Comparison;

/// The origin of a node's state.
#[derive(Clone, Debug, Default)]
pub struct Provenance {
    /// While the state may be an unconfirmed copy: the first index at which a comparison can confirm it.
    copied_at: Option<u64>,
    /// The index of the last snapshot that it loaded before `received`, or 0.
    restored_at: u64,
    received: Option<Received>,
}

/// The last snapshot from another member. The node drops it if its log catches up first.
#[derive(Clone, Copy, Debug)]
struct Received {
    index: u64,
    earlier_installs: u64,
}

impl Provenance {
    /// For a node that starts with its own snapshot at `restored_at`, or with none for 0.
    pub fn new(restored_at: u64, is_copy: bool) -> Self {
        Self { copied_at: is_copy.then_some(0), restored_at, received: None }
    }

    /// A durable node stores this after each change.
    pub fn is_copy(&self) -> bool {
        self.copied_at.is_some()
    }

    /// The index of the last snapshot that the state has passed through, or 0.
    pub fn restored_at(&self, installs: u64) -> u64 {
        self.received
            .filter(|it| installs > it.earlier_installs)
            .map_or(self.restored_at, |it| it.index)
    }

    /// Call this before the node installs another member's snapshot.
    pub fn receive(&mut self, index: u64, installs: u64) {
        self.restored_at = self.restored_at(installs);
        self.received = Some(Received { index, earlier_installs: installs });
        self.copied_at = self.copied_at.max(Some(index));
    }

    /// Lets a copy on `node` count as a vote, if the comparison confirms it.
    pub fn record(&mut self, comparison: &Comparison, node: u8, voters: &[u8]) {
        self.copied_at.take_if(|&mut index| {
            // Equal output can hide different states. A repair's source was in the majority just before.
            let is_repair = index > 0 && comparison.repaired_at.contains(&(node, index));
            index <= comparison.index
                && (is_repair || !comparison.of_output)
                && comparison.confirms(node, voters)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::fixtures::{compared, outputs, reordered};

    const ALL: &[u8] = &[1, 2, 3];

    #[test]
    fn hc18f_only_a_later_comparison_confirms_a_copy() {
        let confirms = |comparison| {
            let mut node = Provenance::default();
            node.receive(10, 0);
            node.record(&Comparison { copies: vec![1], ..comparison }, 1, ALL);
            !node.is_copy()
        };
        assert!(confirms(compared(10, &[ALL], &[])) && !confirms(compared(9, &[ALL], &[])));
        let repaired =
            |index| Comparison { repaired_at: vec![(1, index)], ..outputs(11, &[ALL], &[]) };
        assert!(confirms(repaired(10)) && !confirms(repaired(9)) && !confirms(repaired(0)));
        let swapped = |is_unordered| Comparison { is_unordered, ..reordered(10, &[&[1, 2], &[3]]) };
        assert!(confirms(swapped(true)) && !confirms(swapped(false)));
    }

    #[test]
    fn a_dropped_snapshot_has_not_restored_the_state() {
        let mut node = Provenance::new(5, false);
        node.receive(10, 1);
        node.receive(20, 1);
        assert_eq!([node.restored_at(1), node.restored_at(2)], [5, 20]);
        node.receive(30, 2);
        assert_eq!(node.restored_at(2), 20);
    }
}
