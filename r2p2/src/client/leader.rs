//! Without multicast, a short request goes only to the leader, whose append carries it to the followers (design HC6e).
//!
//! Invariants:
//! - L1. Only a first attempt goes to the leader alone. A retry goes to all servers, so a wrong guess costs one retry.
//! - L2. A server counts as that leader only if it has said so itself. That proves a path in both directions, and that
//!   its appends carry such requests.
//! - L3. The client forgets a leader that has missed [`MISSES_MAX`] requests in a row, and asks for the members again.

use core::net::SocketAddr;

use super::requests::Open;
use super::{Client, EVERY_SERVER, Mode};
use crate::members::{LEADER_ONLY_MAX, MemberList};

/// L3. Random loss rarely causes so many.
const MISSES_MAX: u8 = 3;

/// What the client knows about the leader that takes short requests.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Leader {
    pub(super) is_wanted: bool,
    /// Its index among the servers.
    pub(super) server: Option<usize>,
    /// The requests to it that have needed a retry since one did not.
    pub(super) misses: u8,
}

impl Client {
    /// Sends each replicated request of up to [`LEADER_ONLY_MAX`] bytes only to the leader, if that leader offers it.
    ///
    /// It has an effect only on a client with sessions that sends copies to [`EVERY_SERVER`], has no middlebox, and
    /// [asks for the members](super::ClientConfig::members_every).
    pub fn send_short_requests_to_leader(&mut self) {
        let config = &self.config;
        self.leader.is_wanted = config.mode == Mode::Session
            && config.group == Some(EVERY_SERVER)
            && config.middleboxes.is_empty();
    }

    /// The index of the server that gets this request's first attempt in place of all servers.
    #[inline(always)]
    pub(super) fn leader_for(&self, open: &Open) -> Option<usize> {
        self.leader.server.filter(|_| {
            open.body.len() <= LEADER_ONLY_MAX && open.policy.is_replicated() && !open.closes
        })
    }

    /// The destination of a request's first attempt, and the index of that server.
    #[inline(always)]
    pub(super) fn first_destination(&self, open: &Open) -> (SocketAddr, Option<usize>) {
        match self.leader_for(open) {
            Some(server) => (self.config.servers[server], Some(server)),
            None => self.destination(open.policy, 0),
        }
    }

    /// Notes that the server at this index has called itself the leader (L2).
    pub(super) fn follow_leader(&mut self, server: usize) {
        if self.leader.is_wanted {
            (self.leader.server, self.leader.misses) = (Some(server), 0);
        }
    }

    /// Learns from a server's reply to a query for the members (L2).
    pub(super) fn note_leader_in(&mut self, list: &MemberList, from: SocketAddr) {
        let Some(server) = self.config.servers.iter().position(|&it| it == from) else { return };
        if list.takes_short_requests() {
            self.follow_leader(server);
        } else {
            self.leader.server.take_if(|leader| *leader == server);
        }
    }

    /// Notes the retry of a request that this server has neither answered nor refused (L3).
    pub(super) fn note_missed_by(&mut self, server: Option<usize>) {
        if server.is_none() || server != self.leader.server {
            return;
        }
        self.leader.misses += 1;
        if self.leader.misses == MISSES_MAX {
            self.leader.server = None;
            self.contacts.hurry(self.now, self.config.retry_after);
        }
    }
}
