//! The proxy's heartbeat. It reports measurements, and its reply brings client IDs, the cluster's date and the other
//! proxies' Sentinel addresses.

use std::mem;
use std::net::SocketAddr;
use std::time::Instant;

use redis_machine::peers::{self, CLOCK_SETTING, DOWN_AFTER, ID_BLOCK};
use redis_machine::resp::{Value, integer};
use redis_machine::rules;
use redis_machine::statistics::Total;
use stdio::eprintln;

use super::{BEAT, Door};
use crate::connection::Connection;
use crate::sentinel::{Sentinel, Session};
use crate::statistics;

pub(super) const HEARTBEAT: &str = "heartbeat";

/// The clocks disagree if they differ by more than this in several heartbeats in a row. One is not enough, because a
/// delayed request makes the cluster's date seem ahead.
const CLOCK_TOLERANCE_MS: i64 = 1_000;
const CLOCK_HEARTBEATS: u32 = 3;
/// The warning is repeated after this many heartbeats.
const CLOCK_REMINDER: u32 = 3_600;

#[derive(Debug, Default)]
pub(super) struct Heartbeat {
    sent_at: Option<Instant>,
    /// The cluster has assigned IDs since it last registered the proxy.
    has_ids: bool,
    /// Consecutive heartbeats in which the clocks disagreed.
    disagreements: u32,
    was_in_contact: bool,
}

impl Door {
    /// The cluster has registered the proxy under a new name. The first heartbeat shares its job with the query about
    /// users, so the proxy has its IDs before it accepts a client.
    pub(super) fn restart_heartbeat(&mut self) {
        self.heartbeat.has_ids = false;
        self.send_heartbeat();
    }

    pub(super) fn send_heartbeat(&mut self) {
        if self.house.rules < rules::OF_VERSION_1 || self.control.awaits(HEARTBEAT) {
            return;
        }
        let wants_ids = !self.heartbeat.has_ids || self.ids % ID_BLOCK > ID_BLOCK / 2;
        let last_id = if wants_ids { self.ids.to_string() } else { String::new() };
        let announcement = if self.refuses_clients() {
            peers::REFUSING.to_owned()
        } else {
            self.house.sentinel.as_ref().map(Sentinel::announcement).unwrap_or_default()
        };
        let report = statistics::take_report();
        let step = [peers::HEARTBEAT, &report, announcement.as_bytes(), last_id.as_bytes()];
        self.control.send(HEARTBEAT, &step, true);
        self.heartbeat.sent_at = Some(Instant::now());
    }

    pub(super) fn on_heartbeat(&mut self, reply: &Value) {
        let [first_id, ahead_ms, announcements @ ..] = reply.elements() else { return };
        if let Some(first_id @ 1..) = integer(first_id.bytes()) {
            (self.ids, self.heartbeat.has_ids) = (first_id.unsigned_abs(), true);
        }
        self.compare_clocks(integer(ahead_ms.bytes()).unwrap_or(0));
        let sent_at = self.heartbeat.sent_at;
        // A late reply says little about the present.
        if sent_at.is_some_and(|at| at.elapsed() > BEAT) {
            self.send_heartbeat();
        }
        // Without a confirmation, the Sentinel port stops naming this proxy.
        let sent_at = sent_at.filter(|_| !self.refuses_clients());
        let (Some(sentinel), Some(sent_at)) = (&mut self.house.sentinel, sent_at) else {
            return;
        };
        let before = sentinel.announcement();
        let changes =
            sentinel.confirm(sent_at, Instant::now(), announcements.iter().map(Value::bytes));
        if !changes.is_empty() && self.heartbeat.was_in_contact {
            for (id, Connection { conversation: talk, .. }) in &mut self.connections {
                let Some(session) = &talk.sentinel else { continue };
                changes
                    .iter()
                    .for_each(|change| session.notify(sentinel, change, &mut talk.output));
                self.stirred.push(*id);
            }
        }
        // A proxy that starts next must find the new master's epoch.
        if sentinel.announcement() != before {
            self.send_heartbeat();
        }
    }

    fn compare_clocks(&mut self, ahead_ms: i64) {
        let disagreements = &mut self.heartbeat.disagreements;
        if (-CLOCK_TOLERANCE_MS..=CLOCK_TOLERANCE_MS).contains(&ahead_ms) {
            if mem::take(disagreements) >= CLOCK_HEARTBEATS {
                eprintln!(
                    "hovercraft-redis: the cluster's date agrees with this machine's clock again"
                );
            }
            return;
        }
        *disagreements = disagreements.saturating_add(1);
        let seconds = (ahead_ms.unsigned_abs() + 500) / 1_000;
        match *disagreements % CLOCK_REMINDER {
            CLOCK_HEARTBEATS if ahead_ms > 0 => eprintln!(
                "hovercraft-redis: warning: the cluster's date is {seconds} s ahead of this machine's clock, so keys \
                 with an absolute expiry time expire early. Correct the clocks of all proxies. If the date is still \
                 ahead, send CONFIG SET {CLOCK_SETTING} reset"
            ),
            CLOCK_HEARTBEATS => eprintln!(
                "hovercraft-redis: warning: this machine's clock is {seconds} s ahead of another proxy's. Correct \
                 the wrong clock. If this proxy is ever the only one, the cluster's date jumps ahead and keys expire"
            ),
            _ => {}
        }
    }

    /// Follows the state of the connection to the cluster. Call this in every iteration.
    pub(super) fn follow_contact(&mut self, now: Instant) {
        let Some(sentinel) = &self.house.sentinel else { return };
        let is_in_contact = sentinel.is_in_contact(now);
        if mem::replace(&mut self.heartbeat.was_in_contact, is_in_contact) && !is_in_contact {
            eprintln!(
                "hovercraft-redis: the proxy has been unable to serve for {DOWN_AFTER:?}, so Sentinel clients are turned \
                 away until it can"
            );
            // V1. A subscriber sends no command at which it could be closed.
            for (id, Connection { conversation: talk, .. }) in &mut self.connections {
                if talk.sentinel.as_ref().is_some_and(|session| session.is_subscribed()) {
                    talk.is_over = true;
                    self.stirred.push(*id);
                }
            }
        }
    }

    /// The clients that are not on the Sentinel port.
    pub(super) fn count_clients(&self) -> u64 {
        let sessions = self.house.sentinel.as_ref().map_or(0, Sentinel::sessions);
        self.connections.len().saturating_sub(sessions) as u64
    }
}

/// Prepares a new connection. `sentinel` is given if it came through the Sentinel port.
pub(super) fn welcome(mut one: Connection, sentinel: Option<&Sentinel>) -> Connection {
    let talk = &mut one.conversation;
    match (sentinel, one.addresses[1].parse::<SocketAddr>()) {
        (None, _) => statistics::count(Total::Connections, 1),
        (Some(sentinel), Ok(local)) => {
            talk.sentinel = Some(Box::new(Session::new(sentinel, talk.id, local.ip())));
        }
        (Some(_), Err(_)) => talk.is_over = true,
    }
    one
}
