//! Notices that an observer does not keep up, and decides when it tells its sources.
//!
//! Time is counted in polls, so a pause of the whole process is no stall.

use core::time::Duration;

pub const POLL_EVERY: Duration = Duration::from_millis(250);

/// The polls within which an entry must be applied after a source has announced it. A problem must also last this long
/// before it is reported, which leaves time to change the source.
pub(super) const POLLS: u32 = 8;

/// The duration of those polls.
pub const STALE_AFTER: Duration = POLL_EVERY.saturating_mul(POLLS);

/// The highest applied index of any source, now and at each of the last polls.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    latest: u64,
    /// The oldest comes first.
    polled: [u64; POLLS as usize + 1],
}

impl Announcements {
    pub(super) fn record(&mut self, applied: u64) {
        self.latest = self.latest.max(applied);
    }

    pub(super) fn poll(&mut self) {
        self.polled[0] = self.latest;
        self.polled.rotate_left(1);
    }

    pub(super) fn latest(&self) -> u64 {
        self.latest
    }

    pub(super) fn overdue(&self) -> u64 {
        self.polled[0]
    }
}

/// An observer tells its sources while it has a problem, and once when that ends or its keys change.
#[derive(Debug, Default)]
pub struct Reporter {
    /// The consecutive polls with a problem.
    polls: u32,
    /// Whether the sources know that there is no problem. A previous process at this address may have left a report.
    is_cleared: bool,
}

impl Reporter {
    /// Returns whether a report is due. Call it every [`POLL_EVERY`].
    pub fn poll(&mut self, has_problem: bool, have_keys_changed: bool) -> bool {
        self.polls = if has_problem { self.polls.wrapping_add(1) } else { 0 };
        let is_news = if has_problem { self.polls.is_multiple_of(POLLS) } else { !self.is_cleared };
        let is_due = is_news || have_keys_changed;
        if is_due {
            self.is_cleared = !has_problem;
        }
        is_due
    }
}
