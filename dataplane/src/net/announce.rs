//! Announces and defends the node's IP address (RFC 5227).
//!
//! The configured address is used at once, without waiting for conflict detection. At start-up and whenever the link
//! comes up, the stack sends one ARP probe and two announcements. A host that has the same address answers the probe or
//! defends its address, and [`super::Stack`] counts that.

use core::net::Ipv4Addr;
use core::time::Duration;

use super::mac::MacAddress;
use super::outbox::{ArpOperation, Outbox};
use crate::backend::Instant;

/// The number of announcements (RFC 5227, 1.1: ANNOUNCE_NUM).
const ROUNDS: u8 = 2;
/// The time between announcements (ANNOUNCE_INTERVAL).
const INTERVAL: Duration = Duration::from_secs(2);
/// The minimum time between two defenses (DEFEND_INTERVAL). It prevents an endless exchange between two hosts.
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Announcements {
    own: Ipv4Addr,
    /// The remaining announcements.
    rounds: u8,
    due: Instant,
    defended: Option<Instant>,
}

impl Announcements {
    pub(super) fn new(own: Ipv4Addr, now: Instant) -> Self {
        Self { own, rounds: ROUNDS, due: now, defended: None }
    }

    /// Restarts the announcements.
    pub(super) fn again(&mut self, now: Instant) {
        (self.rounds, self.due) = (ROUNDS, now);
    }

    /// Schedules a rate-limited announcement, because another host claims the address (RFC 5227, 2.4 b).
    pub(super) fn defend(&mut self, now: Instant) {
        if self.defended.is_none_or(|before| now.saturating_sub(before) >= DEFEND_INTERVAL) {
            self.defended = Some(now);
            if self.rounds == 0 {
                (self.rounds, self.due) = (1, now);
            }
        }
    }

    pub(super) fn poll(&mut self, now: Instant, outbox: &mut Outbox) {
        let request = ArpOperation::Request;
        let ours = (MacAddress::NOBODY, self.own);
        if self.rounds == ROUNDS {
            // If the outbox is full, the next round still announces the address.
            outbox.arp(request, Ipv4Addr::UNSPECIFIED, ours, MacAddress::BROADCAST);
        }
        outbox.arp(request, self.own, ours, MacAddress::BROADCAST);
        self.rounds -= 1;
        self.due = now + INTERVAL;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (self.rounds > 0).then_some(self.due)
    }
}
