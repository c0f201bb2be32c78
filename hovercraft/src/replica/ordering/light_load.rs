//! Under a light load the leader answers, and no follower waits for news of the commit (design HC4b).
//!
//! A follower answers a hop later, and has to be told first. That pays where the leader has much to do or to send, and only there.

use core::time::Duration;

use r2p2::Instant;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::LogIndex;

use crate::entry::Request;
use crate::replica::Replica;
use crate::replier::{Favoured, ReplierPolicy};

/// Requests that wait at the leader, or for its service, under a light load.
const FEW: u64 = 16;

/// From an entry to the news of its commit, where no further entries carry that.
const NOTIFY_WITHIN: Duration = Duration::from_millis(1);

impl Replica {
    /// What [`Application::replies_are_short`](crate::application::Application::replies_are_short) says. Until it is told, no load is light.
    #[inline]
    pub fn set_short_replies(&mut self, short: bool) {
        // An aggregator tells everybody of a commit at once.
        self.ordering.may_be_light = short && self.settings.aggregators.is_empty();
    }

    /// What [`Application::long_reply_bytes`](crate::application::Application::long_reply_bytes) says (HC4d).
    #[inline]
    pub fn set_long_reply_bytes(&mut self, bytes: u32) {
        self.ordering.repliers.set_reply_bytes(bytes);
    }

    /// Which of the waiting requests this leader answers itself.
    #[inline]
    pub(super) fn favoured(&self) -> Favoured {
        let in_system = self.core.last_index().since(self.dispatch.applied())
            + u64::from(self.store.unordered());
        let is_light = self.ordering.may_be_light
            && in_system <= FEW
            && self.settings.replier_policy() == ReplierPolicy::Jbsq
            && self.dispatch.applied() >= self.ordering.repliers.furthest()
            // A read may take long, and only one node has to wait for it.
            && self.are_all_behind(self.dispatch.applied(), Request::is_write);
        match (is_light, in_system) {
            (false, _) => Favoured::Nothing,
            (true, 1) => Favoured::Anything,
            (true, _) => Favoured::Writes,
        }
    }

    /// What was ordered behind `before` needs no news of its commit, if this leader answers all of it.
    #[inline]
    pub(super) fn defer_commit_notification(&mut self, now: Instant, before: LogIndex) {
        // Without a session the same id may come again at once, and should find its last use applied everywhere (HC7c).
        let is_own = |one: &Request| one.replier == self.settings.me && one.id.session != 0;
        if self.ordering.may_be_light
            && before < self.core.last_index()
            && self.are_all_behind(before, is_own)
        {
            self.core.tell_commit_late(before, now + NOTIFY_WITHIN);
        }
    }

    /// Whether all entries behind `index` are such requests.
    fn are_all_behind(&self, index: LogIndex, is_such: impl Fn(&Request) -> bool) -> bool {
        let (older, newer) = self.core.entries(index.next(), self.core.last_index());
        let is_one = |entry: &Entry<Request>| matches!(&entry.payload, Payload::Command(one) if is_such(one));
        older.iter().all(is_one) && newer.iter().all(is_one)
    }
}
