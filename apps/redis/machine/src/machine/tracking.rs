//! Client-side caching: the replicated table of who has read which key, and the invalidations that follow from it.
//!
//! A tracked read is a logged write, so the table is equal on all nodes and survives a failover. As in Redis, the table
//! has the names of keys without their database.
//!
//! Invariants:
//! - T1. If a key changes after a tracked read, the reader is sent an invalidation. The invalidation is a numbered
//!   message, so the proxy delivers it after the reply to that read.
//! - T2. A key leaves the table only with an invalidation for all its readers.
//! - T3. Without a tracking client, the state is empty and each hook returns after one comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Bound;
use std::rc::Rc;

use super::Machine;
use crate::channels::leave;
use crate::codec::{Coded, coded, put_bytes, take_bytes};
use crate::resp::{self, integer};
use crate::server::Server;
use crate::tracking::{self, ALL_KEYS, INVALIDATE, SETTING};
use crate::wire::{Mail, News, Said};
use crate::{Bytes, Client};

/// The default of [`SETTING`], as in Redis.
const KEYS_DEFAULT: usize = 1_000_000;

/// The table also drops keys if their names exceed this many bytes.
const NAME_BYTES_MAX: usize = 256 << 20;

/// After the limit is lowered, an entry drops at most this many keys more than it adds.
const DROPPED_MAX: usize = 1_000;

/// Keys in one broadcast message.
const BROADCAST_MAX: usize = 1_000;

#[derive(Debug, Default)]
struct Options {
    /// `NOLOOP`.
    skips_own: bool,
    /// Empty unless the client uses `BCAST`.
    prefixes: BTreeSet<Bytes>,
}
coded!(Options: skips_own, prefixes);

#[derive(Debug)]
struct Readers {
    /// Counts the keys that were added before this one.
    sequence: u64,
    /// Sorted. It may include clients that no longer track.
    clients: Vec<Client>,
}
coded!(Readers: sequence, clients);

/// The keys that clients have read.
#[derive(Debug, Default)]
struct Table {
    by_name: BTreeMap<Rc<[u8]>, Readers>,
    by_sequence: BTreeMap<u64, Rc<[u8]>>,
    name_bytes: usize,
    /// The number of readers over all keys.
    items: usize,
}

impl Table {
    fn insert(&mut self, name: &[u8], readers: Readers) {
        let name = Rc::<[u8]>::from(name);
        self.name_bytes += name.len();
        self.items += readers.clients.len();
        self.by_sequence.insert(readers.sequence, Rc::clone(&name));
        self.by_name.insert(name, readers);
    }

    fn remove(&mut self, name: &[u8]) -> Option<Vec<Client>> {
        let readers = self.by_name.remove(name)?;
        self.by_sequence.remove(&readers.sequence);
        self.name_bytes -= name.len();
        self.items -= readers.clients.len();
        Some(readers.clients)
    }
}

impl Coded for Table {
    fn put(&self, out: &mut Vec<u8>) {
        self.by_name.len().put(out);
        for (name, readers) in &self.by_name {
            put_bytes(out, name);
            readers.put(out);
        }
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let mut table = Self::default();
        for _ in 0..usize::take(bytes)? {
            table.insert(take_bytes(bytes)?, Readers::take(bytes)?);
        }
        Some(table)
    }
}

/// The replicated state of client-side caching.
#[derive(Debug, Default)]
pub(super) struct Tracking {
    clients: BTreeMap<Client, Options>,
    table: Table,
    /// The `BCAST` clients of each prefix.
    prefixes: BTreeMap<Bytes, BTreeSet<Client>>,
    /// What the current entry has done. It is empty between entries, and is not encoded.
    entry: Entry,
}

#[derive(Debug, Default)]
struct Entry {
    /// By prefix: the changed keys, each with the client that made all its changes.
    changed: BTreeMap<Bytes, BTreeMap<Bytes, Option<Client>>>,
    /// The number of keys added to the table.
    added: usize,
    /// The client whose command has caused the events that are being followed.
    writer: Option<Client>,
}

impl Coded for Tracking {
    fn put(&self, out: &mut Vec<u8>) {
        self.clients.put(out);
        self.table.put(out);
        self.prefixes.put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (clients, (table, prefixes)) = Coded::take(bytes)?;
        Some(Self { clients, table, prefixes, entry: Entry::default() })
    }
}

impl Tracking {
    pub(super) fn forget(&mut self, client: Client) {
        let Some(options) = self.clients.remove(&client) else { return };
        options.prefixes.iter().for_each(|prefix| leave(&mut self.prefixes, prefix, &client));
        if self.clients.is_empty() {
            *self = Self::default(); // T3
        }
    }

    pub(super) fn forget_proxy(&mut self, proxy: u64) {
        let clients = self.clients.range((proxy, 0)..=(proxy, u64::MAX));
        let clients: Vec<Client> = clients.map(|(client, _)| *client).collect();
        clients.into_iter().for_each(|client| self.forget(client));
    }

    /// The value of a field of `INFO`, if it concerns tracking.
    pub(super) fn info(&self, field: &str) -> Option<u64> {
        let count = match field {
            "tracking_clients" => self.clients.len(),
            "tracking_total_keys" => self.table.by_name.len(),
            "tracking_total_items" => self.table.items,
            "tracking_total_prefixes" => self.prefixes.len(),
            _ => return None,
        };
        Some(count as u64)
    }

    fn add_reader(&mut self, name: &[u8], client: Client) {
        let Self { clients, table, entry, .. } = self;
        let Some(Readers { clients: readers, .. }) = table.by_name.get_mut(name) else {
            let sequence = table.by_sequence.last_key_value().map_or(0, |(last, _)| last + 1);
            entry.added += 1;
            return table.insert(name, Readers { sequence, clients: vec![client] });
        };
        let Err(place) = readers.binary_search(&client) else { return };
        table.items -= readers.len();
        readers.insert(place, client);
        // Otherwise a key that never changes would collect every client that has ever connected.
        if readers.len().is_power_of_two() {
            readers.retain(|reader| clients.contains_key(reader));
        }
        table.items += readers.len();
    }

    fn skips_own(&self, client: Client) -> bool {
        self.clients.get(&client).is_some_and(|options| options.skips_own)
    }

    /// Records a change under each prefix of the key, from the longest to the shortest.
    fn add_change(&mut self, name: &[u8]) {
        let (Entry { changed, writer, .. }, mut front) = (&mut self.entry, Bound::Included(name));
        while let Some((prefix, _)) =
            self.prefixes.range::<[u8], _>((Bound::Unbounded, front)).next_back()
        {
            let common = prefix.iter().zip(name).take_while(|(one, other)| one == other).count();
            if common < prefix.len() {
                front = Bound::Included(&name[..common]);
                continue;
            }
            let keys = changed.entry(prefix.clone()).or_default();
            let only_writer = keys.entry(name.to_vec()).or_insert(*writer);
            only_writer.take_if(|only| Some(*only) != *writer);
            front = Bound::Excluded(&name[..common]);
        }
    }
}

fn invalidation(names: &[impl AsRef<[u8]>]) -> Bytes {
    let mut message = INVALIDATE.to_vec();
    resp::put_strings(&mut message, names);
    message
}

impl Machine {
    /// The internal step of [`crate::tracking`]. `words` follow its name.
    pub(super) fn tracking_step(&mut self, words: &[&[u8]]) -> Result<(), Said> {
        if self.is_read {
            return Err(Said::AsWrite);
        }
        let (state, client) = (&mut self.extended.tracking, self.turn.client);
        match words {
            [b"next", count] => {
                let count = integer(count).and_then(|count| count.try_into().ok());
                self.turn.tracked = count.ok_or(Said::Refused)?;
            }
            [b"on", mode, prefixes @ ..] => {
                let options = state.clients.entry(client).or_default();
                options.skips_own = *mode == b"noloop";
                for prefix in prefixes {
                    options.prefixes.insert(prefix.to_vec());
                    state.prefixes.entry(prefix.to_vec()).or_default().insert(client);
                }
            }
            [b"off"] => state.forget(client),
            _ => return Err(Said::Refused),
        }
        Ok(())
    }

    /// Follows the events of a client's command, and records the keys that it has read.
    pub(super) fn follow_command(&mut self, server: &Server, name: &str, words: &[&[u8]]) {
        let (state, client) = (&mut self.extended.tracking, self.turn.client);
        if self.turn.tracked > 0 {
            self.turn.tracked -= 1;
            let is_known = state.clients.contains_key(&client);
            // Before the events, because a script may have changed a key after it read it (T1).
            tracking::keys_read(server, name, words, |key| {
                if is_known {
                    state.add_reader(key, client);
                }
            });
        }
        state.entry.writer = Some(client);
        self.follow_events(server);
        self.extended.tracking.entry.writer = None;
    }

    /// Called when a key has changed. `name` has no database number.
    pub(super) fn invalidate(&mut self, name: &[u8], event: &[u8]) {
        let state = &mut self.extended.tracking;
        if state.clients.is_empty() {
            return;
        }
        // A client does not know about these changes, even if its command has caused them.
        let writer = state.entry.writer;
        state.entry.writer.take_if(|_| matches!(event, b"expired" | b"evicted"));
        state.add_change(name);
        let skipped = mem::replace(&mut state.entry.writer, writer);
        self.drop_tracked_key(name, skipped);
    }

    /// T2. A `NOLOOP` client that has written the key may cache its own value, so it remains a reader.
    fn drop_tracked_key(&mut self, name: &[u8], writer: Option<Client>) {
        let state = &mut self.extended.tracking;
        let Some(mut readers) = state.table.remove(name) else { return };
        let skipped = writer.filter(|&writer| state.skips_own(writer) && readers.contains(&writer));
        skipped.into_iter().for_each(|writer| state.add_reader(name, writer));
        readers.retain(|reader| {
            Some(*reader) != skipped
                && state.clients.get(reader).is_some_and(|options| options.prefixes.is_empty())
        });
        self.send_invalidation(&readers, &invalidation(&[name]));
    }

    /// Called when a database was flushed or swapped.
    pub(super) fn invalidate_all(&mut self) {
        let state = &mut self.extended.tracking;
        state.table = Table::default();
        state.entry.changed.clear();
        let clients: Vec<Client> = state.clients.keys().copied().collect();
        self.send_invalidation(&clients, &[INVALIDATE, ALL_KEYS].concat());
    }

    /// Sends the changes that were collected for `BCAST`. Called at the end of each entry, even a refused one.
    pub(super) fn send_broadcasts(&mut self) {
        if !self.extended.tracking.clients.is_empty() {
            let Entry { changed, .. } = mem::take(&mut self.extended.tracking.entry);
            changed.iter().for_each(|(prefix, keys)| self.broadcast(prefix, keys));
        }
    }

    /// Called after a tick and after a request's jobs. Sends the broadcasts, and reduces the table to its limit.
    pub(super) fn finish_tracking(&mut self) {
        if self.extended.tracking.clients.is_empty() || self.is_read {
            return;
        }
        let added = self.extended.tracking.entry.added;
        self.send_broadcasts();
        let setting = self.state.settings.get(SETTING.as_bytes()).and_then(|value| integer(value));
        let keys_max = match setting.map(usize::try_from) {
            None => KEYS_DEFAULT,
            Some(Ok(keys_max @ 1..)) => keys_max,
            Some(_) => usize::MAX,
        };
        for _ in 0..added + DROPPED_MAX {
            let table = &self.extended.tracking.table;
            let is_full = table.by_name.len() > keys_max || table.name_bytes > NAME_BYTES_MAX;
            let Some(oldest) = table.by_sequence.values().next().filter(|_| is_full) else { break };
            self.drop_tracked_key(&Rc::clone(oldest), None);
        }
    }

    fn broadcast(&mut self, prefix: &[u8], keys: &BTreeMap<Bytes, Option<Client>>) {
        let state = &self.extended.tracking;
        let writers: BTreeSet<Client> = keys.values().flatten().copied().collect();
        let all = state.prefixes.get(prefix).into_iter().flatten().copied();
        let (skipping, others): (Vec<Client>, Vec<Client>) =
            all.partition(|&client| writers.contains(&client) && state.skips_own(client));
        let groups = skipping.into_iter().map(|client| (vec![client], Some(client)));
        for (clients, skipped) in groups.chain([(others, None)]) {
            let names = keys.iter().filter(|(_, writer)| skipped.is_none() || **writer != skipped);
            let names: Vec<&Bytes> = names.map(|(name, _)| name).collect();
            for names in names.chunks(BROADCAST_MAX) {
                self.send_invalidation(&clients, &invalidation(names));
            }
        }
    }

    /// `clients` are sorted. If their proxy is too far behind, it is told to close them, which empties their caches.
    fn send_invalidation(&mut self, clients: &[Client], message: &[u8]) {
        for group in clients.chunk_by(|one, other| one.0 == other.0) {
            let (proxy, clients) = (group[0].0, group.iter().map(|client| client.1).collect());
            let mail = if self.state.proxies.is_full(proxy) {
                group.iter().for_each(|&client| self.extended.tracking.forget(client));
                Mail { news: News::Overflow, clients, bytes: Vec::new() }
            } else {
                Mail { news: News::Message, clients, bytes: message.to_vec() }
            };
            self.state.proxies.send(proxy, mail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_recorded_under_each_prefix_of_its_key() {
        let mut state = Tracking::default();
        for prefix in ["", "a", "aa", "ab", "aba", "abc", "abcd", "abcde", "b"] {
            state.prefixes.insert(prefix.into(), BTreeSet::new());
        }
        state.add_change(b"abcd");
        let found: Vec<&[u8]> = state.entry.changed.keys().map(Vec::as_slice).collect();
        assert_eq!(found, ["", "a", "ab", "abc", "abcd"].map(str::as_bytes));
    }

    #[test]
    fn a_key_that_never_changes_does_not_collect_closed_clients() {
        let mut state = Tracking::default();
        state.clients.insert((1, 0), Options::default());
        for client in (1..1_000).map(|id| (1, id)) {
            state.clients.insert(client, Options::default());
            state.add_reader(b"key", client);
            state.forget(client);
        }
        assert_eq!(state.table.items, 1);
    }
}
