//! Chooses the remedy for each cause (D2, D3).

use super::{Analysis, Finding, Member};
use crate::cause::{BAD_LOG, Cause, EXCUSES};
use crate::check::Check;
use crate::facts::{Denial, Failure, FailureKind, MemberFacts};
use crate::readiness::Fault;
use crate::remedy::{Remedy, Survivors};

/// The findings that say why a cluster does not serve, the most specific one first.
const OUTAGES: [Check; 4] = [Check::Entry, Check::Quorum, Check::ClusterLeader, Check::Stall];

/// What a remedy can depend on, apart from its cause.
pub(super) struct Situation<'a> {
    analysis: &'a Analysis<'a>,
    /// The causes of the cluster that the report has.
    cluster: &'a [Cause],
    is_on_disk: bool,
    /// Whether a leader has responded.
    has_leader: bool,
}

impl<'a> Situation<'a> {
    pub(super) fn new(analysis: &'a Analysis<'a>, cluster: &'a [Cause]) -> Self {
        let facts = analysis.facts;
        let has_leader = facts.views.leader().is_some();
        Self { analysis, cluster, is_on_disk: facts.is_on_disk(), has_leader }
    }

    fn has(&self, check: Check) -> bool {
        self.cluster.iter().any(|cause| cause.check() == check)
    }

    fn outage(&self) -> Option<Check> {
        OUTAGES.into_iter().find(|&check| self.has(check))
    }

    fn see_outage(&self) -> Remedy {
        self.outage().map_or(Remedy::ReachLeader, Remedy::SeeCluster)
    }

    /// D3: whether a restart of this member loses state that the cluster cannot restore.
    fn is_irreplaceable(&self, member: &Member<'_>) -> bool {
        !self.is_on_disk
            && !member.is_empty()
            && !self.analysis.has_majority(Some(member.id), Member::is_available)
    }

    pub(super) fn of_member(&self, member: &Member<'_>, cause: &Cause) -> Finding {
        let id = member.id;
        let remedy = match *cause {
            Cause::Fault(ref fault) => self.of_fault(member, fault),
            Cause::Reported(ref problem) => Remedy::Reported(problem.remedy.clone()),
            // It runs elsewhere, so it must not be started a second time.
            Cause::Silent(_) if member.counts != Some(true) && self.is_ignored(member) => {
                Remedy::SeeCluster(Check::Address)
            }
            Cause::Silent(_) => self.or_clear_text(Remedy::Start { id }),
            Cause::SilentLeader { admin, .. } => {
                self.or_clear_text(Remedy::OpenAdminPort { id, admin })
            }
            Cause::NoStatus(ref failure) => self.or_clear_text(self.of_status(member, failure)),
            Cause::ProbeUnacknowledged { .. } => self.of_lost_contact(member),
            Cause::OtherMulticast { usual, .. } => Remedy::SetMulticast { address: usual },
            Cause::NarrowPath { .. } => Remedy::RaiseMtu { is_on_disk: self.is_on_disk },
            Cause::Replaced if self.has_leader => Remedy::EmptyDirectory,
            Cause::Replaced => self.see_outage(),
            Cause::RolledBack if self.has_leader => Remedy::AwaitRepair,
            Cause::RolledBack => Remedy::StartOtherVoters,
            Cause::NotListed { is_empty, data, admin } => Remedy::Add { id, is_empty, data, admin },
            Cause::RetiredKey { .. } => Remedy::FinishRotation,
            _ if matches!(cause.check(), Check::Key | Check::Encryption)
                && self.is_irreplaceable(member) =>
            {
                Remedy::KeepRunning(None)
            }
            Cause::LoneKey { is_first: true, .. } => Remedy::AddFirstKey,
            Cause::LoneKey { .. } | Cause::RefusesKey { .. } => Remedy::CopyKeys,
            Cause::RequiresEncryption { .. } => Remedy::PreferEncryption,
            Cause::SendsClearText { has_only_state: true, .. } => Remedy::LeaveRunning,
            Cause::SendsClearText { .. } => Remedy::CopyEncryption,
            _ => Remedy::Standard(cause.check()),
        };
        Finding { cause: cause.clone(), remedy }
    }

    fn of_fault(&self, member: &Member<'_>, fault: &Fault) -> Remedy {
        match fault.check() {
            _ if fault.entry().is_some() && self.has(Check::Entry) => Remedy::AwaitEntry,
            // Its replay would reach the same entry.
            Check::Service if self.is_on_disk && !self.analysis.serves() => self.see_outage(),
            check @ (Check::NetworkThread
            | Check::ApplicationThread
            | Check::InlineThread
            | Check::Service) => self.restart(member, check),
            Check::Leader => {
                match (self.outage(), EXCUSES.into_iter().find(|&it| member.has(&[it]))) {
                    (Some(outage), _) => Remedy::SeeCluster(outage),
                    (None, Some(own)) => Remedy::SeeOwn(own),
                    (None, None) => self.of_lost_contact(member),
                }
            }
            _ if matches!(fault, Fault::CommitsNothing { .. }) && self.has(Check::Stall) => {
                Remedy::SeeCluster(Check::Stall)
            }
            Check::Progress | Check::Counted => self.of_lost_contact(member),
            Check::OtherCluster if self.has(Check::Cluster) => Remedy::SeeCluster(Check::Cluster),
            Check::Diverged if self.has(Check::States) => Remedy::SeeCluster(Check::States),
            Check::Diverged => Remedy::CompareStates,
            check => Remedy::Standard(check),
        }
    }

    fn of_status(&self, member: &Member<'_>, failure: &Failure) -> Remedy {
        match failure.kind {
            FailureKind::Denied(_) => Remedy::CompareKeys,
            // Its start has ended between two queries.
            FailureKind::Starting => Remedy::CheckAgain,
            _ if member.counts == Some(true) => Remedy::CheckAdminPath,
            _ => self.restart(member, Check::Status),
        }
    }

    fn restart(&self, member: &Member<'_>, check: Check) -> Remedy {
        match (self.is_irreplaceable(member), member.is_alone()) {
            (false, _) => Remedy::Restart(check),
            (true, true) => Remedy::ReadStateFirst,
            (true, false) => Remedy::KeepRunning(self.outage()),
        }
    }

    /// Whether a node with this member's ID sends from an unknown address.
    fn is_ignored(&self, member: &Member<'_>) -> bool {
        let is_it =
            |it: &Cause| matches!(*it, Cause::WrongAddress { sender, .. } if sender == member.id);
        self.cluster.iter().any(is_it)
    }

    /// Whether this member and the leader have different cluster IDs.
    fn is_in_other_cluster(&self, member: &Member<'_>) -> bool {
        let of_leader = self.analysis.facts.leading_member().and_then(MemberFacts::cluster_id);
        member.cluster_id().zip(of_leader).is_some_and(|(own, of_leader)| own != of_leader)
    }

    /// For a member that runs, and exchanges no entries with the leader.
    fn of_lost_contact(&self, member: &Member<'_>) -> Remedy {
        if self.is_ignored(member) {
            Remedy::SeeCluster(Check::Address)
        } else if self.has(Check::Cluster) && self.is_in_other_cluster(member) {
            Remedy::SeeCluster(Check::Cluster)
        } else {
            Remedy::Standard(Check::Counted)
        }
    }

    /// Adds a suspicion to the remedy for a member without a status. The counter does not say whose messages were
    /// refused, or when.
    fn or_clear_text(&self, first: Remedy) -> Remedy {
        let refusing = self.analysis.ids(|member| member.counter("peers_not_encrypted") > 0);
        if refusing.is_empty() {
            first
        } else {
            Remedy::SuspectClearText { first: Box::new(first), refusing }
        }
    }

    pub(super) fn of_cluster(&self, cause: &Cause) -> Finding {
        let (analysis, is_on_disk) = (self.analysis, self.is_on_disk);
        let remedy = match *cause {
            Cause::Reported(ref problem) => Remedy::Reported(problem.remedy.clone()),
            Cause::Switch(failure) => Remedy::Reported(failure.remedy.to_owned()),
            Cause::NoLeader | Cause::LeaderHidden { .. } if self.has(Check::Entry) => {
                Remedy::SeeCluster(Check::Entry)
            }
            Cause::NoLeader if analysis.serves() && self.has(Check::DiskSpeed) => {
                Remedy::SpeedUpSyncs
            }
            Cause::NoResponse { .. } => Remedy::StartCluster,
            Cause::LeaderHidden { denial, .. } => {
                Remedy::UseTheirKeys { have_none: denial == Denial::NoKey }
            }
            Cause::NoMajority { ref panicked, .. } if !panicked.is_empty() => {
                Remedy::FixService { is_on_disk }
            }
            Cause::NoMajority { .. } => Remedy::RestoreMajority(self.survivors()),
            Cause::BlockingEntry { index } => {
                let reports = analysis.facts.noticed().filter_map(|(_, it)| it.slow_entry.as_ref());
                let slow = reports.filter(|it| it.index == index).min_by_key(|it| it.has_ended);
                Remedy::EndEntry { index, is_on_disk, slow: slow.cloned() }
            }
            Cause::StatesDiffer { ref states, .. }
                if analysis.has_majority(None, |it| it.answers) =>
            {
                Remedy::SettleDispute { states: states.clone(), is_on_disk }
            }
            Cause::StatesDiffer { .. } => Remedy::KeepDisputed,
            Cause::ChangePending(ref change) if change.what == "add" => {
                Remedy::StartOrCancel { id: change.id }
            }
            Cause::ChangePending(_) => Remedy::StartChangedNode,
            Cause::ObserverGone(ref it) => Remedy::StartObserver { address: it.address },
            Cause::ObserverRefused(ref it) => Remedy::GiveObserverKey { address: it.address },
            Cause::WrongAddress { sender, from, .. } => {
                // A member that counts has not moved, so the sender is a copy.
                let moved =
                    analysis.members.iter().find(|it| it.id == sender && it.counts == Some(false));
                // Its admin port may have moved too. Only the file or an answer shows where that is.
                let mut listed = analysis.facts.file.members.iter();
                let listed = listed.find(|it| it.id.number() == sender && it.data == from);
                moved.map_or(Remedy::Standard(Check::Address), |member| Remedy::Readdress {
                    id: sender,
                    data: from,
                    admin: listed.map(|it| it.admin).or(member.answers.then_some(member.admin)),
                })
            }
            _ => Remedy::Standard(cause.check()),
        };
        Finding { cause: cause.clone(), remedy }
    }

    fn survivors(&self) -> Survivors {
        if self.analysis.members.iter().any(|member| member.has(&BAD_LOG)) {
            Survivors::OutdatedDirectories
        } else if self.is_on_disk {
            Survivors::Directories
        } else {
            Survivors::Memory
        }
    }
}
