//! Intake: turns client packets into complete requests, which wait in the body store until the leader orders them.
//!
//! | file | job |
//! |---|---|
//! | `access.rs` | client authentication and access lists (HC16) |
//! | `admission.rs` | the checks of all request packets, and requests of one packet |
//! | `body_writer.rs` | copies a session's new request into the store |
//! | `continuation.rs` | the later packets of a long request |
//! | `packets.rs` | other packets: parsing, reassembly, queries and refusals (HC6d, HC10) |
//! | `duplicates.rs` | early detection of retries and network duplicates (HC7c, HC7d) |
//! | `forwarding.rs` | requests that reached only a follower |
//! | `detours.rs` | clients that the leader or a replier cannot exchange packets with (HC27c) |
//! | `overload.rs` | admission control by queueing delay, and cancellations (HC20) |
//! | `own_entries.rs` | entries that the leader appends without a request |
//! | `middleboxes.rs` | load reports to middleboxes (HC10) |
//! | `discovery.rs` | member lists for clients (HC13) |
//! | `announce.rs` | notifications of a new leader for clients (HC19d) |
//! | `deaf_leader.rs` | leadership transfer when client multicast does not reach the leader |
//!
//! A new session request is copied from its packet into the store. A retry, or a request that must be forwarded or
//! refused, is first built as a message and checked by `duplicates.rs`. Every body enters through `Store::admit`.

use core::net::SocketAddr;

use r2p2::Instant;
use r2p2::buffer::Pool;
use r2p2::reassembly::Reassembly;
use r2p2::request_id::RequestId;

use super::{Replica, Settings};
use crate::forwards::Forwards;
use crate::limits::Limits;
use crate::totals::Refusals;

mod access;
mod access_lists;
mod admission;
mod announce;
mod body_writer;
mod continuation;
mod deaf_leader;
mod detours;
mod discovery;
mod duplicates;
mod forwarding;
mod middleboxes;
mod overload;
pub(super) mod own_entries;
mod packets;
#[cfg(test)]
pub(super) mod test_hooks;

use access::{AccessControl, AccessCounters};
pub use access_lists::AccessError;
pub(super) use access_lists::LISTS;
use deaf_leader::DeafLeader;
use detours::Detours;
pub(super) use duplicates::kind_of;
use middleboxes::Middleboxes;
use overload::Overload;
pub use packets::Arrival;

/// The state of intake.
#[derive(Clone, Debug)]
pub(super) struct Intake {
    access: AccessControl,
    /// Partial requests from clients.
    reassembly: Reassembly,
    /// Partial requests that followers forward.
    forwards: Forwards,
    overload: Overload,
    middleboxes: Middleboxes,
    deaf_leader: DeafLeader,
    detours: Detours,
    /// When the last network duplicate of the latest standard R2P2 write must have arrived. A sleeping driver polls
    /// once more at that time, so that it can recognise the next such write as new (HC7c).
    copies_end: Option<Instant>,
    /// Standard R2P2 requests that were dropped as network duplicates (HC7c).
    copies_dropped: u64,
    /// Until when a part of the sessionless IDs is reserved for requests that open a session (HC7c).
    reserves_ids_until: Instant,
    /// The last client that used a session of another cluster.
    foreign_client: Option<SocketAddr>,
    refusals: Refusals,
}

/// A read-only view of [`Intake`] for status reports.
pub(super) struct View<'a> {
    pub(super) reassembly: &'a Reassembly,
    pub(super) forwards: &'a Forwards,
    pub(super) refusals: &'a Refusals,
    pub(super) access: &'a AccessCounters,
    pub(super) copies_dropped: u64,
    pub(super) cancelled: u64,
}

impl Intake {
    pub(super) fn new(settings: &Settings, now: Instant) -> Self {
        Self {
            access: AccessControl::new(settings),
            reassembly: Reassembly::new(settings.reassembly(), settings.seed),
            forwards: Forwards::new(settings.reassembly_max),
            overload: Overload::default(),
            middleboxes: Middleboxes::default(),
            deaf_leader: DeafLeader::new(now),
            detours: Detours::new(settings),
            copies_end: None,
            copies_dropped: 0,
            reserves_ids_until: Instant::ZERO,
            foreign_client: None,
            refusals: Refusals::default(),
        }
    }

    /// Whether an access list restricts clients (HC16).
    #[inline]
    pub(super) fn checks_access(&self) -> bool {
        self.access.closed
    }

    /// Whether admission control has refused requests for long enough to report it.
    #[inline]
    pub(super) fn is_overload_reported(&self) -> bool {
        self.overload.is_reported()
    }

    /// The number of client hosts that have a detour (HC27c).
    pub(super) fn rerouted_hosts(&self) -> u32 {
        self.detours.active
    }

    /// Whether a detour or a retry may affect the choice of a replier.
    #[inline]
    pub(super) fn affects_ordering(&self) -> bool {
        self.detours.affect_ordering()
    }

    /// Whether this node has recently seen a retry of the request (HC27c).
    pub(super) fn is_retried(&mut self, id: &RequestId) -> bool {
        self.detours.is_retried(id)
    }

    /// Notes that a retry waits to be ordered, whose replier must be recorded (HC27c).
    pub(super) fn expect_entry_of_retry(&mut self) {
        self.detours.awaits_entry = true;
    }

    /// Counts a request that was dropped as a network duplicate.
    #[inline]
    pub(super) fn count_network_duplicate(&mut self) {
        self.copies_dropped += 1;
    }

    /// Notes that network duplicates of a standard R2P2 request can arrive until `end`.
    #[inline]
    pub(super) fn expect_copies_until(&mut self, end: Instant) {
        self.copies_end = Some(end);
    }

    /// Applies new limits to reassembly.
    #[inline]
    pub(super) fn set_limits(&mut self, limits: &Limits) {
        self.reassembly.set_body_max(limits.request_max as usize);
        self.reassembly.set_extended_ttl(limits.unordered_expiry);
    }

    /// Called at the end of each burst of a cluster member.
    #[inline]
    pub(super) fn end_burst(&mut self, now: Instant) {
        self.deaf_leader.end_burst(now);
    }

    /// Drops expired partial requests.
    #[inline(always)]
    pub(super) fn expire(&mut self, now: Instant, pool: &mut Pool) {
        self.copies_end = self.copies_end.filter(|&end| end > now);
        self.reassembly.expire(now, pool);
        self.forwards.expire(now, pool);
    }

    /// The state that status reports read.
    #[inline]
    pub(super) fn view(&self) -> View<'_> {
        View {
            reassembly: &self.reassembly,
            forwards: &self.forwards,
            refusals: &self.refusals,
            access: &self.access.counters,
            copies_dropped: self.copies_dropped,
            cancelled: self.overload.cancelled,
        }
    }
}

impl Replica {
    /// Passes each deadline of intake to `or`.
    #[inline(always)]
    pub(super) fn intake_deadlines(&self, or: &mut impl FnMut(Option<Instant>)) {
        or(self.middleboxes_deadline());
        or(self.intake.copies_end);
        let reassembly = &self.intake.reassembly;
        if !reassembly.is_empty() {
            or(reassembly.ask_deadline().filter(|_| self.asks_clients()));
            or(reassembly.deadline());
        }
    }
}
