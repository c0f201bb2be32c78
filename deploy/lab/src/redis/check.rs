//! A black-box linearizability check for Redis clients. It also compares the nodes' digests.
//!
//! For each key it searches for an order that is consistent with real time, with each connection's own order, and with
//! a model of the commands.

use std::collections::{BTreeMap, HashSet};

use evidence::history::Operation;
use evidence::state::NodeState;
use history_checker::{Truth, Verdict, Violation, ViolationKind};
use redis_machine::resp::{self, Value, integer};

/// The load's Lua scripts. One depends on the order of all calls, one rotates a list, and one uses random numbers.
pub(super) const MIX: &str = "local n = (3 * (redis.call('get', KEYS[1]) or 0) + ARGV[1]) % 1000003 redis.call('set', KEYS[1], n) return n";
pub(super) const ROTATE: &str =
    "local e = redis.call('lpop', KEYS[1]) if e then redis.call('rpush', KEYS[1], e) end return e";
pub(super) const DRAW: &str = "local all = redis.call('smembers', KEYS[1]) if not all[1] then return false end \
    local e = all[math.random(table.getn(all))] redis.call('srem', KEYS[1], e) return e";

/// The number of orders to try per operation before the search gives up.
const EFFORT: usize = 1_000;

struct Step<'a> {
    operation: &'a Operation,
    /// The command, or the script.
    name: &'a str,
    /// The arguments after the key.
    words: Vec<&'a [u8]>,
    reply: Value,
}

/// A key's value: an optional string, a list, or a set in sorted order.
type Model<'a> = Vec<&'a [u8]>;

impl Step<'_> {
    /// Returns the value after this step, or `None` if its reply does not match the value before.
    fn apply<'a>(&'a self, before: &Model<'a>) -> Option<Model<'a>> {
        let (mut value, first) = (before.clone(), before.first().copied());
        let reply = if self.name == "blpop" { self.reply.at(1) } else { &self.reply };
        let said = Some(reply.bytes()).filter(|_| *reply != Value::Null);
        let counts = |count: usize| said.and_then(integer) == count.try_into().ok();
        let mut listed: Model<'_> = reply.elements().iter().map(Value::bytes).collect();
        let fits = match self.name {
            "get" => said == first,
            "psetex" => said == Some(b"OK"),
            "set" | "getset" => {
                value.clone_from(&self.words);
                said == if self.name == "set" { Some(&b"OK"[..]) } else { first }
            }
            "incr" | MIX => {
                let old = first.map_or(Some(0), integer)?;
                value = vec![said?];
                integer(said?)?
                    == if self.name == MIX {
                        (3 * old + integer(self.words[0])?) % 1_000_003
                    } else {
                        old + 1
                    }
            }
            "rpush" => {
                value.extend(&self.words);
                counts(value.len())
            }
            "lpop" | "blpop" | ROTATE => {
                value = before
                    .iter()
                    .copied()
                    .skip(1)
                    .chain(first.filter(|_| self.name == ROTATE))
                    .collect();
                said == first
            }
            "lrange" => listed == value,
            "smembers" => {
                listed.sort_unstable();
                listed == value
            }
            "sadd" => {
                value.extend(&self.words);
                value.sort_unstable();
                value.dedup();
                counts(value.len() - before.len())
            }
            "srem" => {
                value.retain(|member| !self.words.contains(member));
                counts(before.len() - value.len())
            }
            "spop" | DRAW => {
                value.retain(|member| Some(*member) != said);
                said.map_or(before.is_empty(), |_| value.len() < before.len())
            }
            _ => false,
        };
        fits.then_some(value)
    }
}

/// Searches for a valid order of one key's steps, which are grouped by connection.
///
/// The error lists the candidates at the deepest point reached. It is `None` if the search gave up.
fn search(lanes: &[Vec<Step<'_>>]) -> Result<(), Option<String>> {
    let total: usize = lanes.iter().map(Vec::len).sum();
    let next = |places: &[usize]| -> Vec<(usize, &Step<'_>)> {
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
            let Some(value) = step.apply(&value) else { continue };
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
    let stuck = next(&furthest).into_iter().map(|(_, Step { operation, name, .. })| {
        format!("{name:.12} ({} of client {})", operation.number, operation.client)
    });
    Err(Some(stuck.collect::<Vec<_>>().join(", ")))
}

/// The last value read from a counter, minus the acknowledged increments.
fn surplus(lanes: &[Vec<Step<'_>>]) -> Option<i64> {
    let increments = lanes.iter().flatten().filter(|step| step.name == "incr").count();
    let last = lanes
        .iter()
        .flatten()
        .max_by_key(|step| step.operation.invoked_us)
        .filter(|_| increments > 0)?;
    Some(integer(last.reply.bytes()).unwrap_or(0) - i64::try_from(increments).ok()?)
}

fn step(operation: &Operation) -> Option<(&[u8], Step<'_>)> {
    let mut words = Vec::new();
    resp::words(&mut &operation.request[..], &mut words)?;
    let ([b"eval", name, _, key, words @ ..] | [name, key, words @ ..]) = &words[..] else {
        return None;
    };
    let reply = Value::take(&mut &operation.reply[..])?;
    Some((key, Step { operation, name: str::from_utf8(name).ok()?, words: words.to_vec(), reply }))
}

/// Checks a history. It must hold only answered operations, in order per connection. `states` must come from nodes that
/// have applied all entries.
pub(crate) fn check(history: &[Operation], states: &[NodeState]) -> Verdict {
    let mut keys: BTreeMap<&[u8], BTreeMap<u64, Vec<Step<'_>>>> = BTreeMap::new();
    let (mut found, mut undecided_because, mut lost, mut twice) = (Vec::new(), Vec::new(), 0, 0);
    for operation in history {
        match step(operation) {
            Some((key, step)) => {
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

#[cfg(test)]
mod tests {
    use evidence::history::{OperationKind, OperationOutcome};

    use super::*;

    /// Each tuple is a client, a start time, a command and a reply. Each operation takes 10 microseconds.
    fn verdict(seen: &[(u64, u64, &str, &str)]) -> Verdict {
        let history = seen.iter().map(|&(client, invoked_us, command, reply)| {
            let mut request = Vec::new();
            resp::put_strings(&mut request, &command.split(' ').collect::<Vec<_>>());
            Operation {
                client,
                session: 0,
                number: 0,
                address: None,
                kind: OperationKind::Write,
                invoked_us,
                completed_us: Some(invoked_us + 10),
                outcome: OperationOutcome::Answered,
                index: 0,
                request,
                reply: format!("{reply}\r\n").into(),
            }
        });
        check(&history.collect::<Vec<_>>(), &[])
    }

    #[test]
    fn stale_reordered_lost_and_doubled_are_found_and_concurrent_is_not() {
        let read = |client, at| {
            verdict(&[(1, 0, "set k v", "+OK"), (client, at, "get k", "_")]).linearizable
        };
        assert_eq!(
            [read(2, 5), read(2, 20), read(1, 5)],
            [Truth::True, Truth::False, Truth::False]
        );
        for (add, take) in [("rpush k a", "lpop k"), ("sadd k a", "spop k")] {
            let second = |reply| {
                verdict(&[(1, 0, add, ":1"), (2, 0, take, "+a"), (3, 0, take, reply)]).linearizable
            };
            assert_eq!([second("_"), second("+a")], [Truth::True, Truth::False]);
        }
        let counted = |reply| verdict(&[(1, 0, "incr n", ":1"), (1, 20, "get n", reply)]);
        assert_eq!((counted("_").acknowledged_lost, counted("+2").executed_twice), (1, 1));
        let states =
            [1, 2].map(|node| NodeState { node, applied: 9, state_hash: node, scan: None });
        assert_eq!(check(&[], &states).linearizable, Truth::False);
    }
}
