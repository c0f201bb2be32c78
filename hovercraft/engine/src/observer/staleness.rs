//! Notices that the observer does not keep up, and reports a stale observer to its sources.
//!
//! Time is counted in polls, so a pause of the whole process is no stall.

use core::time::Duration;
use std::thread;

use super::connection::Connection;
use super::{Observer, sources};
use crate::admin_client::{ask_each, hex};

const POLL_EVERY: Duration = Duration::from_millis(250);

/// The polls within which an entry must be applied after a source has announced it. A problem must also last this long
/// before it is reported, which leaves time to change the source.
const POLLS: u32 = 8;

/// The time that goes with [`POLLS`].
pub(super) const STALE_AFTER: Duration = POLL_EVERY.saturating_mul(POLLS);

const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest reported reason, in characters.
const REASON_MAX: usize = 400;

/// Keeps `State::overdue` current.
pub(super) fn watch(observer: &Observer) {
    // The sources' highest index at each of the last polls.
    let mut announced = [0; POLLS as usize];
    loop {
        thread::sleep(POLL_EVERY);
        let mut state = observer.state();
        state.overdue = core::mem::replace(&mut announced[0], state.source_applied);
        announced.rotate_left(1);
    }
}

/// Tells the sources while the observer is stale or its snapshots fail, and once when that ends or its keys change.
pub(super) fn report(observer: &Observer) {
    // A previous process at this address may have left a report.
    let (mut polls, mut is_reported) = (0_u32, true);
    let mut keys = observer.keys();
    loop {
        thread::sleep(POLL_EVERY);
        let reason = observer.staleness().or_else(|| observer.plan.execution.snapshots.open());
        polls = if reason.is_some() { polls.wrapping_add(1) } else { 0 };
        let is_due = if reason.is_some() { polls.is_multiple_of(POLLS) } else { is_reported };
        let previous = core::mem::replace(&mut keys, observer.keys());
        if !is_due && previous == keys {
            continue;
        }
        is_reported = reason.is_some();
        let mut fields = field("observer", &observer.options.address.to_string());
        fields.extend(
            reason.map(|it| field("stale", &String::from_iter(it.chars().take(REASON_MAX)))),
        );
        ask_each(&sources::addresses(observer), |&address| {
            // A source records the report even if it refuses the request.
            Ok(Connection::open(observer, address, &fields, REPORT_TIMEOUT).is_ok())
        });
    }
}

fn field(name: &str, text: &str) -> String {
    format!("&{name}={}", hex::digits(text.as_bytes()))
}
