//! Key expiry. The server would find expired keys by random sampling. Here writes delete them in order (M1).
//!
//! With rules 3, an entry deletes a limited number, so that a mass expiry does not stall clients. While more are due,
//! reads become writes, and a job first deletes the expired keys that it could see.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::{Machine, fields};
use crate::server::Server;
use crate::wire::INTERNAL;
use crate::{hooks, key, resp};

/// Commands that can see keys which their arguments do not name in the job's database.
const SEE_OTHER_KEYS: &str = "scan keys randomkey dbsize info select swapdb sort sort_ro \
    eval eval_ro evalsha evalsha_ro fcall fcall_ro";

/// Each key with its last valid millisecond, indexed in both directions.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    by_key: BTreeMap<Rc<[u8]>, u64>,
    by_time: BTreeSet<(u64, Rc<[u8]>)>,
}

impl Expiry {
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn set(&mut self, key: &[u8], when: Option<u64>) {
        if self.by_key.get(key) == when.as_ref() {
            return;
        }
        if let Some((key, before)) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(before, key));
        }
        if let Some(when) = when {
            let key = Rc::<[u8]>::from(key);
            self.by_time.insert((when, Rc::clone(&key)));
            self.by_key.insert(key, when);
        }
    }

    pub(super) fn is_due(&self, now_us: u64) -> bool {
        self.by_time.first().is_some_and(|(when, _)| *when < now_us / 1_000)
    }

    pub(super) fn has_expired(&self, key: &[u8], now_us: u64) -> bool {
        self.by_key.get(key).is_some_and(|&when| when < now_us / 1_000)
    }

    pub(super) fn first_due(&self, now_us: u64) -> Option<Rc<[u8]>> {
        self.by_time.first().filter(|_| self.is_due(now_us)).map(|(_, key)| Rc::clone(key))
    }

    /// The first time at which [`Self::is_due`] holds.
    pub(super) fn next_us(&self) -> Option<u64> {
        self.by_time.first()?.0.checked_add(1)?.checked_mul(1_000)
    }

    fn take_due(&mut self, now_us: u64) -> Option<Rc<[u8]>> {
        let (_, key) = self.is_due(now_us).then(|| self.by_time.pop_first())??;
        self.by_key.remove(&key);
        Some(key)
    }

    /// Removes the keys of a database.
    pub(super) fn flush(&mut self, db: u8) -> Vec<(Rc<[u8]>, u64)> {
        let range = Rc::<[u8]>::from([db])..Rc::from([db + 1]);
        let keys: Vec<_> = self.by_key.extract_if(range, |_, _| true).collect();
        for (key, when) in &keys {
            self.by_time.remove(&(*when, Rc::clone(key)));
        }
        keys
    }

    pub(super) fn swap(&mut self, one: u8, other: u8) {
        for (keys, db) in [(self.flush(one), other), (self.flush(other), one)] {
            keys.into_iter().for_each(|(moved, when)| self.set(&key(db, &moved[1..]), Some(when)));
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(u64, Rc<[u8]>)> {
        self.by_time.iter()
    }
}

impl Machine {
    /// Whether a key or a hash field has expired at this time.
    pub(super) fn is_expiry_due(&self, now_us: u64) -> bool {
        self.expiry.is_due(now_us) || fields::is_due(now_us)
    }

    /// Deletes up to `limit` expired keys, oldest first, and then hash fields.
    pub(super) fn expire(&mut self, server: &Server, limit: usize) {
        for done in 0..limit {
            let Some(key) = self.expiry.take_due(self.now_us) else {
                return self.expire_fields(server, limit - done);
            };
            server.look_up(&key);
            self.follow_events(server);
        }
    }

    /// Deletes the expired keys and fields that these steps could see. A step must not do that itself, because some nodes may
    /// postpone it (M5).
    pub(super) fn expire_for(&mut self, server: &Server, mut steps: &[u8]) {
        let mut words = Vec::new();
        while self.is_expiry_due(self.now_us) && !steps.is_empty() {
            steps = steps.strip_prefix(&[INTERNAL]).unwrap_or(steps);
            if steps.first() != Some(&b'*') {
                let Some(line) = resp::line(&mut steps) else { return };
                if line.starts_with(b"#") && self.state.watches.has(self.turn.client) {
                    self.expire(server, usize::MAX);
                }
                continue;
            }
            let Some(()) = resp::words(&mut steps, &mut words) else { return };
            let name = hooks::commands(server).find(&words).map_or("", |command| &command.name);
            if SEE_OTHER_KEYS.split(' ').any(|other| other == name) {
                self.expire(server, usize::MAX);
            } else if matches!(name, "move" | "copy") {
                // The target, in another database, is gone if all its fields are.
                self.expire_fields(server, usize::MAX);
            }
            for word in &words[1..] {
                let key = key(self.turn.db, word);
                if self.expiry.has_expired(&key, self.now_us) {
                    server.look_up(&key);
                    self.follow_events(server);
                }
                self.expire_fields_of(server, &key, usize::MAX);
            }
        }
    }
}
