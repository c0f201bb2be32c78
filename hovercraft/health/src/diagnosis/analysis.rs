//! The members with their causes, and the majorities among them. The diagnosis, the probe and `drain` share this.

use core::ops::Deref;

use super::members;
use crate::cause::{BAD_LOG, Cause, EXCUSES, Shortfall};
use crate::check::Check;
use crate::facts::{Facts, MemberFacts};
use crate::probe::ProbeError;
use crate::report::{MemberReport, Members, NodeStatus};

#[derive(Debug)]
pub(crate) struct Analysis<'a> {
    pub(crate) facts: &'a Facts,
    pub(crate) members: Vec<Member<'a>>,
}

#[derive(Debug)]
pub(crate) struct Member<'a> {
    pub(super) facts: &'a MemberFacts,
    /// According to the best view.
    pub(super) standing: Option<&'a str>,
    /// Whether the leader counts this voter towards a majority, if that is known.
    pub(super) counts: Option<bool>,
    /// All causes, including those that another one explains.
    pub(super) causes: Vec<Cause>,
}

impl Deref for Member<'_> {
    type Target = MemberFacts;

    fn deref(&self) -> &MemberFacts {
        self.facts
    }
}

impl Member<'_> {
    /// Whether one of these checks has failed.
    pub(crate) fn has(&self, checks: &[Check]) -> bool {
        self.causes.iter().any(|cause| checks.contains(&cause.check()))
    }

    /// Whether it takes part in the cluster and executes requests, by its own report.
    pub(crate) fn is_serving(&self) -> bool {
        let takes_part = |status: &NodeStatus| {
            status.serving && matches!(status.role.as_str(), "leader" | "follower" | "candidate")
        };
        self.status().is_some_and(takes_part) && !self.has(&BAD_LOG) && !self.is_stuck()
    }

    /// A member with a slow step (HC29) still reports its status.
    fn is_stuck(&self) -> bool {
        self.fails(Check::ApplicationThread)
    }

    /// Whether its own report is missing. A path that drops long packets lets only `/livez` through.
    pub(crate) fn is_unknown(&self) -> bool {
        !self.answers || (self.has(&[Check::Status]) && !self.has(&BAD_LOG))
    }

    /// Whether the leader counts it, although its own report is missing.
    pub(crate) fn counts_without_report(&self) -> bool {
        self.is_unknown() && self.counts == Some(true)
    }

    /// Whether it serves by its own report, or else by that of the leader.
    pub(crate) fn is_available(&self) -> bool {
        self.is_serving() || self.counts_without_report()
    }

    /// Whether it is known why this member does not count.
    pub(crate) fn is_excused(&self) -> bool {
        self.has(&EXCUSES) || self.is_disk_full()
    }
}

impl<'a> Analysis<'a> {
    pub(crate) fn of(facts: &'a Facts) -> Self {
        let has_view = facts.views.best().is_some();
        let members = facts.members.iter().map(|member| members::examine(facts, member));
        // An unreachable node that is only in the file was removed from the cluster.
        let members = members.filter(|it| it.standing.is_some() || it.answers || !has_view);
        Self { facts, members: members.collect() }
    }

    /// The leader at the end of the probe, or else in the views.
    pub(crate) fn leader(&self) -> Option<u8> {
        let views = &self.facts.views;
        match self.facts.probe.as_ref().map(|probe| &probe.report) {
            Some(Ok(report)) => Some(report.node),
            Some(Err(ProbeError::NoLeader | ProbeError::Admin(_))) => None,
            Some(Err(ProbeError::EarlierRelease)) | None => match views.leader() {
                Some((_, view)) => Some(view.node),
                None => views.unreachable_leader().map(|(id, _)| id),
            },
        }
    }

    /// Whether a majority of the voters is available.
    pub(super) fn serves(&self) -> bool {
        self.has_majority(None, Member::is_available)
    }

    /// Like [`Self::majority`], for the best view.
    pub(super) fn has_majority(
        &self,
        without: Option<u8>,
        is_there: impl Fn(&Member<'a>) -> bool,
    ) -> bool {
        self.facts.views.best().is_some_and(|best| self.majority(best, without, is_there).is_ok())
    }

    /// Checks that a majority of both the new and the old voters is there, not counting node `without`.
    pub(crate) fn majority(
        &self,
        view: &Members,
        without: Option<u8>,
        is_there: impl Fn(&Member<'a>) -> bool,
    ) -> Result<(), Shortfall> {
        let is_present = |voter: &&MemberReport| {
            let is_same = |status: &NodeStatus| status.incarnation == voter.incarnation;
            let is_voter = |it: &&Member<'a>| it.status().map_or(it.id == voter.id, is_same);
            Some(voter.id) != without && self.members.iter().filter(is_voter).any(&is_there)
        };
        for (are_outgoing, only_here) in [(false, "entering"), (true, "leaving")] {
            let votes = |it: &&MemberReport| it.standing == "voter" || it.standing == only_here;
            let voters = view.members.iter().filter(votes).count();
            let available = view.members.iter().filter(votes).filter(is_present).count();
            if 2 * available <= voters {
                return Err(Shortfall { available, voters, are_outgoing, without });
            }
        }
        Ok(())
    }

    /// How many more voters may fail. The leader does not know whose service has stopped.
    pub(super) fn tolerated_failures(&self) -> Option<u8> {
        let tolerated = self.facts.probe.as_ref()?.report.as_ref().ok()?.tolerated_failures?;
        let counted = self.members.iter().filter(|it| it.counts == Some(true) && it.status.is_ok());
        let stopped = counted.filter(|member| !member.is_serving() && !member.is_stuck()).count();
        let tolerated = tolerated.checked_sub(u8::try_from(stopped).ok()?)?;
        Some(self.tolerated_by_paths().map_or(tolerated, |most| most.min(tolerated)))
    }

    /// The tolerated failures if the leader is among them. `None` if no path is cut.
    fn tolerated_by_paths(&self) -> Option<u8> {
        self.facts.paths.cut.first()?;
        let followers = self.ids(|member| {
            member.counts == Some(true) && member.is_available() && Some(member.id) != self.leader()
        });
        let mut subsets = vec![Vec::new()];
        for &id in &followers {
            subsets.extend(subsets.clone().into_iter().map(|subset| [subset, vec![id]].concat()));
        }
        let stuck = subsets.into_iter().filter(|survivors| !self.can_elect(survivors.clone()));
        u8::try_from(followers.len() - stuck.map(|survivors| survivors.len()).max()?).ok()
    }

    /// Whether these voters elect a leader, whichever has the longest log. A voter that reaches no majority cannot win,
    /// and may refuse its vote to all others.
    fn can_elect(&self, mut voters: Vec<u8>) -> bool {
        let reaches_majority = |id: u8, voters: &[u8]| {
            self.has_majority(None, |other| {
                voters.contains(&other.id) && !self.facts.paths.is_cut(id, other.id)
            })
        };
        while let Some(place) = voters.iter().position(|&id| !reaches_majority(id, &voters)) {
            voters.remove(place);
        }
        !voters.is_empty()
    }

    /// The IDs of the members for which `is_it` holds.
    pub(crate) fn ids(&self, is_it: impl Fn(&Member<'a>) -> bool) -> Vec<u8> {
        self.members.iter().filter(|member| is_it(member)).map(|member| member.id).collect()
    }
}
