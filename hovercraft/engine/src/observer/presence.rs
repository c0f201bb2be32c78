//! Tells the sources that this observer runs, and relays the reports of the observers that follow it.

use core::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft_health::known_observers::{KnownObserver, REPORT_EVERY};
use hovercraft_health::observer::POLL_EVERY;

use super::connection::Connection;
use super::staleness::REPORT_TIMEOUT;
use super::{Observer, sources};
use crate::admin_client::ask_each;
use crate::shipping::{Shipping, known};

/// The announcer thread. Every request carries this observer's own report, but a working stream needs no requests.
pub(super) fn announce(observer: &Observer, shipping: &Shipping) {
    let (mut sent, mut sent_at) = (Vec::new(), Instant::now());
    loop {
        thread::sleep(POLL_EVERY);
        let current = shipping.observers.register().lasting();
        if sent != current || sent_at.elapsed() >= REPORT_EVERY {
            (sent, sent_at) = (current, Instant::now());
            ask_each(&sources::addresses(observer), |&source| {
                send(observer, shipping, source);
                Ok(())
            });
        }
    }
}

fn send(observer: &Observer, shipping: &Shipping, source: SocketAddr) {
    let mut followers = shipping.observers.record().observers;
    followers.retain(KnownObserver::is_connected);
    let relayed = known::encode(&followers).map(|some| format!("&relayed={some}"));
    for fields in relayed.chain(followers.is_empty().then(String::new)) {
        // A source records the report even if it refuses the request.
        let _ = Connection::open(observer, source, &fields, REPORT_TIMEOUT);
    }
}
