//! Pub/sub subscriptions, which are part of the replicated state. They are kept outside the machine, because scripts
//! publish while the machine is borrowed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::codec::coded;
use crate::resp::{self, Value};
use crate::{Bytes, Client, glob, hooks};

thread_local! {
    pub(crate) static CHANNELS: RefCell<Channels> = RefCell::default();
}

/// Subscriptions of one kind, indexed in both directions. No set is empty.
#[derive(Debug, Default)]
struct Register {
    by_name: BTreeMap<Bytes, BTreeSet<Client>>,
    by_client: BTreeMap<Client, BTreeSet<Bytes>>,
}
coded!(Register: by_name, by_client);

/// Removes a member from a map of sets, and removes the set if it becomes empty.
pub(crate) fn leave<K: Ord, M: Ord>(map: &mut BTreeMap<K, BTreeSet<M>>, key: &K, member: &M) {
    if map.get_mut(key).is_some_and(|set| set.remove(member) && set.is_empty()) {
        map.remove(key);
    }
}

impl Register {
    fn set(&mut self, client: Client, name: &Bytes, is_subscribed: bool) {
        if is_subscribed {
            self.by_name.entry(name.clone()).or_default().insert(client);
            self.by_client.entry(client).or_default().insert(name.clone());
        } else {
            leave(&mut self.by_name, name, &client);
            leave(&mut self.by_client, &client, name);
        }
    }

    fn count(&self, client: Client) -> usize {
        self.by_client.get(&client).map_or(0, BTreeSet::len)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Channels {
    plain: Register,
    patterns: Register,
    shards: Register,
}
coded!(Channels: plain, patterns, shards);

impl Channels {
    fn register(&mut self, command: &str) -> &mut Register {
        match command {
            "subscribe" | "unsubscribe" => &mut self.plain,
            "psubscribe" | "punsubscribe" => &mut self.patterns,
            _ => &mut self.shards,
        }
    }

    /// `SUBSCRIBE`, `UNSUBSCRIBE` and their variants.
    pub(crate) fn change(
        &mut self,
        command: &str,
        names: &[&[u8]],
        client: Client,
        resp3: bool,
        out: &mut Bytes,
    ) {
        let mut names: Vec<Option<Bytes>> = names.iter().map(|name| Some(name.to_vec())).collect();
        if names.is_empty() {
            let all = self.register(command).by_client.get(&client);
            names = all.map_or(vec![None], |all| all.iter().cloned().map(Some).collect());
        }
        for name in names {
            resp::put_number(out, if resp3 { b'>' } else { b'*' }, 3);
            resp::put_string(out, command.as_bytes());
            if let Some(name) = &name {
                self.register(command).set(client, name, !command.ends_with("unsubscribe"));
            }
            name.map_or(Value::Null, Value::String).put(out, resp3);
            let count = match command {
                "ssubscribe" | "sunsubscribe" => self.shards.count(client),
                _ => self.plain.count(client) + self.patterns.count(client),
            };
            resp::put_number(out, b':', count);
        }
    }

    pub(crate) fn has(&self, client: Client) -> bool {
        self.plain.count(client) + self.patterns.count(client) + self.shards.count(client) > 0
    }

    /// A client's channels, patterns and shard channels.
    pub(crate) fn counts_of(&self, client: Client) -> [usize; 3] {
        [&self.plain, &self.patterns, &self.shards].map(|register| register.count(client))
    }

    pub(crate) fn clients(&self) -> impl Iterator<Item = &Client> {
        [&self.plain, &self.patterns, &self.shards]
            .into_iter()
            .flat_map(|register| register.by_client.keys())
    }

    /// At least the number of clients with subscriptions.
    pub(crate) fn subscribers_max(&self) -> usize {
        self.plain.by_client.len() + self.patterns.by_client.len() + self.shards.by_client.len()
    }

    /// A client's channels, and whether each is a pattern.
    pub(crate) fn subscriptions(&self, client: Client) -> impl Iterator<Item = (&Bytes, bool)> {
        let registers = [(&self.plain, false), (&self.patterns, true), (&self.shards, false)];
        registers.into_iter().flat_map(move |(register, is_pattern)| {
            let names = register.by_client.get(&client).into_iter().flatten();
            names.map(move |name| (name, is_pattern))
        })
    }

    pub(crate) fn forget(&mut self, client: Client) {
        for register in [&mut self.plain, &mut self.patterns, &mut self.shards] {
            for name in register.by_client.remove(&client).unwrap_or_default() {
                leave(&mut register.by_name, &name, &client);
            }
        }
    }

    /// The recipients of a message, and its encoding for each.
    pub(crate) fn messages(
        &self,
        is_shard: bool,
        channel: &[u8],
        text: &[u8],
    ) -> Vec<(Vec<Client>, Bytes)> {
        let message = |clients: &BTreeSet<Client>, words: &[&[u8]]| {
            let mut bytes = Vec::new();
            resp::put_strings(&mut bytes, words);
            bytes.remove(0);
            (clients.iter().copied().collect(), bytes)
        };
        let (register, word) =
            if is_shard { (&self.shards, "smessage") } else { (&self.plain, "message") };
        let named = register
            .by_name
            .get(channel)
            .map(|clients| message(clients, &[word.as_bytes(), channel, text]));
        let patterns = self
            .patterns
            .by_name
            .iter()
            .filter(|(pattern, _)| !is_shard && glob::matches(pattern, channel));
        named
            .into_iter()
            .chain(
                patterns.map(|(pattern, clients)| {
                    message(clients, &[b"pmessage", pattern, channel, text])
                }),
            )
            .collect()
    }

    /// How many channels, patterns and shard channels have subscribers.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [&self.plain, &self.patterns, &self.shards].map(|register| register.by_name.len())
    }

    /// A command that [`is_answered`] here.
    pub(crate) fn answer(&self, command: &str, words: &[&[u8]]) -> Value {
        let register = if command.contains("shard") { &self.shards } else { &self.plain };
        match command {
            "publish" | "spublish" => {
                let messages = self.messages(command == "spublish", words[1], words[2]);
                let count = messages.iter().map(|(clients, _)| clients.len()).sum();
                messages.into_iter().for_each(|(clients, bytes)| {
                    hooks::tell(hooks::Event::Message(clients, bytes))
                });
                Value::number(count)
            }
            "pubsub|numpat" => Value::number(self.patterns.by_name.len()),
            "pubsub|numsub" | "pubsub|shardnumsub" => {
                let count = |name: &[u8]| {
                    Value::number(register.by_name.get(name).map_or(0, BTreeSet::len))
                };
                Value::Many(
                    b'*',
                    words[2..]
                        .iter()
                        .flat_map(|name| [Value::String(name.to_vec()), count(name)])
                        .collect(),
                )
            }
            _ if words.len() > 3 => {
                Value::error(&format!("ERR wrong number of arguments for '{command}' command"))
            }
            _ => {
                let names = register
                    .by_name
                    .keys()
                    .filter(|name| words.get(2).is_none_or(|pattern| glob::matches(pattern, name)));
                Value::Many(b'*', names.cloned().map(Value::String).collect())
            }
        }
    }
}

/// Whether a command is for [`Channels::answer`].
pub(crate) fn is_answered(command: &str) -> bool {
    matches!(command, "publish" | "spublish")
        || (command.starts_with("pubsub|") && command != "pubsub|help")
}
