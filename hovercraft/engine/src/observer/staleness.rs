//! The threads that notice a stale observer, and report it to its sources.

use core::time::Duration;
use std::thread;

use hovercraft_health::observer::{POLL_EVERY, Reporter};

use super::connection::Connection;
use super::{Observer, sources};
use crate::admin_client::{ask_each, hex};

const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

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
