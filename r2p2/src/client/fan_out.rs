//! Fan-out of a request to all servers, by multicast or by one unicast copy per server.
//!
//! Many networks carry no multicast, or occasionally drop a group member. Copies carry a flag, because a server must
//! know that the others have the request too. A client that may use both starts with multicast. It switches to copies
//! permanently if only those get replies.

use core::net::SocketAddr;
use core::time::Duration;

use crate::Instant;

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
}

impl Client {
    /// The destination of a request for all servers, after `tries` unanswered attempts.
    pub(super) fn everybody_at(&self, group: SocketAddr, tries: u32) -> SocketAddr {
        let may = self.config.or_copies && !self.config.servers.is_empty();
        if may && (self.fan_out.copies || tries >= GROUP_TRIES) { EVERY_SERVER } else { group }
    }

    /// Records a reply to a request that was sent to all servers `tries` times, most recently at `sent_at`.
    #[inline]
    pub(super) fn everybody_answered(&mut self, tries: u32, sent_at: Instant) {
        if !self.config.or_copies || self.fan_out.copies {
            return;
        }
        let heard = self.fan_out.group_heard_at.is_some_and(|at| at + SILENCE >= sent_at);
        if tries <= GROUP_TRIES {
            self.fan_out.group_heard_at = Some(self.now);
        } else if !heard {
            self.fan_out.copies = true;
        }
    }
}
