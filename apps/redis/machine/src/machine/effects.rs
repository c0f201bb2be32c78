//! Applies a command's side effects to expiry, watches, blocked clients and subscribers.

use std::mem;

use super::settings::{BY_EVENT, BY_KEY, OF_ARRAYS};
use super::{Machine, fields};
use crate::channels::CHANNELS;
use crate::hooks::{EVENTS, Event, Events};
use crate::server::{Server, Type};
use crate::wire::{Mail, News};
use crate::{Client, DATABASES, key, rules};

/// The classes of events within lists, sets, hashes, sorted sets and streams.
const OF_ELEMENTS: i32 = 0x4f0;

impl Machine {
    /// After each command that may have changed something.
    pub(super) fn follow_events(&mut self, server: &Server) {
        self.update_derived_state(server);
        // Looking up a key may delete it, which causes another event.
        while EVENTS.with_borrow(|events| !events.list.is_empty()) {
            let mut events = EVENTS.replace(mem::take(&mut self.events));
            events.list.iter().for_each(|event| self.follow(server, event, &events.bytes));
            self.follow_expiry(server, &events);
            events.list.clear();
            events.bytes.clear();
            self.events = events;
            self.update_derived_state(server);
        }
    }

    fn update_derived_state(&self, server: &Server) {
        crate::memory::update(server);
        while fields::update(server, self.now_us) {
            crate::memory::update(server);
        }
    }

    fn follow(&mut self, server: &Server, event: &Event, bytes: &[u8]) {
        match event {
            Event::Key { key, name, class } => {
                let (key, name) = (&bytes[key.clone()], &bytes[name.clone()]);
                self.count_event(name);
                // As in Redis, a change that concerns only a stream's readers does not abort a transaction.
                if !name.starts_with(b"xgroup-") && name != b"xsetid" {
                    self.state.watches.changed(key);
                }
                self.invalidate(&key[1..], name);
                if self.state.waiters.wait_for(key)
                    && self.ready.last().is_none_or(|last| last != key)
                {
                    self.ready.push(key.to_vec());
                }
                let is_of_array = name.starts_with(b"ar") && rules::at_least(5);
                if self.published & if is_of_array { OF_ARRAYS } else { *class } != 0 {
                    self.notify(key[0], &key[1..], name);
                }
            }
            Event::Flush(flushed) => {
                self.invalidate_all();
                let is_hit = |db| flushed.is_none_or(|flushed| flushed == db);
                (0..DATABASES).filter(|&db| is_hit(db)).for_each(|db| drop(self.expiry.flush(db)));
                self.state.watches.review(|key, was_there| is_hit(key[0]) && was_there);
                self.ready.extend(self.state.waiters.keys().cloned());
            }
            Event::Swap(one, other) => {
                self.invalidate_all();
                self.expiry.swap(*one, *other);
                self.state.watches.review(|key, was_there| {
                    [*one, *other].contains(&key[0])
                        && (was_there || server.look_up(key).0 != Type::Missing)
                });
                self.ready.extend(self.state.waiters.keys().cloned());
            }
            Event::Message(clients, message) => self.deliver(clients, message),
        }
    }

    fn follow_expiry(&mut self, server: &Server, Events { list, bytes }: &Events) {
        // A script may have moved a key's database after it changed the key.
        let is_swapped = list.iter().any(|event| matches!(event, Event::Swap(..)));
        for event in list {
            let Event::Key { key: changed, name, class } = event else { continue };
            let changed = &bytes[changed.clone()];
            // These events never give a key a time to live without a separate event for that.
            let may_begin = class & OF_ELEMENTS == 0
                && !matches!(
                    &bytes[name.clone()],
                    b"set" | b"new" | b"overwritten" | b"del" | b"expired"
                );
            if is_swapped {
                for key in (0..DATABASES).map(|db| key(db, &changed[1..])) {
                    self.expiry.set(&key, server.look_up(&key).1);
                }
            } else if may_begin || self.expiry.has(changed) {
                self.expiry.set(changed, server.look_up(changed).1);
            }
        }
    }

    /// Keyspace notifications.
    fn notify(&mut self, db: u8, key: &[u8], event: &[u8]) {
        for (flag, space, name, text) in
            [(BY_KEY, "space", key, event), (BY_EVENT, "event", event, key)]
        {
            if self.published & flag != 0 {
                let channel = [format!("__key{space}@{db}__:").as_bytes(), name].concat();
                for (clients, message) in
                    CHANNELS.with_borrow(|channels| channels.messages(false, &channel, text))
                {
                    self.deliver(&clients, &message);
                }
            }
        }
    }

    fn deliver(&mut self, clients: &[Client], message: &[u8]) {
        let own = self.turn.client;
        if clients.contains(&own) {
            self.own_messages.push(if self.turn.resp3 { b'>' } else { b'*' });
            self.own_messages.extend_from_slice(message);
        }
        for group in clients.chunk_by(|one, other| one.0 == other.0).filter(|group| *group != [own])
        {
            let (door, others) = (group[0].0, group.iter().filter(|&&client| client != own));
            let clients = others.clone().map(|client| client.1).collect();
            let mail = if self.state.proxies.is_full(door) {
                others.for_each(|&client| {
                    CHANNELS.with_borrow_mut(|channels| channels.forget(client))
                });
                Mail { news: News::Overflow, clients, bytes: Vec::new() }
            } else {
                Mail { news: News::Message, clients, bytes: message.to_vec() }
            };
            self.state.proxies.send(door, mail);
        }
    }
}
