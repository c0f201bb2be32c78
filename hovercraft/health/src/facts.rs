//! All that a diagnosis knows about a cluster. The engine gathers it over HTTP, and the simulator from its nodes.

use core::fmt;
use core::time::Duration;
use std::net::SocketAddr;

use hovercraft::disk::Room;
use hovercraft::wire::MemberAddress;

use crate::check::Check;
use crate::noticed::{DiskReport, Noticed};
use crate::paths::Paths;
use crate::probe::Measurement;
use crate::readiness::Fault;
use crate::report::NodeStatus;
use crate::survey::{RequestError, Views};

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Facts {
    pub file: ClusterFile,
    pub views: Views<Failure>,
    /// The nodes of the file and of the best view, ordered by ID.
    pub members: Vec<MemberFacts>,
    /// `None` if no probe was sent. It is newer than the members' own reports.
    pub probe: Option<Measurement>,
    /// Empty if no test has run.
    pub paths: Paths,
    /// The text of `/metrics` of the member that has applied the most, if the service's checks need it.
    pub metrics: String,
}

impl Facts {
    pub fn new(file: ClusterFile, views: Views<Failure>, members: Vec<MemberFacts>) -> Self {
        assert!(members.is_sorted_by_key(|member| member.id), "the members are ordered by ID");
        Self { file, views, members, probe: None, paths: Paths::default(), metrics: String::new() }
    }

    pub(crate) fn statuses(&self) -> impl Iterator<Item = &NodeStatus> + Clone {
        self.members.iter().filter_map(MemberFacts::status)
    }

    /// Each `/noticed` response, with the ID of its node.
    pub(crate) fn noticed(&self) -> impl Iterator<Item = (u8, &Noticed)> + Clone {
        self.members.iter().filter_map(|member| Some((member.id, member.noticed.as_ref()?)))
    }

    /// Of the members for which `report` gives a value, that of the one that has applied the most.
    pub fn newest<'a, T>(&'a self, report: impl Fn(&'a MemberFacts) -> Option<T>) -> Option<T> {
        let reports =
            self.members.iter().filter_map(|it| Some((it.status()?.applied, report(it)?)));
        reports.max_by_key(|&(applied, _)| applied).map(|(_, report)| report)
    }

    /// The first member whose own status says that it leads.
    pub fn leading_member(&self) -> Option<&MemberFacts> {
        self.members.iter().find(|member| member.leads())
    }

    /// Whether the members keep their state across a restart.
    pub(crate) fn is_on_disk(&self) -> bool {
        self.file.is_on_disk || self.members.iter().any(|member| member.disk().is_some())
    }
}

/// The group in the cluster.ron of the program that asks.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClusterFile {
    pub name: String,
    pub members: Vec<MemberAddress>,
    pub is_on_disk: bool,
    pub sessions_max: u32,
    /// The settings of the service.
    /// It is `None` if a file with a part of them is unreadable.
    pub settings: Option<String>,
    pub election_max: Duration,
}

/// The responses of one node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberFacts {
    pub id: u8,
    pub admin: SocketAddr,
    /// Whether `/livez` got any response. Otherwise `status` has the error of that request.
    pub answers: bool,
    /// Its failed checks, at most one of each.
    pub faults: Vec<Fault>,
    pub status: Result<NodeStatus, Failure>,
    /// The first releases do not have `/noticed`.
    pub noticed: Option<Noticed>,
}

impl MemberFacts {
    /// A node that responds, and has no faults so far.
    pub fn new(id: u8, admin: SocketAddr, status: Result<NodeStatus, Failure>) -> Self {
        Self { id, admin, answers: true, faults: Vec::new(), status, noticed: None }
    }

    pub fn silent(id: u8, admin: SocketAddr, failure: Failure) -> Self {
        assert!(failure.is_silent(), "{failure:?} is a response");
        Self { answers: false, ..Self::new(id, admin, Err(failure)) }
    }

    pub fn status(&self) -> Option<&NodeStatus> {
        self.status.as_ref().ok()
    }

    /// `None` if it has no status, or has not joined a cluster yet.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        let id = self.status()?.cluster_id.as_str();
        id.bytes().any(|digit| digit != b'0').then_some(id)
    }

    pub(crate) fn disk(&self) -> Option<&DiskReport> {
        self.noticed.as_ref()?.disk.as_ref()
    }

    pub(crate) fn fails(&self, check: Check) -> bool {
        self.faults.iter().any(|fault| fault.check() == check)
    }

    pub(crate) fn leads(&self) -> bool {
        self.status().is_some_and(|status| status.role == "leader")
    }

    /// Whether it serves in mode `unreplicated`.
    pub(crate) fn is_alone(&self) -> bool {
        self.status().is_some_and(|status| status.role == "alone")
    }

    /// Whether it is known to have no state, so that a restart loses nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.fails(Check::Born) || self.status().is_some_and(|status| status.role == "joining")
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk().is_some_and(|disk| Room::from_wire(disk.full) != Room::Writes)
    }

    /// Why it refuses the program that asks.
    pub(crate) fn denial(&self) -> Option<Denial> {
        match self.status.as_ref().err()?.kind {
            FailureKind::Denied(denial) => Some(denial),
            _ => None,
        }
    }

    /// A counter of its network half, or 0.
    pub(crate) fn counter(&self, name: &str) -> u64 {
        self.status().and_then(|status| status.counters.replica.get(name).copied()).unwrap_or(0)
    }
}

/// A request to an admin endpoint that has failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failure {
    pub(crate) kind: FailureKind,
    /// Only for the report.
    text: String,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum FailureKind {
    /// The connection failed or timed out.
    Silent,
    Denied(Denial),
    /// The node has not finished its start.
    Starting,
    /// A thread of the node has not replied.
    Unavailable,
    /// The node's release lacks the route.
    UnknownRoute,
    Other,
}

/// Why a node refuses a program.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Denial {
    /// It has no cluster key.
    NoKey,
    /// It has other keys.
    OtherKey,
    /// It has refused the request, and not the connection.
    Request,
}

impl Failure {
    pub fn new(kind: FailureKind, text: &str) -> Self {
        Self { kind, text: text.to_owned() }
    }
}

impl RequestError for Failure {
    fn is_silent(&self) -> bool {
        self.kind == FailureKind::Silent
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
