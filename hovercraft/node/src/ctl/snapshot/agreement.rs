//! Whether the other members have the same state as the source of a backup.

use core::net::SocketAddr;
use core::time::Duration;
use std::time::Instant;

use hovercraft_engine::admin_client::compare::{Comparison, OBSERVER, REPAIRING, Verdict};
use hovercraft_engine::admin_client::names;

use super::sources::{Alarms, Sources};
use super::{Failure, Options};
use crate::ctl::Context;
use crate::ctl::compare::{self, HASHING};

const OBSERVER_DIFFERS: &str = "its state differs from the members'. Omit --observer to save a member's state. Then \
    start the observer with their program and an empty data directory. To save its state nevertheless, add \
    --skip-compare";

/// Compares the states after a download, so that the comparison covers every entry of the backup.
pub(super) fn compare_after(
    cli: &Context<'_>,
    observer: Option<SocketAddr>,
    download: Duration,
    options: Options,
) -> Result<Comparison, String> {
    let left = options.end.saturating_duration_since(Instant::now());
    if options.skip_compare {
        return Err("--skip-compare was given".to_owned());
    }
    if left.is_zero() {
        return Err("--timeout has expired".to_owned());
    }
    compare::now(cli, observer, HASHING.max(2 * download).min(left)).map_err(|(_, why)| why)
}

/// The members to save from instead, if the comparison speaks against the state that `source` had at `index`.
pub(super) fn replacements(
    cli: &Context<'_>,
    node: Option<u8>,
    comparison: &Comparison,
    source: u8,
    index: u64,
) -> Result<Option<Sources>, Failure> {
    let is_repaired = is_repaired_since(comparison, source, index);
    if !is_repaired && !comparison.is_finding() {
        return Ok(None);
    }
    let trusted = Sources::find(cli, node, Alarms::With(comparison))?;
    Ok(Some(trusted).filter(|it| is_repaired || it.ordered.iter().all(|it| it.id != source)))
}

/// Whether a repair has replaced the state that the source had at this index, or is about to.
fn is_repaired_since(comparison: &Comparison, source: u8, index: u64) -> bool {
    comparison.repaired_at.iter().any(|&(node, at)| node == source && at >= index)
        || comparison.missing.iter().any(|it| it.node == source && it.why.contains(REPAIRING))
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Agreement {
    /// These members have the same state as the source.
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
            let who = if missing.node == OBSERVER {
                "the observer".to_owned()
            } else {
                names(&[missing.node])
            };
            return Self::Unchecked(format!("{who}: {}", missing.why));
        }
        let mut nodes = Vec::from_iter(comparison.states.iter().flat_map(|it| it.nodes.clone()));
        nodes.sort_unstable();
        if nodes.contains(&source) && nodes.len() > 1 {
            nodes.retain(|&node| node != OBSERVER);
            Self::Equal(nodes)
        } else {
            Self::Unchecked(format!("node {source} was not compared with a member"))
        }
    }

    /// An error if the observer differs from at least half of the compared members.
    pub(super) fn of_observer(comparison: &Comparison) -> Result<Self, String> {
        if !comparison.is_finding() {
            return Ok(Self::of(comparison, OBSERVER));
        }
        if comparison.verdict == Verdict::Reordered {
            return Ok(Self::Different("the same bytes in another order".to_owned()));
        }
        let compared: usize = comparison.states.iter().map(|it| it.nodes.len()).sum();
        match comparison.states.iter().find(|it| it.nodes.contains(&OBSERVER)) {
            // Both counts include the observer.
            Some(own) if 2 * (own.nodes.len() - 1) < compared => Err(OBSERVER_DIFFERS.to_owned()),
            _ => Ok(Self::Different("the members differ. Run `hovercraft-ctl compare`".to_owned())),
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
