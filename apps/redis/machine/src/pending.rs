//! Makes `XREADGROUP` with `CLAIM` take the same pending entries on all nodes (M1, rules 5).
//!
//! The server keeps a group's pending entries in a list by delivery time. Entries of one millisecond are in the order
//! of their delivery, but in the order of their IDs after the load of an RDB file. No command shows that order.
//!
//! Such entries are therefore sorted by ID before the command. `XCLAIM` puts an entry behind the others of its time. It
//! also marks its consumer as active, so it names the consumer that is about to get the entry.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::commands::is_option;
use crate::resp::{Value, integer};
use crate::rules;
use crate::server::Server;

/// A read of a consumer's history after this ID checks the arguments, and delivers nothing.
const AFTER_ALL: &[u8] = b"18446744073709551615-18446744073709551614";

/// The ID that `>` stands for.
const NEW: (u64, u64) = (u64::MAX, u64::MAX);

/// The arguments of `XREADGROUP`.
#[derive(Debug, Default)]
struct Claim<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    min_idle_ms: Option<i64>,
    count: Option<usize>,
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

impl<'a> Claim<'a> {
    /// `None` without `CLAIM`.
    fn parse(words: &'a [&'a [u8]]) -> Option<Self> {
        let (mut claim, mut rest) = (Self::default(), words.get(1..)?);
        loop {
            rest = match rest {
                [word, tail @ ..] if is_option(word, "streams") => {
                    (claim.keys, claim.ids) = tail.split_at(tail.len() / 2);
                    return claim.min_idle_ms.is_some().then_some(claim);
                }
                [word, tail @ ..] if is_option(word, "noack") => tail,
                [word, group, consumer, tail @ ..] if is_option(word, "group") => {
                    (claim.group, claim.consumer) = (group, consumer);
                    tail
                }
                [word, value, tail @ ..] => {
                    if is_option(word, "claim") {
                        claim.min_idle_ms = Some(integer(value)?.max(0));
                    } else if is_option(word, "count") {
                        claim.count = integer(value)?.try_into().ok().filter(|&it| it > 0);
                    }
                    tail
                }
                _ => return None,
            };
        }
    }

    /// Sorts the ties among the `left` entries that the command will take from a stream.
    fn order(&self, server: &Server, key: &[u8], mut left: usize, is_valid: impl Fn() -> bool) {
        let (idle, all) = (self.min_idle_ms.unwrap_or(0).to_string(), i64::MAX.to_string());
        let words: [&[u8]; 8] =
            [b"xpending", key, self.group, b"idle", idle.as_bytes(), b"-", b"+", all.as_bytes()];
        let reply = server.ask(&words);
        // `XNACK` gives an entry the idle time -1. Such entries come first, in an order that an RDB file keeps.
        let idle_ms = |entry: &Value| integer(entry.at(2).bytes()).unwrap_or(0).cast_unsigned();
        let mut pending = Vec::from_iter(reply.elements());
        pending.sort_by_key(|entry| Reverse(idle_ms(entry)));
        // The command skips deleted entries.
        let exists = |entry: &&Value| {
            let id = entry.at(0).bytes();
            !server.ask(&[b"xrange", key, id, id]).elements().is_empty()
        };
        for tie in pending.chunk_by(|one, other| idle_ms(one) == idle_ms(other)) {
            let (idle_ms, present) = (idle_ms(tie[0]), tie.iter().copied().filter(exists));
            let present = Vec::from_iter(present);
            let taken = &present[..present.len().min(left)];
            if present.len() > 1 && idle_ms != u64::MAX {
                if !is_valid() {
                    return;
                }
                if taken.len() == present.len() {
                    self.requeue(server, key, self.consumer, taken, idle_ms);
                } else if idle_ms < now_ms(server) {
                    // One more millisecond puts them before the entries that stay with their consumers.
                    self.requeue(server, key, self.consumer, taken, idle_ms + 1);
                } else {
                    // No time precedes that of `XCLAIM` with `TIME 0`.
                    for entry in &present {
                        self.requeue(server, key, entry.at(1).bytes(), &[entry], idle_ms);
                    }
                }
            }
            left -= taken.len();
            if left == 0 {
                return;
            }
        }
    }

    /// `JUSTID` keeps the entries' delivery counts.
    fn requeue(&self, server: &Server, key: &[u8], to: &[u8], entries: &[&Value], idle_ms: u64) {
        let idle_ms = idle_ms.to_string();
        let mut words: Vec<&[u8]> = vec![b"xclaim", key, self.group, to, b"0"];
        words.extend(entries.iter().map(|entry| entry.at(0).bytes()));
        words.extend([b"idle", idle_ms.as_bytes(), b"justid"]);
        server.ask(&words);
    }
}

fn parse_id(id: &[u8]) -> Option<(u64, u64)> {
    if is_option(id, ">") {
        return Some(NEW);
    }
    let id = str::from_utf8(id).ok()?;
    let (time, sequence) = id.split_once('-').unwrap_or((id, "0"));
    Some((time.parse().ok()?, sequence.parse().ok()?))
}

/// Rounded down to a second.
fn now_ms(server: &Server) -> u64 {
    integer(server.ask(&[b"time"]).at(0).bytes()).unwrap_or(0).unsigned_abs() * 1_000
}

/// Whether a command needs [`order_ties`].
pub(crate) fn is_claim<'a>(name: &str, mut words: impl Iterator<Item = &'a [u8]>) -> bool {
    name == "xreadgroup" && rules::at_least(5) && words.any(|word| is_option(word, "claim"))
}

/// Must precede each execution of a command that may be `XREADGROUP`.
pub(crate) fn order_ties(server: &Server, name: &str, words: &[&[u8]]) {
    let claim = is_claim(name, words.iter().copied()).then(|| Claim::parse(words));
    let Some(claim) = claim.flatten() else { return };
    // A command that fails must leave each entry with its consumer.
    let is_valid = || {
        let mut probe = words[..words.len() - claim.ids.len()].to_vec();
        probe.extend(claim.ids.iter().map(|&id| parse_id(id).map_or(id, |_| AFTER_ALL)));
        !server.ask(&probe).is_error()
    };
    // `COUNT` applies to each mention of a stream.
    let mut counts = BTreeMap::<&[u8], usize>::new();
    for (key, _) in claim.keys.iter().zip(claim.ids).filter(|(_, id)| parse_id(id) == Some(NEW)) {
        let count = counts.entry(key).or_default();
        *count = count.saturating_add(claim.count.unwrap_or(usize::MAX));
    }
    counts.into_iter().for_each(|(key, count)| claim.order(server, key, count, is_valid));
}
