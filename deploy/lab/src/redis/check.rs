//! The model of the Redis commands that the load sends.

use evidence::history::Operation;
use redis_machine::resp::{self, Value, integer};

use crate::proxied::check::{Command, Model};

/// The load's Lua scripts. One depends on the order of all calls, one rotates a list, and one uses random numbers.
pub(super) const MIX: &str = "local n = (3 * (redis.call('get', KEYS[1]) or 0) + ARGV[1]) % 1000003 redis.call('set', KEYS[1], n) return n";
pub(super) const ROTATE: &str =
    "local e = redis.call('lpop', KEYS[1]) if e then redis.call('rpush', KEYS[1], e) end return e";
pub(super) const DRAW: &str = "local all = redis.call('smembers', KEYS[1]) if not all[1] then return false end \
    local e = all[math.random(table.getn(all))] redis.call('srem', KEYS[1], e) return e";

/// The name of any command that got `OOM`. It must have no effect.
const REFUSED: &str = "refused";

pub(crate) struct Step<'a> {
    /// The command, or the script.
    name: &'a str,
    /// The arguments after the key.
    words: Vec<&'a [u8]>,
    reply: Value,
}

impl<'a> Command<'a> for Step<'a> {
    fn parse(operation: &'a Operation) -> Option<(&'a [u8], Self)> {
        let mut words = Vec::new();
        resp::words(&mut &operation.request[..], &mut words)?;
        let ([b"eval", name, _, key, words @ ..] | [name, key, words @ ..]) = &words[..] else {
            return None;
        };
        let reply = Value::take(&mut &operation.reply[..])?;
        let name = if super::is_oom(&reply) { REFUSED } else { str::from_utf8(name).ok()? };
        Some((key, Self { name, words: words.to_vec(), reply }))
    }

    fn name(&self) -> &str {
        self.name
    }

    fn number(&self) -> Option<i64> {
        integer(self.reply.bytes())
    }

    fn apply<'m>(&'m self, before: &Model<'m>) -> Option<Model<'m>> {
        let (mut value, first) = (before.clone(), before.first().copied());
        let reply = if self.name == "blpop" { self.reply.at(1) } else { &self.reply };
        let said = (*reply != Value::Null).then_some(reply.bytes());
        let counts = |count: usize| said.and_then(integer) == count.try_into().ok();
        let mut listed: Model<'_> = reply.elements().iter().map(Value::bytes).collect();
        let fits = match self.name {
            REFUSED => true,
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

#[cfg(test)]
mod tests {
    use evidence::state::NodeState;
    use history_checker::{Truth, Verdict};

    use super::*;
    use crate::proxied::check::{answered, check};

    /// Each tuple is a client, a start time, a command and a reply. Each operation takes 10 microseconds.
    fn verdict(seen: &[(u64, u64, &str, &str)]) -> Verdict {
        let history = seen.iter().map(|&(client, invoked_us, command, reply)| {
            let mut request = Vec::new();
            resp::put_strings(&mut request, &command.split(' ').collect::<Vec<_>>());
            answered(client, invoked_us, request, reply)
        });
        check::<Step<'_>>(&history.collect::<Vec<_>>(), &[])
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
        let refused = |reply| verdict(&[(1, 0, "set k v", "-OOM full"), (1, 20, "get k", reply)]);
        assert_eq!(["_", "+v"].map(|it| refused(it).linearizable), [Truth::True, Truth::False]);
        let states =
            [1, 2].map(|node| NodeState { node, applied: 9, state_hash: node, scan: None });
        assert_eq!(check::<Step<'_>>(&[], &states).linearizable, Truth::False);
    }
}
