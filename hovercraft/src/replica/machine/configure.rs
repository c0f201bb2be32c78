//! Entries that set the service's version and settings (design HC23a).

use planted::Bug;
use r2p2::Instant;
use r2p2::service::change::Change;
use r2p2::service::events::SETTINGS_MAX;
use raft_core::ids::{LogIndex, NodeId};
use thiserror::Error;

use super::Appended;
use crate::entry::ServiceEntry;
use crate::replica::Replica;
use crate::replica::peers::{answered_recently, has_yet_to_answer};
use crate::service_body;

/// Why the service's version and settings were not changed.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum ConfigureError {
    /// The service is not a state machine.
    #[error("this node's service has no versions or settings")]
    NoMachine,
    /// Only the leader can append the entry.
    #[error("this node is not the leader")]
    NotLeader,
    /// The leader cannot append the entry now.
    #[error("another change is in progress, or the log is full")]
    Busy,
    /// The text exceeds the limit.
    #[error("the settings are longer than {SETTINGS_MAX} bytes")]
    TooLong,
    /// A member's program lacks the version.
    #[error("{0} does not support that version of the service. Install the new program on it")]
    Unsupported(NodeId),
    /// A member may have been restarted with another program.
    #[error(
        "{0} does not answer the leader, so its program is not known. Start it, or remove it from the cluster"
    )]
    Silent(NodeId),
}

impl Replica {
    /// Appends an entry that raises the service's version, or replaces its settings, or both. A `version` at or below
    /// the one in force keeps that. Returns the entry's index. The service ignores the entry if it rejects the
    /// settings, so check them first.
    ///
    /// # Errors
    ///
    /// [`ConfigureError`].
    pub fn configure_service(
        &mut self,
        now: Instant,
        version: u16,
        settings: Option<&str>,
    ) -> Result<LogIndex, ConfigureError> {
        let support = self.machine.support.as_ref().ok_or(ConfigureError::NoMachine)?;
        if settings.is_some_and(|text| text.len() > SETTINGS_MAX) {
            return Err(ConfigureError::TooLong);
        }
        if !self.leads() && !self.is_alone() {
            return Err(ConfigureError::NotLeader);
        }
        if version > *support.versions.end() {
            return Err(ConfigureError::Unsupported(self.settings.me));
        }
        if self.is_alone() {
            return self.append_configure(now, version, settings).ok_or(ConfigureError::Busy);
        }
        if version > self.machine.status.version && !Bug::VersionRaisedEarly.is_planted() {
            self.all_support(version)?;
        }
        let index = self.append_configure(now, version, settings).ok_or(ConfigureError::Busy)?;
        self.core.end_burst(now);
        self.drain_core(now, now);
        Ok(index)
    }

    fn all_support(&self, version: u16) -> Result<(), ConfigureError> {
        let core = &self.core;
        // A new leader has asked nobody yet, and a member that is being added may not be listed.
        let is_settled = core.first_of_term().is_some_and(|first| first <= core.commit());
        if !is_settled || core.configuration().epoch > core.commit() {
            return Err(ConfigureError::Busy);
        }
        for follower in core.followers() {
            let (id, highest) =
                (follower.member.id, self.membership.service_version(follower.member));
            if has_yet_to_answer(core, follower) {
                return Err(ConfigureError::Busy);
            }
            match highest.filter(|_| answered_recently(core, follower)) {
                None => return Err(ConfigureError::Silent(id)),
                Some(highest) if highest < version => return Err(ConfigureError::Unsupported(id)),
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Whether this leader may order requests. It first configures the service of a new cluster.
    #[inline]
    pub(in crate::replica) fn is_service_ready(&mut self, now: Instant) -> bool {
        let Some(support) = &self.machine.support else { return true };
        let (lowest, highest) = (*support.versions.start(), self.machine.first_version);
        let can_run = self.machine.status.version >= lowest;
        let permissions_from = support.permissions_from;
        let is_typed = !support.interfaces.is_empty();
        let is_started = (can_run && self.machine.bootstraps_in.is_none())
            || self.start_service(now, lowest, highest);
        is_started
            && (!is_typed || self.is_described_and_dated(now))
            && permissions_from.is_none_or(|first| self.knows_permissions(first))
    }

    /// Configures the service with the highest version that all members support and that accepts the settings.
    #[cold]
    fn start_service(&mut self, now: Instant, lowest: u16, highest: u16) -> bool {
        let (term, can_run) = (self.core.term(), self.machine.status.version >= lowest);
        self.machine.bootstraps_in.take_if(|first| *first != term);
        if self.machine.bootstraps_in.is_none() {
            // The leader that bootstrapped may have failed before or after its entry. The applied state tells which.
            let has_appended = self.machine.configured.in_term(term).index > LogIndex::ZERO;
            if can_run || !self.is_status_current() || has_appended || self.dispatch.is_stopped() {
                return can_run;
            }
        }
        // The first upgrade decides whether the entry describes the service.
        if self.is_typed() && self.membership.wants_first_upgrade() {
            return false;
        }
        let versions =
            self.core.followers().iter().map(|it| self.membership.service_version(it.member));
        let is_patient = now < self.ordering.elected_at() + self.settings.election_timeout_max;
        if is_patient && versions.clone().any(|version| version.is_none()) {
            return false;
        }
        let version = versions.flatten().fold(highest, u16::min).max(lowest);
        if !self.upgrade_new_cluster(now) {
            return false;
        }
        let settings = self.machine.first_settings.clone();
        if version > 0 && self.append_configure(now, version, Some(&settings)).is_none() {
            return false;
        }
        self.machine.bootstraps_in = None;
        can_run
    }

    pub(in crate::replica) fn append_configure(
        &mut self,
        now: Instant,
        version: u16,
        settings: Option<&str>,
    ) -> Option<LogIndex> {
        let mut change =
            Change { version, settings: settings.map(str::to_owned), ..Change::default() };
        if self.describes_service() {
            change.clocks = Some(self.clocks(now)?);
            change.interface = self.missing_interface(version).map(str::to_owned);
        }
        let body = service_body::configure(&change);
        let index = self.append_for_service(now, ServiceEntry::Configure, &body)?;
        change.clocks.inspect(|&clocks| self.note_dated(now, index, clocks));
        let term = self.core.term();
        let value = version.max(self.machine.configured.in_term(term).value);
        self.machine.configured = Appended { term, index, value };
        Some(index)
    }
}
