//! Test data.

use super::{Comparison, Missing, SharedState, Verdict};

pub fn compared(index: u64, groups: &[&[u8]], missing: &[u8]) -> Comparison {
    let state = |nodes: &&[u8]| SharedState {
        state_hash: String::new(),
        letters: format!("{nodes:?}"),
        bytes: 0,
        nodes: nodes.to_vec(),
    };
    Comparison {
        verdict: if groups.len() > 1 { Verdict::Different } else { Verdict::Equal },
        index,
        states: groups.iter().map(state).collect(),
        missing: missing
            .iter()
            .map(|&node| Missing { node, why: String::new(), is_down: false })
            .collect(),
        of_output: false,
        repaired_at: Vec::new(),
        is_unordered: false,
        copies: Vec::new(),
        undecided: None,
        pause_ms: 0,
    }
}

pub fn reordered(index: u64, groups: &[&[u8]]) -> Comparison {
    let mut comparison = Comparison { verdict: Verdict::Reordered, ..compared(index, groups, &[]) };
    comparison.states.iter_mut().for_each(|state| state.letters.clear());
    comparison
}

pub fn outputs(index: u64, groups: &[&[u8]], missing: &[u8]) -> Comparison {
    Comparison { of_output: true, ..compared(index, groups, missing) }
}
