//! Shows and corrects a date that a proxy's wrong clock has moved ahead.

use super::Machine;
use crate::commands::is_option;
use crate::peers::CLOCK_SETTING;
use crate::resp::{self, OK};
use crate::{Bytes, rules};

/// Whether a `CONFIG SET` with these arguments concerns the clock.
pub(super) fn is_set_by(pairs: &[&[u8]]) -> bool {
    rules::at_least(3) && pairs.iter().step_by(2).any(|name| is_option(name, CLOCK_SETTING))
}

impl Machine {
    /// How far the cluster's date is ahead of the clock of the request's proxy. It includes the request's delay.
    pub(super) fn clock_ahead_ms(&self) -> i128 {
        (i128::from(self.time_us(self.log_us)) - i128::from(self.head.wall_us)) / 1_000
    }

    /// Expiry times stay as they are, so no key expires earlier.
    pub(super) fn reset_clock(&mut self, pairs: &[&[u8]], out: &mut Bytes) {
        if matches!(pairs, [_, value] if is_option(value, "reset")) {
            self.state.proxies.set_calendar_back(&self.head, self.log_us);
            out.extend_from_slice(OK);
        } else {
            let error = format!(
                "ERR {CLOCK_SETTING} takes only the value reset, with no other setting in the command"
            );
            resp::put_error(out, &error);
        }
    }
}
