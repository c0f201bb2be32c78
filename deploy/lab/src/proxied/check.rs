//! A black-box linearizability check for the clients of a proxy. It also compares the nodes' digests.
//!
//! For each key it searches for an order that is consistent with real time, with each connection's own order, and with
//! a model of the commands.

use std::collections::{BTreeMap, HashSet};

use evidence::history::Operation;
use evidence::state::NodeState;
use history_checker::{Truth, Verdict, Violation, ViolationKind};

/// The number of orders to try per operation before the search gives up.
const EFFORT: usize = 1_000;

/// A key's value: the parts of a string, a list, or a set in sorted order. It is empty if the key does not exist.
pub(crate) type Model<'a> = Vec<&'a [u8]>;

/// A command on one key, with its reply.
pub(crate) trait Command<'a>: Sized {
    /// Returns the key and the command.
    fn parse(operation: &'a Operation) -> Option<(&'a [u8], Self)>;

    /// Its name. `incr` adds 1 to a counter that starts at 0.
    fn name(&self) -> &str;

    /// The reply as a number.
    fn number(&self) -> Option<i64>;

    /// Returns the value after this command, or `None` if its reply does not match the value before.
    fn apply<'m>(&'m self, before: &Model<'m>) -> Option<Model<'m>>;
}

struct Step<'a, C> {
    operation: &'a Operation,
    command: C,
}

/// Searches for a valid order of one key's steps, which are grouped by connection.
///
/// The error lists the candidates at the deepest point reached. It is `None` if the search gave up.
fn search<'a, C: Command<'a>>(lanes: &[Vec<Step<'a, C>>]) -> Result<(), Option<String>> {
    let total: usize = lanes.iter().map(Vec::len).sum();
    let next = |places: &[usize]| -> Vec<(usize, &Step<'a, C>)> {
        lanes
            .iter()
            .zip(places)
            .enumerate()
            .filter_map(|(lane, (steps, &place))| Some((lane, steps.get(place)?)))
            .collect()
    };
    let mut furthest = vec![0; lanes.len()];
    let (mut open, mut seen) = (vec![(furthest.clone(), Model::new())], HashSet::new());
    while let Some((places, value)) = open.pop() {
        let mut steps = next(&places);
        let Some(first_end) = steps.iter().map(|(_, step)| step.operation.completed_us).min()
        else {
            return Ok(());
        };
        // Try the step that completed first.
        steps.sort_by_key(|(_, step)| core::cmp::Reverse(step.operation.completed_us));
        for (lane, step) in
            steps.into_iter().filter(|(_, step)| Some(step.operation.invoked_us) <= first_end)
        {
            let Some(value) = step.command.apply(&value) else { continue };
            let mut state = (places.clone(), value);
            state.0[lane] += 1;
            if seen.insert(state.clone()) {
                open.push(state);
            }
        }
        if seen.len() > EFFORT * total {
            return Err(None);
        }
        if places.iter().sum::<usize>() > furthest.iter().sum() {
            furthest = places;
        }
    }
    let stuck = next(&furthest).into_iter().map(|(_, Step { operation, command })| {
        format!("{:.12} ({} of client {})", command.name(), operation.number, operation.client)
    });
    Err(Some(stuck.collect::<Vec<_>>().join(", ")))
}

/// The last value read from a counter, minus the acknowledged increments.
fn surplus<'a, C: Command<'a>>(lanes: &[Vec<Step<'a, C>>]) -> Option<i64> {
    let increments = lanes.iter().flatten().filter(|step| step.command.name() == "incr").count();
    let last = lanes
        .iter()
        .flatten()
        .max_by_key(|step| step.operation.invoked_us)
        .filter(|_| increments > 0)?;
    Some(last.command.number().unwrap_or(0) - i64::try_from(increments).ok()?)
}

/// Checks a history. It must hold only answered operations, in order per connection. `states` must come from nodes that
/// have applied all entries.
pub(crate) fn check<'a, C: Command<'a>>(history: &'a [Operation], states: &[NodeState]) -> Verdict {
    let mut keys: BTreeMap<&[u8], BTreeMap<u64, Vec<Step<'a, C>>>> = BTreeMap::new();
    let (mut found, mut undecided_because, mut lost, mut twice) = (Vec::new(), Vec::new(), 0, 0);
    for operation in history {
        match C::parse(operation) {
            Some((key, command)) => {
                let step = Step { operation, command };
                keys.entry(key).or_default().entry(operation.client).or_default().push(step)
            }
            None => undecided_because.push(format!("cannot parse operation {}", operation.number)),
        }
    }
    for (key, lanes) in keys {
        let (key, lanes): (_, Vec<_>) = (key.escape_ascii(), lanes.into_values().collect());
        let surplus = surplus(&lanes).unwrap_or(0);
        (lost, twice) =
            (lost + surplus.min(0).unsigned_abs(), twice + surplus.max(0).unsigned_abs());
        match search(&lanes) {
            Ok(()) => {}
            Err(Some(stuck)) => found.push((
                ViolationKind::NotLinearizable,
                format!("key {key}: none of these can be next: {stuck}"),
            )),
            Err(None) => undecided_because.push(format!("key {key} has too many orders")),
        }
    }
    let unless = |is_false| match (is_false, undecided_because.is_empty()) {
        (true, _) => Truth::False,
        (false, true) => Truth::True,
        (false, false) => Truth::Undecided,
    };
    let black_box = Some(unless(!found.is_empty()));
    for pair in states.windows(2).filter(|pair| pair[0].state_hash != pair[1].state_hash) {
        let [one, other] =
            [0, 1].map(|at| format!("node {} at index {}", pair[at].node, pair[at].applied));
        found.push((
            ViolationKind::StatesDiverge,
            format!("the digests of {one} and {other} differ"),
        ));
    }
    let (operations, mut violations_found) = (history.len() as u64, BTreeMap::new());
    found.iter().for_each(|(kind, _)| *violations_found.entry(*kind).or_default() += 1);
    Verdict {
        linearizable: unless(!found.is_empty()),
        exact: None,
        black_box,
        black_box_scans: 0,
        operations,
        answered: operations,
        refused: 0,
        unknown: 0,
        unknown_executed: 0,
        unknown_not_executed: 0,
        undecided: undecided_because.len() as u64,
        acknowledged_lost: lost,
        executed_twice: twice,
        foreign: 0,
        replies_compared: 0,
        states_compared: states.len() as u64,
        more_state: false,
        scans_compared: 0,
        violations_found,
        violations: found
            .into_iter()
            .map(|(kind, text)| Violation { kind, text, operations: Vec::new() })
            .collect(),
        undecided_because,
        black_box_because: Vec::new(),
    }
}

/// An operation that takes 10 microseconds. The reply gets its final line break.
#[cfg(test)]
pub(crate) fn answered(client: u64, invoked_us: u64, request: Vec<u8>, reply: &str) -> Operation {
    Operation {
        client,
        session: 0,
        number: 0,
        address: None,
        kind: evidence::history::OperationKind::Write,
        invoked_us,
        completed_us: Some(invoked_us + 10),
        outcome: evidence::history::OperationOutcome::Answered,
        index: 0,
        request,
        reply: format!("{reply}\r\n").into(),
    }
}
