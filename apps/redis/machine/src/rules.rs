//! Versioned changes to how logged commands execute, where the old behaviour was also deterministic.
//!
//! Old logs and old nodes need the old behaviour, so the rules in force are replicated state.
//!
//! - Rules 1 are those of release 0.1.0.
//! - With rules 2, a writing script's budget counts data, nodes apply [`refusal`] as proxies do, and a negative `LIMIT`
//!   offset in a sorted set selects nothing. `CONFIG SET hovercraft-rules 2` enables them.
//! - Rules 3 come with version 1 of the service, which the cluster enters only if all members support it. They add
//!   timers, wake-up events, the proxy's internal steps, and all features that need more replicated state.
//! - Rules 4 come with version 2. They count more kinds of memory toward `maxmemory`, and add logged measurements.
//!   They also record that the user `default` has lost its protection.
//! - Rules 5 come with version 3. Hash fields expire, `XREADGROUP` with `CLAIM` wakes and breaks ties by ID, and
//!   arrays count toward `maxmemory`.

use std::cell::Cell;

use crate::commands::{is_option, unsupported};
use crate::resp::integer;
use crate::server::Filter;

/// The name of the setting.
pub const SETTING: &str = "hovercraft-rules";

/// The newest rules that `CONFIG SET` can enable.
pub const LATEST: u8 = 2;

/// The rules of version 1 of the service.
pub const OF_VERSION_1: u8 = 3;

/// The rules of version 2 of the service.
pub(crate) const OF_VERSION_2: u8 = 4;

/// The rules of version 3 of the service.
pub const OF_VERSION_3: u8 = 5;

pub(crate) const BY_TIMER: &str = "each server would forget the ids by its own timer";

/// Types of modules' values, such as vector sets, in an RDB file or a `DUMP` payload.
const OF_MODULES: [u8; 2] = [6, 7];

/// Types of hashes with expiring fields in an RDB file or a `DUMP` payload: 22 to 25 in Redis, 22 in Valkey.
const EXPIRING_HASHES: std::ops::RangeInclusive<u8> = 22..=25;

thread_local! {
    /// Derived from the settings. The command filter needs it while the machine is borrowed.
    static IN_FORCE: Cell<u8> = const { Cell::new(1) };
}

pub(crate) fn in_force() -> u8 {
    IN_FORCE.get()
}

pub(crate) fn at_least(rules: u8) -> bool {
    in_force() >= rules
}

pub(crate) fn raise(rules: u8) {
    IN_FORCE.set(rules.max(in_force()));
}

/// The error for a feature that needs rules 3.
#[must_use]
pub fn needs_upgrade(what: &str) -> String {
    needs_version(1, what)
}

pub(crate) fn needs_version(version: u16, what: &str) -> String {
    format!(
        "ERR {what} needs version {version} of the service: upgrade all nodes, then run `hovercraft-ctl upgrade`"
    )
}

/// Whether a command sets the rules.
#[must_use]
pub fn are_set_by(name: &str, words: &[&[u8]]) -> bool {
    name == "config|set" && words.iter().skip(2).step_by(2).any(|word| is_option(word, SETTING))
}

/// [`refusal_under`] the rules before [`OF_VERSION_3`].
#[must_use]
pub fn refusal<'a>(name: &str, words: impl Iterator<Item = &'a [u8]>) -> Option<String> {
    refusal_under(OF_VERSION_2, name, words)
}

/// Whether a `DUMP` payload is a hash with expiring fields.
pub(crate) fn has_expiring_fields(payload: &[u8]) -> bool {
    payload.first().is_some_and(|kind| EXPIRING_HASHES.contains(kind))
}

/// The error for a command whose arguments would create data that a cluster with these rules cannot serve. A proxy
/// always refuses it, which keeps it out of the log.
#[must_use]
pub fn refusal_under<'a>(
    rules: u8,
    name: &str,
    words: impl Iterator<Item = &'a [u8]>,
) -> Option<String> {
    let mut arguments = words.skip(2);
    match name {
        "xadd" => {
            is_idempotent(arguments).then(|| unsupported("XADD with IDMP or IDMPAUTO", BY_TIMER))
        }
        "xidmprecord" => Some(unsupported("'xidmprecord'", BY_TIMER)),
        "restore" | "restore-asking" if rules >= OF_VERSION_3 => {
            OF_MODULES.contains(arguments.nth(1)?.first()?).then(|| {
                unsupported("RESTORE of a module's type", "the cluster runs no commands of modules")
            })
        }
        "restore" | "restore-asking" => has_expiring_fields(arguments.nth(1)?).then(|| {
            unsupported(
                "RESTORE of a hash with expiring fields",
                "only whole keys expire by the log; copy the fields with HSET",
            )
        }),
        _ => None,
    }
}

/// Whether the options of `XADD`, which end at the entry's id, ask for deduplication.
fn is_idempotent<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> bool {
    while let Some(word) = words.next() {
        let is_any = |word, options: &[&str]| options.iter().any(|option| is_option(word, option));
        if is_any(word, &["maxlen", "minid", "limit"]) {
            if words.next().is_some_and(|next| is_any(next, &["~", "="])) {
                words.next();
            }
        } else if !is_any(word, &["nomkstream", "keepref", "delref", "acked"]) {
            return is_any(word, &["idmp", "idmpauto"]);
        }
    }
    false
}

/// Valkey counts a negative offset from the end in one encoding of a sorted set, and the encoding differs between nodes (M1).
pub(crate) fn replace_negative_offset(filter: &mut Filter) {
    const RANGES: [&str; 6] = [
        "zrange",
        "zrangestore",
        "zrangebyscore",
        "zrevrangebyscore",
        "zrangebylex",
        "zrevrangebylex",
    ];
    if filter.len() < 7
        || !at_least(2)
        || !RANGES.iter().any(|name| is_option(filter.word(0), name))
    {
        return;
    }
    for place in 5..filter.len() - 1 {
        if is_option(filter.word(place - 1), "limit")
            && integer(filter.word(place)).is_some_and(i64::is_negative)
        {
            filter.replace(place, "4294967296");
        }
    }
}

/// How many hashes have expiring fields, by the text of `INFO keyspace`.
#[must_use]
pub fn expiring_hashes(keyspace: &str) -> u64 {
    let fields = keyspace.split([',', '\r', '\n']).filter_map(|field| field.split_once('='));
    let counts =
        fields.filter(|(name, _)| matches!(*name, "subexpiry" | "keys_with_volatile_items"));
    counts.filter_map(|(_, count)| count.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiring_fields_are_found_in_the_info_of_redis_and_of_valkey() {
        let redis = "# Keyspace\r\ndb0:keys=2,expires=1,avg_ttl=0,subexpiry=0\r\ndb3:keys=4,expires=0,avg_ttl=0,subexpiry=2\r\n";
        assert_eq!(expiring_hashes(redis), 2);
        assert_eq!(
            expiring_hashes("db0:keys=2,expires=0,avg_ttl=0,keys_with_volatile_items=1\r\n"),
            1
        );
        assert_eq!(expiring_hashes("db0:keys=2,expires=2,avg_ttl=7\r\n"), 0);
    }
}
