//! The output scheduler: messages between nodes leave at once, and long replies wait for the link (design HC20e).
//!
//! Appends, heartbeats and replies share a node's link, whose queue has no priorities. The scheduler keeps that queue
//! short. It gives the application half a limit in bytes, at which that half stops sending and takes no more commands.
//! A slow link thus looks like a slow service, and replier selection and admission control apply to it (HC4, HC20a).
//!
//! ```text
//!   application half ── bytes sent ──► scheduler ── probe ──► another member
//!                    ◄──── limit ─────           ◄── echo ───
//! ```
//!
//! `link.rs` derives the limit from the echoes. The probes are the short ones of HC27d. A member of an earlier release
//! answers them without the time of their arrival. The whole round trip then counts as this node's delay.

use core::time::Duration;

use r2p2::Instant;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use super::{Replica, Settings, Stage};
use crate::log_time::micros;
use crate::wire::{FULL_LINK, Notice, PROGRESS, TIMED_PROBES};

mod link;

use link::{Echo, Link};

/// A follower's reply is awaited for this many maximum election timeouts. Its service may hang.
const AWAITED_FOR: u32 = 4;

/// The state of the scheduler.
#[derive(Clone, Debug)]
pub(super) struct Scheduler {
    link: Link,
    /// Until when a follower's report of its full link holds, and when this node may send the next one.
    reported_full_until: Instant,
    report_at: Instant,
    /// On a full link: when this leader next orders requests, and whether some wait for that.
    order_at: Instant,
    defers_ordering: bool,
}

impl Scheduler {
    pub(super) fn new(settings: &Settings, now: Instant) -> Self {
        // Echoes for an earlier run of this node must not match.
        let number = TIMED_PROBES | settings.seed >> 3;
        let link = Link::new(settings.election_timeout_max, number, now);
        Self {
            link,
            reported_full_until: Instant::ZERO,
            report_at: now,
            order_at: now,
            defers_ordering: false,
        }
    }

    #[inline]
    pub(super) fn deadlines(&self, or: &mut impl FnMut(Option<Instant>)) {
        or(self.link.deadline());
        or(self.defers_ordering.then_some(self.order_at));
    }

    /// Whether replies have recently waited for the link of this node, or of one of its followers.
    #[inline]
    pub(super) fn are_links_full(&self, now: Instant) -> bool {
        self.link.is_full(now) || now < self.reported_full_until
    }

    /// Whether this node has sent a reply that is long enough to be paced.
    pub(super) fn has_long_replies(&self) -> bool {
        self.link.sent() > 0
    }

    /// The time between two appends, or two reports of the applied index. It is zero unless the link has a standing
    /// queue, in which every such message takes the place of replies.
    #[inline(always)]
    pub(super) fn batching_interval(&self, now: Instant) -> Duration {
        if self.link.has_standing_queue(now) { self.link.target() } else { Duration::ZERO }
    }

    /// Whether a leader should order its waiting requests now.
    pub(super) fn may_order(&mut self, now: Instant) -> bool {
        let interval = self.batching_interval(now);
        self.defers_ordering = now < self.order_at && !interval.is_zero();
        if !self.defers_ordering {
            self.order_at = now + interval;
        }
        !self.defers_ordering
    }

    pub(super) fn times_full(&self) -> u64 {
        self.link.times_full
    }
}

impl Replica {
    /// The total of [`Application::link_bytes`](crate::application::Application::link_bytes) at which the application
    /// half must wait. Pass each new value to
    /// [`Application::set_link_limit`](crate::application::Application::set_link_limit).
    #[inline]
    #[must_use]
    pub fn link_limit(&self) -> u64 {
        if self.is_silenced() { u64::MAX } else { self.scheduler.link.limit() }
    }

    /// Reports a new value of [`Application::link_bytes`](crate::application::Application::link_bytes). Those replies
    /// must have been passed to the network.
    ///
    /// # Panics
    ///
    /// If the value is lower than an earlier one.
    pub fn set_link_bytes(&mut self, now: Instant, bytes: u64) {
        self.scheduler.link.set_sent(now, bytes);
        self.advance_link(now);
    }

    pub(super) fn tick_scheduler(&mut self, now: Instant) {
        if self.scheduler.link.deadline().is_some_and(|at| at <= now) {
            self.advance_link(now);
        }
        if self.scheduler.defers_ordering && self.scheduler.order_at <= now {
            // No packet may come to end another burst.
            self.scheduler.defers_ordering = false;
            self.end_burst(now);
        }
    }

    /// Updates the limit, and sends the probe that is due.
    fn advance_link(&mut self, now: Instant) {
        let due = self.scheduler.link.advance(now, self.dispatch.applied());
        self.report_full_link(now);
        let Some(number) = due else { return };
        let all = self.members_that_echo();
        if all.is_empty() {
            return self.scheduler.link.remove_limit();
        }
        let probe = Notice::Probe { number, is_long: false, is_narrow: false };
        for member in all.iter() {
            self.send_notice(now, member, probe);
        }
    }

    /// As follower, tells the leader that replies wait here.
    fn report_full_link(&mut self, now: Instant) {
        if self.scheduler.link.is_full(now)
            && now >= self.scheduler.report_at
            && let Some(leader) = self.core.leader().filter(|&it| it != self.settings.me)
        {
            self.scheduler.report_at = now + self.sample_interval();
            let report = Notice::Probe { number: FULL_LINK, is_long: false, is_narrow: false };
            self.send_notice(now, leader, report);
        }
    }

    fn members_that_echo(&self) -> NodeSet {
        if self.membership.stage() != Stage::Member || self.is_silenced() {
            return NodeSet::EMPTY;
        }
        let others =
            self.core.configuration().electorate().without(NodeSet::only(self.settings.me));
        self.membership.that_understand(PROGRESS, others)
    }

    /// Notes a follower's report that its link is full.
    pub(super) fn on_full_link(&mut self, now: Instant) {
        self.scheduler.reported_full_until = now + self.settings.election_timeout_max;
    }

    /// Answers the probe of another member's scheduler.
    pub(super) fn on_link_probe(&mut self, now: Instant, from: NodeId, number: u64) {
        self.send_notice(now, from, Notice::TimedEcho { number, arrival_us: micros(now).max(1) });
    }

    /// Handles an echo. That of an earlier release has no time.
    pub(super) fn on_link_echo(
        &mut self,
        now: Instant,
        from: NodeId,
        number: u64,
        arrival_us: Option<u64>,
    ) {
        let arrival_us = arrival_us.unwrap_or(micros(now));
        self.scheduler.link.on_echo(now, Echo { from, number, arrival_us });
        self.advance_link(now);
    }

    /// Whether the reply of the entry at `index` waits for a full link. A retry would only cause a second one.
    pub(super) fn is_reply_queued(&self, now: Instant, index: LogIndex) -> bool {
        if !self.scheduler.are_links_full(now) || !self.leads() {
            return false;
        }
        let Some(Payload::Command(request)) = self.core.entry(index).map(|it| it.payload) else {
            return false;
        };
        if request.id.session == 0 {
            // Such a reply expires while it waits (HC3).
            return false;
        }
        if request.replier == self.settings.me {
            let link = &self.scheduler.link;
            return index > self.dispatch.applied()
                || (link.is_full(now) && index >= link.confirmed_index);
        }
        // A follower's report of its applied index waits behind its replies.
        let replier = self.followers().find(|peer| peer.member.id == request.replier);
        let age = Duration::from_micros(self.log_time_us(now).saturating_sub(request.stamp_us));
        replier.is_some_and(|peer| peer.will_apply(index.next()))
            && age < self.settings.election_timeout_max * AWAITED_FOR
    }
}
