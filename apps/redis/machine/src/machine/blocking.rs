//! Clients that block on a key: `BLPOP`, `XREAD BLOCK` and similar commands.
//!
//! The server itself never blocks. A command that finds no data is kept here and retried when one of its keys changes,
//! oldest waiter first. If that waiter belongs to another proxy, that proxy is asked to send a write that pops (M4). If
//! it does not, later waiters get their turn.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use super::Machine;
use crate::channels::leave;
use crate::codec::{Local, coded};
use crate::commands::stream_options;
use crate::resp::{self, integer};
use crate::server::{Server, Type};
use crate::wire::{Mail, News};
use crate::{Bytes, Client, Key, key, pending};

mod claims;

/// How long a notified proxy keeps its place in the queue.
const GRACE_US: u64 = 250_000;

#[derive(Debug)]
pub(super) struct Waiter {
    name: String,
    /// Its place in every queue.
    ticket: u64,
    /// In log time.
    until_us: u64,
    resp3: bool,
    /// The command for each key alone.
    tries: BTreeMap<Key, Vec<Bytes>>,
}
coded!(Waiter: name, ticket, until_us, resp3, tries);

impl Waiter {
    fn group(&self, key: &Key) -> Option<&Bytes> {
        let words = self.tries.get(key).filter(|_| self.name == "xreadgroup")?;
        words.iter().skip_while(|word| !word.eq_ignore_ascii_case(b"group")).nth(1)
    }
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    all: BTreeMap<Client, Waiter>,
    queues: BTreeMap<Key, BTreeSet<(u64, Client)>>,
    tickets: u64,
    /// By proxy: the deadlines of its blocked clients.
    ends: BTreeMap<u64, BTreeSet<(u64, u64)>>,
    /// By proxy: until when it keeps its place, and the keys for which it was notified.
    called: BTreeMap<u64, (u64, BTreeSet<Key>)>,
    /// When a queue stops waiting for a notified proxy, or is checked for [`claims`].
    held: BTreeSet<(u64, Key)>,
    /// The proxies from which the current entry asks for a write.
    woken: Local<BTreeSet<u64>>,
}
coded!(Waiters: all, queues, tickets, ends, called, held, woken);

impl Waiters {
    fn add(&mut self, client: Client, waiter: Waiter) {
        self.remove(client);
        self.tickets += 1;
        for key in waiter.tries.keys() {
            self.queues.entry(key.clone()).or_default().insert((waiter.ticket, client));
        }
        self.ends.entry(client.0).or_default().insert((waiter.until_us, client.1));
        self.all.insert(client, waiter);
    }

    pub(super) fn remove(&mut self, client: Client) -> Option<Waiter> {
        let waiter = self.all.remove(&client)?;
        waiter.tries.keys().for_each(|key| leave(&mut self.queues, key, &(waiter.ticket, client)));
        leave(&mut self.ends, &client.0, &(waiter.until_us, client.1));
        Some(waiter)
    }

    pub(super) fn forget_proxy(&mut self, door: u64) {
        self.called.remove(&door);
    }

    pub(super) fn are_at(&self, door: u64) -> bool {
        self.ends.contains_key(&door)
    }

    pub(super) fn wait_for(&self, key: &[u8]) -> bool {
        self.queues.contains_key(key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.queues.keys()
    }

    pub(super) fn clients(&self) -> impl ExactSizeIterator<Item = &Client> {
        self.all.keys()
    }

    /// A blocked client's command, in its form for each single key.
    pub(super) fn commands(&self, client: Client) -> impl Iterator<Item = &Vec<Bytes>> {
        self.all.get(&client).into_iter().flat_map(|waiter| waiter.tries.values())
    }

    fn timed_out(&self, door: u64, log_us: u64) -> Option<Client> {
        let &(until_us, client) = self.ends.get(&door)?.first()?;
        (until_us <= log_us).then_some((door, client))
    }

    fn is_released(&self, log_us: u64) -> bool {
        self.held.first().is_some_and(|(until_us, _)| *until_us <= log_us)
    }

    /// Whether a write from this proxy would have work to do here.
    pub(super) fn is_due(&self, door: u64, log_us: u64) -> bool {
        self.called.contains_key(&door)
            || self.is_released(log_us)
            || self.timed_out(door, log_us).is_some()
    }

    /// The first timeout after `after_us`, or the end of a queue's wait.
    pub(super) fn next_us(&self, after_us: u64) -> Option<u64> {
        let timeouts = self.ends.values().filter_map(|ends| first_after(ends, after_us));
        timeouts.chain(self.held.first().map(|(until_us, _)| *until_us)).min()
    }

    pub(super) fn wake_timed_out(&mut self, after_us: u64, log_us: u64) {
        for (&proxy, ends) in &self.ends {
            if first_after(ends, after_us).is_some_and(|until_us| until_us <= log_us) {
                self.woken.0.insert(proxy);
            }
        }
    }

    pub(super) fn take_woken(&mut self) -> BTreeSet<u64> {
        mem::take(&mut self.woken.0)
    }

    /// Notifies a proxy. Returns whether the queue waits for it.
    fn call(&mut self, door: u64, key: &Key, log_us: u64) -> bool {
        let (until_us, keys) =
            self.called.entry(door).or_insert((log_us + GRACE_US, BTreeSet::new()));
        if keys.insert(key.clone()) {
            self.woken.0.insert(door);
        }
        if log_us < *until_us {
            self.held.insert((*until_us, key.clone()));
        }
        log_us < *until_us
    }
}

fn first_after(ends: &BTreeSet<(u64, u64)>, after_us: u64) -> Option<u64> {
    let (until_us, _) = ends.range((after_us.saturating_add(1), 0)..).next()?;
    Some(*until_us).filter(|&until_us| until_us != u64::MAX)
}

pub(super) fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

/// A blocking command's timeout, and its form for each single key. The server has already validated the arguments.
fn split(
    server: &Server,
    name: &str,
    words: &[&[u8]],
) -> Option<(Duration, BTreeMap<Key, Vec<Bytes>>)> {
    let seconds = |word: &[u8]| {
        let seconds: f64 = str::from_utf8(word).ok()?.parse().ok()?;
        Some(Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX))
    };
    let alone = |name: &[u8], parts: &[&[&[u8]]]| {
        (key(server.db(), name), parts.concat().into_iter().map(<[u8]>::to_vec).collect())
    };
    let (&last, front) = words.split_last()?;
    Some(match name {
        "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => (
            seconds(last)?,
            front[1..].iter().map(|key| alone(key, &[&[words[0], key, b"0"]])).collect(),
        ),
        "blmove" | "brpoplpush" => (seconds(last)?, [alone(words[1], &[front, &[b"0"]])].into()),
        "blmpop" | "bzmpop" => {
            let (keys, options) =
                words[3..].split_at_checked(integer(words[2])?.try_into().ok()?)?;
            (
                seconds(words[1])?,
                keys.iter()
                    .map(|key| alone(key, &[&[words[0], b"0", b"1", key], options]))
                    .collect(),
            )
        }
        "xread" | "xreadgroup" => {
            let (block, at) = stream_options(words);
            let (keys, ids) = words[at..].split_at((words.len() - at) / 2);
            let tries = keys.iter().zip(ids).rev().map(|(&key, &id)| {
                let stream =
                    matches!(id, b"$" | b"+").then(|| server.ask(&[b"xinfo", b"stream", key]));
                let id =
                    stream.as_ref().map_or(id, |stream| stream.field("last-generated-id").bytes());
                alone(key, &[&words[..at], &[key, if id.is_empty() { b"0-0" } else { id }]])
            });
            (Duration::from_millis(integer(block?)?.try_into().ok()?), tries.collect())
        }
        _ => return None,
    })
}

impl Machine {
    /// Blocks the current client on a command that found no data. Returns false if the command's form is unknown.
    pub(super) fn block(&mut self, server: &Server, name: &str, words: &[&[u8]]) -> bool {
        server.select(self.turn.db);
        let Some((time, tries)) = split(server, name, words) else { return false };
        let time_us = u64::try_from(time.as_micros()).ok().filter(|_| !time.is_zero());
        let until_us = self.log_us.saturating_add(time_us.unwrap_or(u64::MAX));
        let waiters = &mut self.state.waiters;
        let (ticket, resp3) = (waiters.tickets, self.turn.resp3);
        let waiter = Waiter { name: name.to_owned(), ticket, until_us, resp3, tries };
        waiter.claimed_keys().for_each(|key| waiters.check_soon(key.clone(), self.log_us));
        waiters.add(self.turn.client, waiter);
        true
    }

    /// Unblocks a client with this reply, or as if it timed out. Returns whether it was blocked.
    pub(super) fn unblock(&mut self, client: Client, reply: Option<Bytes>) -> bool {
        let Some(waiter) = self.state.waiters.remove(client) else { return false };
        let mut bytes = reply.unwrap_or_default();
        if bytes.is_empty() {
            resp::put_null(&mut bytes, b'*', waiter.resp3);
        }
        self.state
            .proxies
            .send(client.0, Mail { news: News::Reply, clients: vec![client.1], bytes });
        true
    }

    /// At the start of a write: serves the keys for which its proxy was notified, and handles timeouts.
    pub(super) fn attend_waiters(&mut self, server: &Server) {
        let (waiters, door) = (&mut self.state.waiters, self.head.door);
        if let Some((until_us, keys)) = waiters.called.remove(&door) {
            for key in keys {
                if !claims::may_be_check(until_us) {
                    waiters.held.remove(&(until_us, key.clone()));
                }
                self.ready.push(key);
            }
        }
        self.release_held_keys(server);
        while let Some(client) = self.state.waiters.timed_out(door, self.log_us) {
            // A client must not time out while an element is held for another proxy.
            let keys: Vec<Key> = self.state.waiters.all[&client].tries.keys().cloned().collect();
            keys.iter().for_each(|key| self.retry(server, client, key));
            self.unblock(client, None);
            self.serve_waiters(server);
        }
    }

    /// Serves the queues that have waited long enough for a proxy, and all other ready keys.
    pub(super) fn release_held_keys(&mut self, server: &Server) {
        while self.state.waiters.is_released(self.log_us)
            && let Some((_, key)) = self.state.waiters.held.pop_first()
        {
            self.check_claims(server, &key);
            self.ready.push(key);
        }
        self.serve_waiters(server);
    }

    /// After each command outside a transaction, and after each transaction.
    pub(super) fn serve_waiters(&mut self, server: &Server) {
        while !self.ready.is_empty() {
            mem::take(&mut self.ready).iter().for_each(|key| self.serve(server, key));
        }
    }

    fn serve(&mut self, server: &Server, key: &Key) {
        let (mut next, found) = (0, server.look_up(key).0);
        // For a stream: the consumer groups that wait for a proxy.
        let mut held = BTreeSet::new();
        while let Some(&(ticket, client)) = self
            .state
            .waiters
            .queues
            .get(key)
            .and_then(|queue| queue.range((next, (0, 0))..).next())
        {
            next = ticket + 1;
            let waiter = &self.state.waiters.all[&client];
            let wanted = wanted(&waiter.name);
            // Only group readers consume entries of a stream.
            if let Some(group) = waiter.group(key).cloned() {
                if held.contains(&group) {
                    continue;
                }
                match (client.0 != self.head.door).then(|| has_news(server, key, &group)).flatten()
                {
                    Some(true) => {
                        let waits = self.state.waiters.call(client.0, key, self.log_us);
                        held.extend(waits.then_some(group));
                        continue;
                    }
                    // A retry could claim an entry (M4).
                    Some(false) if waiter.min_idle_ms(key).is_some() => continue,
                    _ => {}
                }
            }
            if wanted == Type::Stream || (wanted == found && client.0 == self.head.door) {
                self.retry(server, client, key);
                if server.look_up(key).0 != found {
                    return;
                }
            } else if wanted == found && self.state.waiters.call(client.0, key, self.log_us) {
                return;
            }
        }
    }

    fn retry(&mut self, server: &Server, client: Client, key: &Key) {
        let Some(waiter) = self.state.waiters.all.get(&client) else { return };
        let mut reply = Vec::new();
        if server.look_up(key).0 == wanted(&waiter.name) {
            let words: Vec<&[u8]> = waiter.tries[key].iter().map(Vec::as_slice).collect();
            pending::order_ties(server, &waiter.name, &words);
            server.call(&words, waiter.resp3, &mut reply);
        } else if waiter.name == "xreadgroup" {
            resp::put_error(&mut reply, "UNBLOCKED the stream key no longer exists");
        }
        if !reply.is_empty() && !is_null(&reply) {
            self.unblock(client, Some(reply));
        }
        self.follow_events(server);
    }
}

/// Whether a stream has an entry that this group has not been given. `None` if there is no such group.
fn has_news(server: &Server, key: &Key, group: &[u8]) -> Option<bool> {
    server.select(key[0]);
    let groups = server.ask(&[b"xinfo", b"groups", &key[1..]]);
    groups.elements().iter().find(|one| one.field("name").bytes() == group).map(|group| {
        let behind = [b"(", group.field("last-delivered-id").bytes()].concat();
        !server.ask(&[b"xrange", &key[1..], &behind, b"+", b"count", b"1"]).elements().is_empty()
    })
}

/// The type of key that a command waits for.
fn wanted(name: &str) -> Type {
    match name.as_bytes() {
        [b'x', ..] => Type::Stream,
        [_, b'z', ..] => Type::SortedSet,
        _ => Type::List,
    }
}
