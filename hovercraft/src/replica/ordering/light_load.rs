//! Under a light load the leader replies itself, so no follower waits for a commit notification (design HC4b).
//!
//! A follower must learn of the commit first, so it replies one hop later. That pays off only when the leader has much
//! to execute or to send.

use core::time::Duration;

use r2p2::Instant;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::LogIndex;

use crate::entry::Request;
use crate::replica::Replica;
use crate::replier::{Favoured, ReplierPolicy};

/// The load is light up to this many requests that are unordered or unapplied at the leader.
const FEW: u64 = 16;

/// The longest delay of a commit notification when no later append carries it.
const NOTIFY_WITHIN: Duration = Duration::from_millis(1);

impl Replica {
    /// Sets the value of [`Application::replies_are_short`](crate::application::Application::replies_are_short). Until
    /// this is called, no load counts as light.
    #[inline]
    pub fn set_short_replies(&mut self, short: bool) {
        // An aggregator notifies all members of a commit at once.
        self.ordering.may_be_light = short && self.settings.aggregators.is_empty();
    }

    /// Sets the value of [`Application::long_reply_bytes`](crate::application::Application::long_reply_bytes) (HC4d).
    #[inline]
    pub fn set_long_reply_bytes(&mut self, bytes: u32) {
        self.ordering.repliers.set_reply_bytes(bytes);
    }

    /// Which of the waiting requests this leader answers itself.
    #[inline(always)]
    pub(super) fn favoured(&self) -> Favoured {
        let in_system = self.core.last_index().since(self.dispatch.applied())
            + u64::from(self.store.unordered());
        let is_light = self.ordering.may_be_light
            && in_system <= FEW
            && self.settings.replier_policy() == ReplierPolicy::Jbsq
            && self.dispatch.applied() >= self.ordering.repliers.furthest()
            // A read may take long, and only one node has to wait for it.
            && (self.dispatch.applied() == self.core.last_index()
                || self.are_all_behind(self.dispatch.applied(), Request::is_write));
        match (is_light, in_system) {
            (false, _) => Favoured::Nothing,
            (true, 1) => Favoured::Anything,
            (true, _) => Favoured::Writes,
        }
    }

    /// Delays the commit notification for the entries after `before`, if this leader is the replier of all of them.
    #[inline(always)]
    pub(super) fn defer_commit_notification(&mut self, now: Instant, before: LogIndex) {
        // A sessionless ID may be reused at once, and its last use should be applied on every node by then (HC7c).
        let is_own = |one: &Request| one.replier == self.settings.me && one.id.session != 0;
        // On a full link, a notification of its own would take the place of replies (HC20e).
        let delay = match self.ordering.may_be_light {
            true => NOTIFY_WITHIN,
            false => 3 * self.scheduler.batching_interval(now),
        };
        if !delay.is_zero()
            && before < self.core.last_index()
            && self.are_all_behind(before, is_own)
            && !(self.machine.exists() && self.membership.others_have_listeners())
        {
            self.core.tell_commit_late(before, now + delay);
        }
    }

    /// Whether all entries after `index` are requests that satisfy `is_such`.
    #[inline(always)]
    fn are_all_behind(&self, index: LogIndex, is_such: impl Fn(&Request) -> bool) -> bool {
        let (older, newer) = self.core.entries(index.next(), self.core.last_index());
        let is_one = |entry: &Entry<Request>| matches!(&entry.payload, Payload::Command(one) if is_such(one));
        older.iter().all(is_one) && newer.iter().all(is_one)
    }
}
