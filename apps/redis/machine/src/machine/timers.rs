//! Work that is due at a log time, and the proxies that an entry wakes. Both exist with rules 3.
//!
//! Every write begins with a tick. If the timer fires outside a batch, the node sends an empty request first, at the
//! same index. A tick runs only once per index and belongs to no proxy, so both ways have the same effect.

use std::mem;

use super::{Machine, fields};
use crate::actions::{self, READ, WRITE};
use crate::codec::{Local, coded};
use crate::server::Server;
use crate::wire::Head;
use crate::{Bytes, chance, rules};

/// The keys and hash fields that one tick deletes. That takes a few milliseconds.
const EXPIRED_PER_TICK: usize = 1_000;

/// Keys that expire within this time share a tick.
const EXPIRY_STEP_US: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Timers {
    /// Proxies have been woken for all timeouts up to this log time.
    woken_until_us: u64,
    /// The index of the last tick.
    index: Local<Option<u64>>,
    /// The proxies that this entry wakes, with the reasons.
    wakes: Local<Vec<(u64, u8)>>,
}
coded!(Timers: woken_until_us, index, wakes);

impl Machine {
    pub(super) fn tick(&mut self, server: &Server, index: u64) {
        if self.extended.timers.index.0.replace(index) == Some(index) {
            return;
        }
        self.head = Head::default();
        chance::seed(index.rotate_left(32));
        self.expire(server, EXPIRED_PER_TICK);
        self.drop_old_measurement();
        self.release_held_keys(server);
        let after_us = mem::replace(&mut self.extended.timers.woken_until_us, self.log_us);
        self.state.waiters.wake_timed_out(after_us, self.log_us);
        self.finish_tracking();
        self.collect_wakes(None);
    }

    /// The entry's own proxy needs no event for its messages, because the reply carries them.
    pub(super) fn collect_wakes(&mut self, own: Option<u64>) {
        let (mut writers, mut readers) =
            (self.state.waiters.take_woken(), self.state.proxies.take_recipients());
        if rules::at_least(3) {
            readers.retain(|proxy| Some(*proxy) != own && !writers.contains(proxy));
            let wakes = &mut self.extended.timers.wakes.0;
            wakes.extend(core::iter::from_fn(|| writers.pop_first()).map(|proxy| (proxy, WRITE)));
            wakes.extend(readers.into_iter().map(|proxy| (proxy, READ)));
        }
    }

    pub(super) fn put_actions(&mut self, out: &mut Bytes) {
        let timer_us = (!self.is_read && rules::at_least(3)).then(|| self.next_tick_us()).flatten();
        actions::put(&self.extended.timers.wakes.0, timer_us, out);
        self.extended.timers.wakes.0.clear();
    }

    fn next_tick_us(&self) -> Option<u64> {
        let expiry =
            self.expiry.next_us().into_iter().chain(fields::next_us()).min().and_then(|due_us| {
                let due_us = due_us.saturating_sub(self.state.proxies.time_us(0));
                due_us.checked_next_multiple_of(EXPIRY_STEP_US)
            });
        // During an import, only the follower's writes advance the clock.
        let expiry = expiry.filter(|_| !self.is_importing());
        let waiters = self.state.waiters.next_us(self.extended.timers.woken_until_us);
        expiry.into_iter().chain(waiters).min()
    }
}
