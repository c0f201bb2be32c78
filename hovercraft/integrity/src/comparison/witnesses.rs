//! Decides whether a majority with equal states outvotes the other members (design HC18f).
//!
//! Agreement is evidence only among members that have computed their states independently.

use serde::{Deserialize, Serialize};

use super::{Comparison, SharedState, StateHash};

/// Why a majority may share one error.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Doubt {
    /// It is no majority without its unconfirmed copies.
    Copied,
    /// All its members have loaded a later snapshot than a member that differs.
    Restored,
}

impl Comparison {
    /// The state that a majority of the voters has, copies included.
    pub fn majority(&self, voters: &[u8]) -> Option<&SharedState> {
        let votes =
            |state: &SharedState| voters.iter().filter(|id| state.nodes.contains(id)).count();
        self.states.iter().find(|state| 2 * votes(state) > voters.len())
    }

    /// Whether `nodes` are all voters, or a majority without the copies.
    fn is_witnessed(&self, nodes: &[u8], voters: &[u8]) -> bool {
        let witnesses = voters.iter().filter(|id| nodes.contains(id) && !self.copies.contains(id));
        2 * witnesses.count() > voters.len() || voters.iter().all(|id| nodes.contains(id))
    }

    /// `None` if there is no majority, or if it decides.
    pub(super) fn doubt(&self, hashes: &[StateHash], voters: &[u8]) -> Option<Doubt> {
        let majority = self.majority(voters)?;
        let agreeing = hashes.iter().filter(|it| majority.nodes.contains(&it.node));
        let mut differing =
            hashes.iter().filter(|it| it.letters != majority.letters && !it.is_wrong).peekable();
        differing.peek()?;
        let earliest = agreeing.map(|it| it.restored_at).min().flatten();
        // A node that does not repair itself keeps its state when it is outvoted.
        let is_older = |it: &StateHash| {
            it.restored_at
                .is_some_and(|own| Some(own) < earliest && (own == 0 || it.repaired_at.is_some()))
        };
        if differing.any(is_older) {
            return Some(Doubt::Restored);
        }
        (!self.is_witnessed(&majority.nodes, voters)).then_some(Doubt::Copied)
    }

    /// Whether enough other members agree with this node to confirm a copy.
    pub(crate) fn confirms(&self, node: u8, voters: &[u8]) -> bool {
        let Some(own) = self.states.iter().find(|it| it.nodes.contains(&node)) else {
            return false;
        };
        let agreeing = self
            .states
            .iter()
            .filter(|it| *it == own || (self.is_unordered && it.letters == own.letters));
        let agreeing = Vec::from_iter(agreeing.flat_map(|it| it.nodes.iter().copied()));
        self.undecided.is_none() && self.is_witnessed(&agreeing, voters)
    }
}
