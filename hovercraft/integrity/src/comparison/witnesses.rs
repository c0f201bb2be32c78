//! Decides whether a majority with equal states outvotes the other members (design HC18f).
//!
//! Agreement is evidence only among members that have computed their states independently.

use serde::{Deserialize, Serialize};

use super::{Comparison, SharedState, StateHash};

/// Why a majority may share one error.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Doubt {
    /// It is no majority without its unconfirmed copies.
    Copied,
    /// All its members have loaded a snapshot, and a member that differs has not.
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
        let mut agreeing = hashes.iter().filter(|it| majority.nodes.contains(&it.node));
        let mut differing =
            hashes.iter().filter(|it| it.letters != majority.letters && !it.is_wrong).peekable();
        differing.peek()?;
        if agreeing.all(|it| it.is_restored == Some(true))
            && differing.any(|it| it.is_restored == Some(false))
        {
            return Some(Doubt::Restored);
        }
        (!self.is_witnessed(&majority.nodes, voters)).then_some(Doubt::Copied)
    }

    /// Whether a copy on this node counts as a vote from now on. Equal output can hide different states.
    pub fn confirms(&self, node: u8, voters: &[u8]) -> bool {
        let Some(own) = self.states.iter().find(|it| it.nodes.contains(&node)) else {
            return false;
        };
        let agreeing = self.states.iter().filter(|it| it.letters == own.letters);
        let agreeing = Vec::from_iter(agreeing.flat_map(|it| it.nodes.iter().copied()));
        !self.of_output && self.undecided.is_none() && self.is_witnessed(&agreeing, voters)
    }
}
