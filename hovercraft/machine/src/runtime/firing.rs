//! Fires the timers that are due at a log entry (design HC23c).

use r2p2::service::Context;

use super::Runtime;
use crate::Machine;

/// A described service fires at most this many timers before a request, so that a burst of timers delays it little.
const PER_REQUEST: usize = 64;

/// Its limit for a tick. The leader appends ticks until no timer is due, and requests pass between them.
const PER_TICK: usize = 1_024;

impl<M: Machine> Runtime<M> {
    /// R1.
    #[inline]
    pub(super) fn begin(&mut self, context: &Context) {
        self.begin_with_limit(context, PER_REQUEST);
    }

    pub(super) fn begin_tick(&mut self, context: &Context) {
        self.begin_with_limit(context, PER_TICK);
    }

    #[inline(always)]
    fn begin_with_limit(&mut self, context: &Context, limit: usize) {
        self.env.context.set(*context);
        let is_first = core::mem::replace(&mut self.began, context.index) != context.index;
        if is_first && self.is_timer_due(context) {
            self.fire_timers(context.log_time_us, limit);
        }
    }

    #[inline(always)]
    pub(super) fn is_timer_due(&self, context: &Context) -> bool {
        self.env.next_timer_us().is_some_and(|due_us| due_us <= context.log_time_us)
    }

    #[inline(never)]
    fn fire_timers(&mut self, now_us: u64, limit: usize) {
        let limit = if self.env.is_described() { limit } else { usize::MAX };
        let mut plain_round = self.env.timers.begin_round(now_us);
        let calendar = self.env.calendar;
        let mut dated_round =
            self.env.date_us().map(|date_us| self.env.dated_timers.begin_round(date_us));
        for _ in 0..limit {
            let plain = self.env.timers.peek(&mut plain_round);
            let dated = dated_round.as_mut().and_then(|round| self.env.dated_timers.peek(round));
            let dated_us =
                calendar.zip(dated).map(|(calendar, dated)| calendar.log_time_of(dated.due_us));
            let plain =
                plain.filter(|plain| dated_us.is_none_or(|dated_us| plain.due_us <= dated_us));
            let timers =
                if plain.is_some() { &mut self.env.timers } else { &mut self.env.dated_timers };
            let Some(due) = plain.or(dated) else { return };
            timers.consume(due.id);
            self.timers_fired += 1;
            self.notify(|machine, env| machine.on_timer(env, due.id));
        }
    }
}
