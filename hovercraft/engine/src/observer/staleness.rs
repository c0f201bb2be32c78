//! The threads that notice a stale observer, and report it to its sources.

use core::time::Duration;
use std::thread;

use hovercraft_health::observer::{POLL_EVERY, Reporter};

use super::connection::{Connection, own_address};
use super::{Observer, sources};
use crate::admin_client::{ask_each, hex};

pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest reported reason, in characters.
const REASON_MAX: usize = 400;

/// The monitor thread. Unlike the reporter, it never waits for a source.
pub(super) fn watch(observer: &Observer) {
    loop {
        thread::sleep(POLL_EVERY);
        observer.state().feed.on_poll();
    }
}

/// The reporter thread. Failing snapshots are reported like staleness.
pub(super) fn report(observer: &Observer) {
    let (mut reporter, mut keys) = (Reporter::default(), observer.keys());
    loop {
        thread::sleep(POLL_EVERY);
        let reason = observer.staleness().or_else(|| observer.plan.execution.snapshots.open());
        let previous = core::mem::replace(&mut keys, observer.keys());
        if !reporter.poll(reason.is_some(), previous != keys) {
            continue;
        }
        let stale =
            reason.map(|it| field("stale", &String::from_iter(it.chars().take(REASON_MAX))));
        ask_each(&sources::addresses(observer), |&address| {
            let own = field("observer", &own_address(observer, address).to_string());
            let fields = own + stale.as_deref().unwrap_or_default();
            // A source records the report even if it refuses the request.
            Ok(Connection::open(observer, address, &fields, REPORT_TIMEOUT).is_ok())
        });
    }
}

fn field(name: &str, text: &str) -> String {
    format!("&{name}={}", hex::digits(text.as_bytes()))
}
