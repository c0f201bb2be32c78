//! Fan-out of a request to all servers, by multicast or by one unicast copy per server.
//!
//! Many networks carry no multicast, or occasionally drop a group member. Copies carry a flag, because a server must
//! know that the others have the request too. A client that may use both starts with multicast. It switches to copies
//! permanently if only those get replies. The attempts of requests that end without a reply count for the next ones,
//! because a request may time out before it has made enough attempts of its own.

use core::net::SocketAddr;
use core::time::Duration;

use crate::Instant;
use crate::table::Place;

use super::Client;
use super::config::EVERY_SERVER;

/// Number of multicast attempts before falling back to copies, if both are allowed.
const GROUP_TRIES: u32 = 2;

/// Multicast counts as failed only after this long without any reply, so that late replies do not trigger the fallback.
const SILENCE: Duration = Duration::from_millis(50);

/// Which fan-out method works.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FanOut {
    /// Only copies are answered.
    copies: bool,
    /// When an answer last came to what was sent by the group alone.
    group_heard_at: Option<Instant>,
    /// The unanswered attempts of the requests that have ended since the last reply.
    earlier_tries: u32,
}

impl Client {
    /// The destination of a request for all servers, after `tries` unanswered attempts.
    pub(super) fn everybody_at(&self, group: SocketAddr, tries: u32) -> SocketAddr {
        let may = self.config.or_copies && !self.config.servers.is_empty();
        let tries = tries.saturating_add(self.fan_out.earlier_tries);
        if may && (self.fan_out.copies || tries >= GROUP_TRIES) { EVERY_SERVER } else { group }
    }

    /// Notes that a request ends without a reply.
    pub(super) fn note_unanswered(&mut self, place: Place) {
        let open = self.requests.get(place);
        if open.sent_to.is_none() && !open.refused && open.heard_at.is_none() {
            let earlier_tries = &mut self.fan_out.earlier_tries;
            *earlier_tries = earlier_tries.saturating_add(open.silent_tries());
        }
    }

    /// Records a reply to a request that was sent to all servers `tries` times, most recently at `sent_at`.
    #[inline]
    pub(super) fn everybody_answered(&mut self, tries: u32, sent_at: Instant) {
        if !self.config.or_copies || self.fan_out.copies {
            return;
        }
        let tries = tries.saturating_add(core::mem::take(&mut self.fan_out.earlier_tries));
        let heard = self.fan_out.group_heard_at.is_some_and(|at| at + SILENCE >= sent_at);
        if tries <= GROUP_TRIES {
            self.fan_out.group_heard_at = Some(self.now);
        } else if !heard {
            self.fan_out.copies = true;
        }
    }
}
