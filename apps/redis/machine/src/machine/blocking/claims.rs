//! `XREADGROUP` with `BLOCK` and `CLAIM`, which also waits for a pending entry to become idle (rules 5).
//!
//! No event announces that, and `XCLAIM` or `XNACK` can change an entry's idle time. The timer therefore checks each
//! stream with such a waiter. Checks fall on multiples of their interval, so those for one stream coincide.

use std::collections::{BTreeMap, BTreeSet};

use super::{Waiter, Waiters};
use crate::commands::stream_option;
use crate::machine::Machine;
use crate::resp::integer;
use crate::server::Server;
use crate::{Key, rules};

/// The interval while an entry is about to become idle, and otherwise.
const SOON_MS: u64 = 100;
const LATER_MS: u64 = 1_000;

impl Waiter {
    /// The argument of `CLAIM`.
    pub(super) fn min_idle_ms(&self, key: &Key) -> Option<u64> {
        let words =
            self.tries.get(key).filter(|_| rules::at_least(5) && self.name == "xreadgroup")?;
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        integer(stream_option(&words, "claim").0?)?.try_into().ok()
    }

    pub(super) fn claimed_keys(&self) -> impl Iterator<Item = &Key> {
        self.tries.keys().filter(|key| self.min_idle_ms(key).is_some())
    }
}

impl Waiters {
    pub(super) fn check_soon(&mut self, key: Key, log_us: u64) {
        self.held.insert((next_check_us(log_us, SOON_MS), key));
    }

    /// Starts the checks for clients that blocked before rules 5.
    pub(in crate::machine) fn check_all_claims(&mut self) {
        let keys = self.all.values().flat_map(Waiter::claimed_keys);
        self.held.extend(keys.map(|key| (0, key.clone())));
    }
}

/// Whether a check can fall on this time.
pub(super) fn may_be_check(log_us: u64) -> bool {
    rules::at_least(5) && log_us.is_multiple_of(SOON_MS * 1_000)
}

fn next_check_us(log_us: u64, interval_ms: u64) -> u64 {
    (log_us + 1).next_multiple_of(interval_ms * 1_000)
}

fn has_idle_entry(server: &Server, key: &Key, group: &[u8], idle_ms: u64) -> bool {
    server.select(key[0]);
    let idle_ms = idle_ms.to_string();
    let words: [&[u8]; 8] =
        [b"xpending", &key[1..], group, b"idle", idle_ms.as_bytes(), b"-", b"+", b"1"];
    !server.ask(&words).elements().is_empty()
}

impl Machine {
    /// Notifies the proxy of each group's first waiter that can claim an entry (M4), and plans the next check.
    pub(super) fn check_claims(&mut self, server: &Server, key: &Key) {
        let (waiters, log_us) = (&mut self.state.waiters, self.log_us);
        let queue = waiters.queues.get(key).into_iter().flatten();
        let claims = queue.filter_map(|(_, client)| {
            let waiter = &waiters.all[client];
            Some((client.0, waiter.min_idle_ms(key)?, waiter.group(key)?.clone()))
        });
        let (claims, mut interval_ms) = (claims.collect::<Vec<_>>(), LATER_MS);
        let (mut known, mut served) = (BTreeMap::new(), BTreeSet::new());
        for (proxy, idle_ms, group) in &claims {
            let mut has_idle = |idle_ms| {
                let ask = || has_idle_entry(server, key, group, idle_ms);
                *known.entry((group, idle_ms)).or_insert_with(ask)
            };
            // With a short idle time, an entry that is not even delivered yet may reach it before the later check.
            if *idle_ms < LATER_MS || has_idle(idle_ms - LATER_MS) {
                interval_ms = SOON_MS;
                if !served.contains(group)
                    && has_idle(*idle_ms)
                    && (*proxy == self.head.door || waiters.call(*proxy, key, log_us))
                {
                    served.insert(group);
                }
            }
        }
        if !claims.is_empty() {
            waiters.held.insert((next_check_us(log_us, interval_ms), key.clone()));
        }
    }
}
