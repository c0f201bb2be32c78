//! What is wrong with a member or a cluster, and which causes are only consequences of others.

mod text;

use core::time::Duration;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use hovercraft_integrity::comparison::Comparison;

use crate::check::Check;
use crate::facts::{Denial, Failure};
use crate::known_observers::KnownObserver;
use crate::noticed::{Namesake, Problem};
use crate::noticed::{TimerPanic, Unacknowledged};
use crate::paths::Ends;
use crate::probe::ProbeError;
use crate::progress::ProgressReport;
use crate::readiness::Fault;
use crate::report::ChangeReport;
use crate::switch_failures::SwitchFailure;

/// What a check has found.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Cause {
    // A member.
    /// A check that the node itself has failed.
    Fault(Fault),
    /// A problem that a node's NIC watcher or a service's check describes, with its remedy.
    Reported(Problem),
    Silent(Failure),
    /// The other nodes follow this member.
    SilentLeader {
        admin: SocketAddr,
        failure: Failure,
    },
    NoStatus(Failure),
    NewIncarnation,
    Lag {
        entries: u64,
    },
    LogWrapped {
        times: u64,
    },
    /// It has not acknowledged the probe at this index.
    ProbeUnacknowledged {
        index: u64,
    },
    OtherMulticast {
        own: SocketAddr,
        usual: SocketAddr,
    },
    NoMulticast {
        address: SocketAddr,
    },
    NarrowPath {
        /// The nodes that have found their paths to this one narrow, if they say so.
        senders: Vec<u8>,
    },
    Replaced,
    RolledBack,
    /// It runs and is in the file, but the leader does not list it.
    NotListed {
        is_empty: bool,
        data: SocketAddr,
        admin: SocketAddr,
    },
    /// It sends with a key that another member has retired.
    RetiredKey {
        sends: String,
    },
    /// No other node accepts its key. `is_first` says that no other node has any key.
    LoneKey {
        sends: Option<String>,
        is_first: bool,
    },
    /// It refuses a key that the leader accepts.
    RefusesKey {
        has_key: bool,
    },
    RequiresEncryption {
        clear: Vec<u8>,
    },
    SendsClearText {
        requiring: Vec<u8>,
        has_only_state: bool,
    },
    OldRelease,
    MissingVersion {
        version: u16,
    },

    // The cluster.
    NoLeader,
    NoResponse {
        group: String,
    },
    /// Members refuse the program that asks, and may have a leader.
    LeaderHidden {
        refusing: Vec<u8>,
        denial: Denial,
    },
    NoMajority {
        shortfall: Shortfall,
        panicked: Vec<u8>,
    },
    BlockingEntry {
        index: u64,
    },
    Stall {
        wait: Duration,
        report: Box<Result<ProgressReport, ProbeError>>,
    },
    PathsCut(Vec<Ends>),
    /// The file of this member lists no majority of the voters.
    OutdatedMemberList {
        node: u8,
        /// The voters that it lacks.
        unlisted: Vec<u8>,
    },
    StatesDiffer {
        seconds_ago: u64,
        states: Box<Comparison>,
        outputs: Option<Box<Comparison>>,
    },
    SessionsFull {
        open: u64,
    },
    Namesake(Namesake),
    ChangePending(ChangeReport),
    ChangeInProgress,
    SeveralClusters {
        /// The nodes of each cluster ID.
        nodes: BTreeMap<String, Vec<u8>>,
    },
    StaleObserver {
        address: SocketAddr,
        reason: String,
    },
    ObserverGone(Box<KnownObserver>),
    /// It is missing, and no member accepts a key that it last reported.
    ObserverRefused(Box<KnownObserver>),
    ObserverDiverged {
        address: SocketAddr,
        index: u64,
    },
    ObserverSnapshotFails {
        address: SocketAddr,
        fault: String,
    },
    SnapshotFails {
        node: u8,
        fault: String,
    },
    ReplayReordered {
        node: u8,
        index: u64,
    },
    RestoreReordered {
        node: u8,
    },
    Disk {
        node: u8,
        directory: String,
        trouble: DiskTrouble,
    },
    WrongAddress {
        receiver: u8,
        sender: u8,
        from: SocketAddr,
    },
    CertificateUnusable {
        node: u8,
        why: String,
    },
    CertificateExpiry {
        node: u8,
        seconds_left: i64,
    },
    UndoneChange {
        node: u8,
        index: u64,
    },
    SplitChange {
        changed: Vec<u8>,
        kept: Vec<u8>,
    },
    TimerPanic(TimerPanic),
    Unacknowledged(Unacknowledged),
    Switch(SwitchFailure),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum DiskTrouble {
    Filling { free_bytes: u64, wanted_bytes: u64 },
    Full,
    ReserveUsedUp,
    Slow { sync_ms: u64 },
}

/// Too few voters for a majority.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Shortfall {
    pub available: usize,
    pub voters: usize,
    /// Whether these are the outgoing voters of a joint configuration.
    pub are_outgoing: bool,
    /// The node that was left out.
    pub without: Option<u8>,
}

/// A member that fails one of these checks has a log that the cluster cannot use.
pub(crate) const BAD_LOG: [Check; 3] = [Check::History, Check::RolledBack, Check::Replaced];

/// A member that fails one of these checks is known not to count.
pub(crate) const EXCUSES: [Check; 9] = [
    Check::Born,
    Check::Member,
    Check::Life,
    Check::Replay,
    Check::Stays,
    Check::Key,
    Check::History,
    Check::RolledBack,
    Check::Replaced,
];

/// The checks that a running node fails because it takes no part in the cluster.
pub(crate) const SHUT_OUT: [Check; 5] =
    [Check::Born, Check::Member, Check::Leader, Check::CaughtUp, Check::Progress];

impl Cause {
    pub fn check(&self) -> Check {
        match self {
            Self::Fault(fault) => fault.check(),
            Self::Reported(problem) => problem.check(),
            Self::Silent(_) | Self::SilentLeader { .. } => Check::Answers,
            Self::NoStatus(_) => Check::Status,
            Self::NewIncarnation => Check::Life,
            Self::Lag { .. } => Check::Lag,
            Self::LogWrapped { .. } => Check::Log,
            Self::ProbeUnacknowledged { .. } => Check::Counted,
            Self::OtherMulticast { .. } | Self::NoMulticast { .. } => Check::Multicast,
            Self::NarrowPath { .. } => Check::Mtu,
            Self::Replaced => Check::Replaced,
            Self::RolledBack => Check::RolledBack,
            Self::NotListed { is_empty: true, .. } => Check::Born,
            Self::NotListed { is_empty: false, .. } => Check::Member,
            Self::RetiredKey { .. } | Self::LoneKey { .. } | Self::RefusesKey { .. } => Check::Key,
            Self::RequiresEncryption { .. } | Self::SendsClearText { .. } => Check::Encryption,
            Self::OldRelease => Check::Release,
            Self::MissingVersion { .. } => Check::ServiceVersion,
            Self::NoLeader | Self::NoResponse { .. } | Self::LeaderHidden { .. } => {
                Check::ClusterLeader
            }
            Self::NoMajority { .. } => Check::Quorum,
            Self::BlockingEntry { .. } => Check::Entry,
            Self::Stall { .. } => Check::Stall,
            Self::PathsCut(_) => Check::Paths,
            Self::OutdatedMemberList { .. } => Check::MemberList,
            Self::ObserverDiverged { .. } => Check::ObserverDiverged,
            Self::StatesDiffer { .. } => Check::States,
            Self::SessionsFull { .. } => Check::Sessions,
            Self::Namesake(_) => Check::Number,
            Self::ChangePending(_) | Self::ChangeInProgress => Check::Change,
            Self::SeveralClusters { .. } => Check::Cluster,
            Self::StaleObserver { .. } => Check::Observer,
            Self::ObserverGone(_) | Self::ObserverRefused(_) => Check::ObserverMissing,
            Self::ObserverSnapshotFails { .. } | Self::SnapshotFails { .. } => Check::Snapshot,
            Self::ReplayReordered { .. } => Check::ReplayOrder,
            Self::RestoreReordered { .. } => Check::RestoreOrder,
            Self::Disk { trouble: DiskTrouble::Slow { .. }, .. } => Check::DiskSpeed,
            Self::Disk { .. } => Check::DiskRoom,
            Self::WrongAddress { .. } => Check::Address,
            Self::CertificateUnusable { .. } | Self::CertificateExpiry { .. } => Check::Certificate,
            Self::Unacknowledged(_) => Check::Unacknowledged,
            Self::TimerPanic(_) => Check::TimerPanic,
            Self::UndoneChange { .. } => Check::UndoneChange,
            Self::SplitChange { .. } => Check::SplitChange,
            Self::Switch(failure) => failure.check,
        }
    }

    /// The name of its check, which this release may not know.
    pub fn name(&self) -> &str {
        match self {
            Self::Fault(fault) => fault.name(),
            Self::Reported(problem) => &problem.check,
            _ => self.check().name(),
        }
    }

    /// Whether `other`, of the same member or the same cluster, follows from this cause. Its remedy would not help then.
    pub(crate) fn explains(&self, other: &Self) -> bool {
        use Check::*;
        let (own, check) = (self.check(), other.check());
        if matches!(other, Self::ProbeUnacknowledged { .. }) && EXCUSES.contains(&own) {
            return true;
        }
        match self {
            // An old release usually lacks the service's version too.
            Self::OldRelease => !matches!(check, Release | Encryption),
            Self::MissingVersion { .. } => !matches!(check, ServiceVersion | Release | Encryption),
            Self::RequiresEncryption { .. } | Self::SendsClearText { .. } => {
                SHUT_OUT.contains(&check)
            }
            Self::NotListed { .. } => matches!(other, Self::Fault(_)) && SHUT_OUT.contains(&check),
            Self::RefusesKey { .. } => matches!(check, Status | Counted),
            Self::LeaderHidden { .. } | Self::BlockingEntry { .. } => check == Quorum,
            _ if BAD_LOG.contains(&own) => {
                matches!(check, CaughtUp | Lag | Leader | Member | Progress | Counted)
            }
            // A node catches up only from a leader.
            _ => own == Leader && check == CaughtUp,
        }
    }
}
