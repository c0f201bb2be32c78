//! Changes of the replicated configuration that keep the members: limits (design HC7a) and admin addresses.
//!
//! Invariant: the tables at any index fit the limits at that index, because a snapshot is read under those limits.

use core::net::SocketAddr;

use r2p2::Instant;
use r2p2::buffer::Pool;
use raft_core::entry::Configuration;
use raft_core::ids::NodeId;
use thiserror::Error;

use super::addresses::newest_configuration;
use crate::limits::{LimitError, Limits};
use crate::replica::{Replica, is_leader};
use crate::wire::GroupConfig;

/// Why a configuration was not appended.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum ReconfigureError {
    /// Only the leader can append a configuration.
    #[error("this node is not the leader")]
    NotLeader,
    /// Only one configuration change can be in progress.
    #[error("another change is in progress")]
    Busy,
    /// The limits contradict each other.
    #[error(transparent)]
    Invalid(#[from] LimitError),
    /// A limit is below what the cluster needs now.
    #[error("limits.{field} must be at least {least}, because {reason}")]
    TooLow {
        /// The name of the limit.
        field: &'static str,
        /// The lowest value that is accepted now.
        least: u64,
        /// What needs that value.
        reason: &'static str,
    },
    /// The leader's buffers cannot hold the longest request.
    #[error(
        "limits.request_max does not fit the leader's buffers: raise resources.reassembly_bytes and restart the nodes one by one first"
    )]
    RequestTooLong,
}

impl Replica {
    /// The limits in force: those of the last configuration that was applied.
    #[must_use]
    pub fn limits(&self) -> Limits {
        *self.dispatch.limits()
    }

    /// Appends a configuration with these limits, unless the log has it. Returns whether they are in force. Call this
    /// again until they are.
    ///
    /// A cluster that follows the first release's rules for standard R2P2 clients keeps them until
    /// [`Self::take_newer_rules`].
    ///
    /// # Errors
    ///
    /// [`ReconfigureError`].
    pub fn change_limits(
        &mut self,
        now: Instant,
        wanted: &Limits,
    ) -> Result<bool, ReconfigureError> {
        if !self.leads() {
            return Err(ReconfigureError::NotLeader);
        }
        let newest = self.core.configuration();
        let wanted = wanted.under_rules_of(&newest.data.limits);
        if wanted == newest.data.limits {
            return Ok(newest.epoch <= self.dispatch.dispatched());
        }
        wanted.check()?;
        self.check_fit(&wanted)?;
        self.reconfigure(now, |data| data.limits = wanted).map(|()| false)
    }

    /// Appends a configuration in which a member has another admin address.
    ///
    /// # Errors
    ///
    /// [`ReconfigureError`].
    pub fn change_admin_address(
        &mut self,
        now: Instant,
        id: NodeId,
        admin: SocketAddr,
    ) -> Result<(), ReconfigureError> {
        self.reconfigure(now, |data| {
            data.addresses.iter_mut().filter(|one| one.id == id).for_each(|one| one.admin = admin);
        })
    }

    fn check_fit(&self, wanted: &Limits) -> Result<(), ReconfigureError> {
        let Limits { sessions_max, plain_ids_max, session_window, .. } = *wanted;
        let old = self.core.configuration().data.limits;
        let openings = u64::from(self.unapplied.openings);
        let sessions = self.dispatch.table().sessions() as u64 + openings;
        let ids =
            self.dispatch.table().plain_ids() as u64 + u64::from(self.unapplied.plain) + openings;
        // The table never frees slots, and its snapshot lists all of them.
        let slots = self.dispatch.table().slots() as u64
            + self.core.last_index().since(self.dispatch.dispatched());
        let for_slots = slots.saturating_sub(u64::from(sessions_max) * u64::from(session_window));
        let floors = [
            (
                "session_window",
                session_window,
                old.session_window,
                u64::MAX,
                "open sessions rely on it",
            ),
            (
                "sessions_max",
                sessions_max,
                old.sessions_max,
                sessions,
                "that many sessions are open",
            ),
            (
                "request_max",
                wanted.request_max,
                old.request_max,
                u64::MAX,
                "clients may retry a request of that length",
            ),
            ("plain_ids_max", plain_ids_max, old.plain_ids_max, ids, "that many ids are in use"),
        ];
        for (field, new, old, used, reason) in floors {
            let least = used.min(old.into());
            if u64::from(new) < least {
                return Err(ReconfigureError::TooLow { field, least, reason });
            }
        }
        if !wanted.cover(&old) && u64::from(plain_ids_max) < for_slots {
            let reason = "the table of kept replies has grown that far";
            return Err(ReconfigureError::TooLow {
                field: "plain_ids_max",
                least: for_slots,
                reason,
            });
        }
        let grows = wanted.request_max > old.request_max;
        if grows && Pool::charge(wanted.request_max as usize) > self.settings.reassembly_bytes {
            return Err(ReconfigureError::RequestTooLong);
        }
        Ok(())
    }

    pub(super) fn reconfigure(
        &mut self,
        now: Instant,
        change: impl FnOnce(&mut GroupConfig),
    ) -> Result<(), ReconfigureError> {
        let core = &mut self.core;
        if !is_leader(core) {
            return Err(ReconfigureError::NotLeader);
        }
        let newest = core.configuration();
        if newest.epoch > core.commit() || newest.is_joint() || core.is_transferring() {
            return Err(ReconfigureError::Busy);
        }
        let mut next: Configuration<GroupConfig> = newest.clone();
        change(&mut next.data);
        core.propose_configuration(now, next).map_err(|_| ReconfigureError::Busy)?;
        self.counters.configurations_proposed += 1;
        core.end_burst(now);
        self.drain_core(now, now);
        Ok(())
    }

    /// The largest limits that a snapshot from another node may have (see [`crate::snapshot::build()`]).
    ///
    /// The limits may have been raised while this node was down. Without a cluster key, any host can forge a snapshot.
    /// In that case only the log and the configuration file may determine how much memory is allocated (HC13).
    #[must_use]
    pub fn snapshot_limits(&self) -> Limits {
        let of_log = newest_configuration(&self.core).data.limits;
        let other =
            if self.is_authenticated() { Limits::LARGEST } else { self.settings.group.limits };
        of_log.with_sizes_of(&other)
    }
}
