//! Whether the other members have the same state as the source of a backup.

use hovercraft_engine::admin_client::compare::{Comparison, REPAIRING, Verdict};
use hovercraft_engine::admin_client::names;

/// Whether a repair has replaced the state that the source had at this index, or is about to.
pub(super) fn is_repaired_since(comparison: &Comparison, source: u8, index: u64) -> bool {
    comparison.repaired_at.iter().any(|&(node, at)| node == source && at >= index)
        || comparison.missing.iter().any(|it| it.node == source && it.why.contains(REPAIRING))
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Agreement {
    /// These members have equal states. They include the source.
    Equal(Vec<u8>),
    /// The sides of the difference, in words.
    Different(String),
    /// Why the source was not compared.
    Unchecked(String),
}

impl Agreement {
    pub(super) fn of(comparison: &Comparison, source: u8) -> Self {
        if comparison.is_finding() {
            return Self::Different(comparison.sides());
        }
        let is_needed = |node| node == source || comparison.verdict == Verdict::Unknown;
        if let Some(missing) = comparison.missing.iter().find(|it| is_needed(it.node)) {
            return Self::Unchecked(format!("node {}: {}", missing.node, missing.why));
        }
        let mut nodes = Vec::from_iter(comparison.states.iter().flat_map(|it| it.nodes.clone()));
        nodes.sort_unstable();
        if nodes.contains(&source) && nodes.len() > 1 {
            Self::Equal(nodes)
        } else {
            Self::Unchecked(format!("node {source} was not compared with a member"))
        }
    }

    /// The value of the JSON key `states_equal`.
    pub(super) fn is_equal(&self) -> Option<bool> {
        match self {
            Self::Equal(_) => Some(true),
            Self::Different(_) => Some(false),
            Self::Unchecked(_) => None,
        }
    }

    /// The line that `snapshot save` prints.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Equal(nodes) => format!("states         equal on {}\n", names(nodes)),
            Self::Different(sides) => format!("states         DIFFERENT: {sides}\n"),
            Self::Unchecked(why) => format!("states         not compared: {why}\n"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn other_members_do_not_vouch_for_a_source_that_was_not_compared() {
        let comparison = serde_json::from_value(json!({
            "verdict": "equal",
            "index": 7,
            "states": [{"state_hash": "1", "letters": "1", "bytes": 1, "nodes": [1, 3]}],
            "missing": [{"node": 2, "why": "busy"}],
        }));
        let [compared, missing, unknown] =
            [1, 2, 4].map(|source| Agreement::of(comparison.as_ref().unwrap(), source));
        assert_eq!(compared, Agreement::Equal(vec![1, 3]));
        assert_eq!(missing, Agreement::Unchecked("node 2: busy".to_owned()));
        assert_eq!(unknown.is_equal(), None);
    }

    #[test]
    fn equal_states_after_a_repair_say_nothing_about_an_earlier_backup() {
        let comparison = serde_json::from_value(json!({
            "verdict": "equal",
            "index": 9,
            "states": [],
            "missing": [{"node": 2, "why": format!("503: {REPAIRING}")}],
            "repaired_at": [[1, 8], [3, 5]],
        }));
        let is_repaired = |source| is_repaired_since(comparison.as_ref().unwrap(), source, 7);
        assert_eq!([1, 2, 3].map(is_repaired), [true, true, false]);
    }
}
