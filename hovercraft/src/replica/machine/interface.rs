//! Puts a typed service's description into the log (design HC23d).
//!
//! Invariants:
//! - I1. No description and no date is appended before the upgrade entry of level 9.
//! - I2. From then on, a leader orders or confirms a request only behind a description of the version in force, and
//!   behind a date of its own term.

use r2p2::Instant;
use raft_core::ids::LogIndex;

use crate::replica::Replica;
use crate::wire::DESCRIPTIONS;

impl Replica {
    /// Whether the service has descriptions.
    #[inline]
    pub(super) fn is_typed(&self) -> bool {
        self.machine.support.as_ref().is_some_and(|support| !support.interfaces.is_empty())
    }

    /// I1.
    pub(super) fn describes_service(&self) -> bool {
        self.is_typed() && (self.is_alone() || self.level_in_log() >= DESCRIPTIONS)
    }

    /// The description for an entry that names this version, unless the state is known to have it.
    pub(super) fn missing_interface(&self, version: u16) -> Option<&'static str> {
        let status = self.machine.status;
        let is_stored =
            version < status.version || (version == status.version && status.is_described);
        self.machine.support.as_ref().filter(|_| !is_stored)?.interface(version)
    }

    /// I2. Appends what is missing.
    #[inline]
    pub(super) fn is_described_and_dated(&mut self, now: Instant) -> bool {
        let is_dated = self.machine.dated.in_term(self.core.term()).index > LogIndex::ZERO;
        (is_dated && self.machine.status.is_described) || self.describe_and_date(now, is_dated)
    }

    /// Whether a read at this leader's commit index gets the date of this term.
    #[inline]
    pub(in crate::replica) fn is_date_committed(&self) -> bool {
        if !self.is_typed() {
            return true;
        }
        match self.machine.dated.in_term(self.core.term()).index {
            LogIndex::ZERO => self.has_no_date(),
            dated => dated <= self.core.commit(),
        }
    }

    /// Whether this leader knows that its log gets no date.
    fn has_no_date(&self) -> bool {
        self.dispatch.is_stopped()
            || (self.is_status_current() && self.dispatch.table().level() < DESCRIPTIONS)
    }

    /// Appends the upgrade entry that the first leader of a new cluster has not. Returns false if that must be
    /// repeated.
    pub(super) fn upgrade_new_cluster(&mut self, now: Instant) -> bool {
        let is_due = self.is_typed()
            && self.machine.status.version == 0
            && self.level_in_log() < DESCRIPTIONS
            && self.all_understand(DESCRIPTIONS).is_ok();
        !is_due || self.append_own(now, &[], DESCRIPTIONS).is_ok()
    }

    #[cold]
    fn describe_and_date(&mut self, now: Instant, is_dated: bool) -> bool {
        if self.has_no_date() {
            return true;
        }
        // The entries of earlier terms may have the upgrade, or the description.
        if !self.is_status_current() {
            return false;
        }
        let is_in_flight =
            self.machine.configured.in_term(self.core.term()).index > self.dispatch.applied();
        if self.machine.status.is_described || is_in_flight {
            return is_dated || self.append_date(now);
        }
        self.append_configure(now, self.machine.status.version, None).is_some()
    }
}
