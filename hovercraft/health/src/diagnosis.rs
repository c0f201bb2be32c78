//! The health of a cluster as a function of [`Facts`].
//!
//! | step | file |
//! |---|---|
//! | find each member's causes | `diagnosis/members.rs` |
//! | find the cluster's causes | `diagnosis/cluster.rs` |
//! | omit those that another cause explains | `cause.rs` |
//! | choose a remedy for each of the rest (D2) | `diagnosis/remedies.rs` |
//! | add what is no problem | `diagnosis/notes.rs` |

mod analysis;
mod cluster;
pub mod encryption;
mod members;
mod notes;
mod remedies;
#[cfg(test)]
mod tests;
mod typed;
mod versions;

use std::net::SocketAddr;

use serde::ser::SerializeStruct as _;
use serde::{Serialize, Serializer};

pub(crate) use self::analysis::{Analysis, Member};
pub use self::members::LAG_MAX;
use self::remedies::Situation;
use crate::cause::Cause;
use crate::check::{Check, Scope};
use crate::facts::Facts;
use crate::noticed::Problem;
use crate::remedy::Remedy;

/// A problem, with its remedy. Its JSON has `check`, `trouble` and `remedy`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Finding {
    pub cause: Cause,
    pub remedy: Remedy,
}

impl Finding {
    pub fn check(&self) -> Check {
        self.cause.check()
    }
}

impl Serialize for Finding {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Finding", 3)?;
        fields.serialize_field("check", self.cause.name())?;
        fields.serialize_field("trouble", &self.cause.to_string())?;
        fields.serialize_field("remedy", &self.remedy.to_string())?;
        fields.end()
    }
}

/// A member's part of the report.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Verdict {
    pub id: u8,
    pub admin: SocketAddr,
    /// According to the leader's configuration, if that is known.
    pub standing: Option<String>,
    pub answers: bool,
    /// Whether the leader counts this voter towards a majority, if that is known.
    pub counts: Option<bool>,
    pub well: bool,
    pub findings: Vec<Finding>,
}

/// The report on the cluster and its members.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Health {
    pub healthy: bool,
    pub leader: Option<u8>,
    /// How many more voters may fail. `None` if that was not measured, or if no majority counts.
    pub tolerated_failures: Option<u8>,
    /// The result of the probe in words, unless a finding has it.
    pub progress: Option<String>,
    /// The age of the last comparison of states, if a member knows of one.
    pub compared_seconds_ago: Option<u64>,
    /// That comparison in words, and why a later one failed. `None` with fewer than two replicas.
    pub comparison: Option<String>,
    pub cluster: Vec<Finding>,
    /// Information that is not a problem.
    pub notes: Vec<String>,
    pub members: Vec<Verdict>,
}

/// The checks of one service. The flag says whether a majority serves.
pub type ServiceCheck = fn(&Facts, bool) -> ServiceHealth;

/// The result of a [`ServiceCheck`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ServiceHealth {
    pub problems: Vec<Problem>,
    pub notes: Vec<String>,
}

/// Runs all checks.
pub fn diagnose(facts: &Facts, check_service: ServiceCheck) -> Health {
    let analysis = Analysis::of(facts);
    let service = check_service(facts, analysis.serves());
    let causes = cluster::causes(&analysis, service.problems);
    let causes = Vec::from_iter(root_causes(&causes).cloned());
    assert!(causes.iter().all(|it| it.check().scope() == Scope::Cluster), "{causes:?}");
    let situation = Situation::new(&analysis, &causes);
    let cluster = Vec::from_iter(causes.iter().map(|cause| situation.of_cluster(cause)));
    let members = Vec::from_iter(analysis.members.iter().map(|it| verdict(it, &situation)));
    Health {
        healthy: cluster.is_empty() && members.iter().all(|member| member.well),
        leader: analysis.leader(),
        tolerated_failures: analysis.tolerated_failures(),
        progress: notes::progress(&analysis),
        compared_seconds_ago: notes::last_comparison(facts).map(|it| it.seconds_ago),
        comparison: notes::comparison(facts),
        cluster,
        notes: [notes::all(&analysis), service.notes].concat(),
        members,
    }
}

fn verdict(member: &Member<'_>, situation: &Situation<'_>) -> Verdict {
    let findings = root_causes(&member.causes).map(|cause| situation.of_member(member, cause));
    let findings = Vec::from_iter(findings);
    assert_eq!(findings.is_empty(), member.causes.is_empty(), "{:?}", member.causes);
    Verdict {
        id: member.id,
        admin: member.admin,
        standing: member.standing.map(str::to_owned),
        answers: member.answers,
        counts: member.counts,
        well: findings.is_empty(),
        findings,
    }
}

/// The causes that no other one explains.
fn root_causes(causes: &[Cause]) -> impl Iterator<Item = &Cause> {
    causes.iter().filter(|cause| !causes.iter().any(|other| other.explains(cause)))
}
