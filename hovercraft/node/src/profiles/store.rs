//! The finding that a key-value store is close to its capacity.

use hovercraft_engine::service::profile::Counts;
use hovercraft_health::check::Check;
use hovercraft_health::diagnosis::ServiceHealth;
use hovercraft_health::facts::Facts;
use hovercraft_health::noticed::{Problem, StoreReport};

/// The share of the capacity at which the finding appears, in percent. The alert `HovercraftStoreFilling` uses it too.
const WARNING: u64 = 80;

const REMEDY: &str =
    "Delete keys that are no longer needed with `kvctl del`, or move some to another cluster";

pub(super) fn report(count: Counts<'_>) -> Option<StoreReport> {
    Some(StoreReport {
        keys: count("keys")?,
        bytes: count("bytes")?,
        capacity_keys: count("capacity_keys")?,
        capacity_bytes: count("capacity_bytes")?,
    })
}

pub(super) fn health(facts: &Facts, _serves: bool) -> ServiceHealth {
    let mut health = ServiceHealth::default();
    if let Some(store) = facts.newest(|member| member.noticed.as_ref()?.store) {
        health.problems.extend(judge("keys", store.keys, store.capacity_keys));
        health.problems.extend(judge("bytes", store.bytes, store.capacity_bytes));
    }
    health
}

fn judge(unit: &str, used: u64, capacity: u64) -> Option<Problem> {
    let percent = used.saturating_mul(100).checked_div(capacity)?;
    let state = if used < capacity { format!("{percent} % full") } else { "full".to_owned() };
    let trouble = format!(
        "the store is {state}, with {used} of {capacity} {unit}. A write that would exceed that fails with `store full`"
    );
    (percent >= WARNING).then(|| Problem::new(Check::Capacity, trouble, REMEDY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_finding_begins_at_80_percent() {
        let trouble = |used| judge("keys", used, 1_000).map(|problem| problem.trouble);
        assert_eq!(trouble(799), None);
        assert!(trouble(800).unwrap().starts_with("the store is 80 % full, with 800 of 1000 keys"));
        assert!(trouble(1_000).unwrap().starts_with("the store is full, with 1000 of 1000 keys"));
    }
}
