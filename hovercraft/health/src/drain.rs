//! Decides whether a node may stop for maintenance, and moves the leadership off it (design HC27a).
//!
//! A driver starts with a survey, and then performs each [`Step`] that it gets.
//!
//! ```text
//!   Survey ─► Examine ─┬─► Approve
//!     ▲                ├─► Refuse
//!     └── Transfer ◄───┘   at most once
//! ```

#[cfg(test)]
mod tests;
mod text;

use core::time::Duration;
use std::net::SocketAddr;

use crate::cause::Shortfall;
use crate::check::Check;
use crate::diagnosis::{Analysis, Member};
use crate::facts::{Facts, Failure};
use crate::probe::ProbeError;
use crate::report::Members;
use crate::survey::Views;

/// What the driver does next.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Step {
    /// Waits, queries `/members`, and calls [`Drain::on_survey`].
    Survey {
        after: Duration,
    },
    /// Gathers the facts with a probe, and calls [`Drain::on_facts`].
    Examine,
    /// Asks the node to transfer its leadership, waits for a successor, and calls [`Drain::on_transfer`].
    Transfer {
        admin: SocketAddr,
    },
    Approve(Approval),
    Refuse(Refusal),
}

#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Approval {
    pub node: u8,
    /// The leader, if the leadership has left the node meanwhile.
    pub successor: Option<u8>,
    pub evidence: Evidence,
}

/// What an approval rests on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Evidence {
    Probe,
    /// A disk is full, so no probe was sent.
    EarlierEntries,
    /// The leader's release sends no probe.
    OwnReports,
}

#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Refusal {
    Unreplicated,
    /// No leader has responded.
    NoLeader,
    NoSuchMember {
        node: u8,
    },
    Needed {
        node: u8,
        successor: Option<u8>,
        reason: Need,
    },
    /// With the driver's description.
    TransferFailed(String),
    LeadsAgain {
        node: u8,
    },
}

/// Why the cluster cannot do without a node.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Need {
    /// Too few others serve. The leader counts those in `unchecked`, but their own reports are missing.
    TooFewServe {
        shortfall: Shortfall,
        unchecked: Vec<u8>,
    },
    TooFewKnowLeader(Shortfall),
    Unmeasured(ProbeError),
    /// These voters do not count.
    Uncounted(Vec<u8>),
    /// All voters count, but the service of another one hangs or lags.
    ServiceLags,
    /// The next snapshot does not fit on these voters.
    DiskSpace(Vec<u8>),
}

/// The state of one `hovercraft-ctl drain`.
#[derive(Debug)]
pub struct Drain {
    node: u8,
    /// The leader's view in the last survey, until the facts are there.
    known: Option<Members>,
    leader: Option<u8>,
    transfer: Option<Result<(), String>>,
    /// Whether the voters had the time to notice that they do not reach the successor.
    has_waited: bool,
}

impl Drain {
    pub fn new(node: u8) -> Self {
        Self { node, known: None, leader: None, transfer: None, has_waited: false }
    }

    /// The last leader that was seen.
    pub fn leader(&self) -> Option<u8> {
        self.leader
    }

    pub fn on_survey(&mut self, views: &Views<Failure>) -> Step {
        assert!(self.known.is_none(), "the last survey was examined");
        if views.said().any(|(_, view)| view.role == "alone") {
            return Step::Refuse(Refusal::Unreplicated);
        }
        let Some((_, known)) = views.leader() else { return Step::Refuse(Refusal::NoLeader) };
        self.leader = Some(known.node);
        if known.lives(self.node).next().is_none() {
            return Step::Refuse(Refusal::NoSuchMember { node: self.node });
        }
        self.known = Some(known.clone());
        Step::Examine
    }

    pub fn on_facts(&mut self, facts: &Facts) -> Step {
        let Some(known) = self.known.take() else { panic!("a survey precedes the facts") };
        let node = self.node;
        let is_unmeasured =
            facts.probe.as_ref().is_some_and(|it| it.report == Err(ProbeError::EarlierRelease));
        if is_unmeasured && self.transfer.is_some() && !self.has_waited {
            // A voter that the successor does not reach reports that only after its election timeout.
            self.has_waited = true;
            return Step::Survey { after: 2 * facts.file.election_max };
        }
        let analysis = Analysis::of(facts);
        // A leader with a hung disk is deposed during the probe.
        let leader = *self.leader.insert(analysis.leader().unwrap_or(known.node));
        let has_moved = leader != node && (known.node == node || self.transfer.is_some());
        let successor = has_moved.then_some(leader);
        let evidence = match can_spare(&analysis, &known, node) {
            Ok(evidence) => evidence,
            Err(reason) => return Step::Refuse(Refusal::Needed { node, successor, reason }),
        };
        // A failed transfer does not matter if the node has lost its leadership anyway.
        if leader != node {
            return Step::Approve(Approval { node, successor, evidence });
        }
        // Only the successor can measure the paths that are needed after the stop.
        match (&self.transfer, known.lives(node).next()) {
            (None, Some(member)) => Step::Transfer { admin: member.admin },
            (None, None) => unreachable!("the survey has found node {node}"),
            (Some(Err(why)), _) => Step::Refuse(Refusal::TransferFailed(why.clone())),
            (Some(Ok(())), _) => Step::Refuse(Refusal::LeadsAgain { node }),
        }
    }

    /// Takes the result of the transfer, with a description of its failure.
    pub fn on_transfer(&mut self, result: Result<(), String>) -> Step {
        assert!(self.transfer.replace(result).is_none(), "a drain transfers at most once");
        Step::Survey { after: Duration::ZERO }
    }
}

/// Checks that a majority without `node` serves, and has just stored a probe.
fn can_spare(analysis: &Analysis<'_>, known: &Members, node: u8) -> Result<Evidence, Need> {
    analysis.majority(known, Some(node), Member::is_serving).map_err(|shortfall| {
        let unchecked = analysis.ids(|it| it.id != node && it.counts_without_report());
        Need::TooFewServe { shortfall, unchecked }
    })?;
    let report = match analysis.facts.probe.as_ref().map(|probe| &probe.report) {
        Some(Ok(report)) => report,
        Some(Err(ProbeError::EarlierRelease)) => {
            let follows = |it: &Member<'_>| it.is_serving() && !it.fails(Check::Leader);
            analysis.majority(known, Some(node), follows).map_err(Need::TooFewKnowLeader)?;
            return Ok(Evidence::OwnReports);
        }
        Some(Err(error)) => return Err(Need::Unmeasured(error.clone())),
        None => return Err(Need::Unmeasured(ProbeError::NoLeader)),
    };
    if !report.voters.contains(&node) {
        return Ok(Evidence::Probe);
    }
    // A voter whose service has stopped may still acknowledge entries.
    let counts = |it: &Member<'_>| it.is_serving() && report.counts(it.id);
    if !report.dispensable.contains(&node) || analysis.majority(known, Some(node), counts).is_err()
    {
        let missing =
            Vec::from_iter(report.voters.iter().copied().filter(|&id| !report.counts(id)));
        return Err(if missing.is_empty() { Need::ServiceLags } else { Need::Uncounted(missing) });
    }
    let has_space = |it: &Member<'_>| counts(it) && !lacks_disk_space(it);
    let has_majority = |without| analysis.majority(known, without, has_space).is_ok();
    // If the majority already depends on a short disk, the operator may be stopping nodes to enlarge them.
    if has_majority(None) && !has_majority(Some(node)) {
        return Err(Need::DiskSpace(
            analysis.ids(|it| report.counts(it.id) && lacks_disk_space(it)),
        ));
    }
    Ok(if report.is_disk_full { Evidence::EarlierEntries } else { Evidence::Probe })
}

/// Whether the next snapshot does not fit. The member may still have preallocated log files.
fn lacks_disk_space(member: &Member<'_>) -> bool {
    member.disk().is_some_and(|disk| disk.free_bytes.is_some_and(|free| free < disk.wanted_bytes))
}
