//! Limits as tools print them.

use hovercraft::limits::Limits;
use hovercraft_config::{LimitSettings, Size, Span};
pub use hovercraft_health::limits::Values;
use hovercraft_health::limits::{Value, list};

/// Each limit's name, and its value as cluster.ron writes it.
pub fn named(limits: &Limits) -> Vec<(&'static str, String)> {
    let text = |(name, value)| match value {
        Value::Time(time) => (name, Span(time).to_string()),
        Value::Size(bytes) => (name, Size(bytes).to_string()),
        Value::Count(count) => (name, count.to_string()),
        _ => (name, format!("{value:?}")),
    };
    list(limits).into_iter().map(text).collect()
}

/// The limits that `hovercraft-ctl limits apply` would change: name, value in force, value in the file.
pub fn changes(in_force: &Limits, of_file: &Limits) -> Vec<(&'static str, String, String)> {
    let both = named(in_force).into_iter().zip(named(&of_file.under_rules_of(in_force)));
    both.filter(|(old, new)| old != new).map(|((name, old), (_, new))| (name, old, new)).collect()
}

/// The default of `plain_ids_max` before 0.2.0.
const EARLIER_PLAIN_IDS_MAX: u32 = 262_144;

/// Describes how a file differs from the active limits, if it does. A default that an upgrade changed does not count.
pub(crate) fn difference(in_force: &Limits, of_file: &Limits) -> Option<String> {
    let mut of_file = *of_file;
    if in_force.plain_ids_max == EARLIER_PLAIN_IDS_MAX
        && u64::from(of_file.plain_ids_max) == LimitSettings::default().plain_ids_max
    {
        of_file.plain_ids_max = EARLIER_PLAIN_IDS_MAX;
    }
    let describe =
        |(name, old, new)| format!("limits.{name} is {old} in force and {new} in cluster.ron");
    let changes: Vec<String> = changes(in_force, &of_file).into_iter().map(describe).collect();
    (!changes.is_empty()).then(|| {
        format!(
            "{}. Run `hovercraft-ctl limits apply` to apply the file's values",
            changes.join("; ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earlier_default_of_plain_ids_max_is_not_reported_but_can_be_raised() {
        let with = |plain_ids_max| Limits { plain_ids_max, ..Limits::default() };
        assert_eq!(difference(&with(262_144), &with(4_194_304)), None);
        assert_eq!(changes(&with(262_144), &with(4_194_304)).len(), 1);
        assert!(difference(&with(262_144), &with(1_000_000)).is_some());
        assert!(difference(&with(1_000_000), &with(4_194_304)).is_some());
    }
}
