//! What an operator should do about a finding.

mod text;

use std::net::SocketAddr;

use hovercraft_integrity::comparison::Comparison;

use crate::check::Check;
use crate::noticed::SlowEntry;

/// The remedy of a finding.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Remedy {
    /// The remedy of a check that has only one, whatever the situation is.
    Standard(Check),
    /// Words from a node's NIC watcher, from a service's check, or about a switch.
    Reported(String),
    /// A finding of the cluster has the remedy.
    SeeCluster(Check),
    /// Another finding of this member has the remedy.
    SeeOwn(Check),

    // A member.
    Start {
        id: u8,
    },
    /// For a leader that the others still follow.
    OpenAdminPort {
        id: u8,
        admin: SocketAddr,
    },
    /// For a node whose thread or service has failed. The check says which.
    Restart(Check),
    /// A restart would lose state. The check is the cluster's finding with the remedy, if there is one.
    KeepRunning(Option<Check>),
    /// The same in mode `unreplicated`.
    ReadStateFirst,
    /// The same while one entry blocks the majority.
    AwaitEntry,
    EmptyDirectory,
    AwaitRepair,
    StartOtherVoters,
    CheckAgain,
    ReachLeader,
    CheckAdminPath,
    CompareKeys,
    CompareStates,
    CopyKeys,
    FinishRotation,
    AddFirstKey,
    PreferEncryption,
    CopyEncryption,
    LeaveRunning,
    SetMulticast {
        address: SocketAddr,
    },
    RaiseMtu {
        is_on_disk: bool,
    },
    Add {
        id: u8,
        is_empty: bool,
        data: SocketAddr,
        admin: SocketAddr,
    },
    /// The members in `refusing` have refused clear text, which may have come from this node.
    SuspectClearText {
        first: Box<Remedy>,
        refusing: Vec<u8>,
    },

    // The cluster.
    StartCluster,
    SpeedUpSyncs,
    UseTheirKeys {
        have_none: bool,
    },
    RestoreMajority(Survivors),
    FixService {
        is_on_disk: bool,
    },
    EndEntry {
        index: u64,
        is_on_disk: bool,
        slow: Option<SlowEntry>,
    },
    SettleDispute {
        states: Box<Comparison>,
        is_on_disk: bool,
    },
    KeepDisputed,
    StartChangedNode,
    StartOrCancel {
        id: u8,
    },
    StartObserver {
        address: SocketAddr,
    },
    GiveObserverKey {
        address: SocketAddr,
    },
    /// Tells the leader the new address of a member.
    Readdress {
        id: u8,
        data: SocketAddr,
        /// `None` if only the member's own file has it.
        admin: Option<SocketAddr>,
    },
}

/// What is left of a cluster without a majority.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Survivors {
    Directories,
    /// Some directories are rolled back or replaced.
    OutdatedDirectories,
    Memory,
}

/// What a remedy tells an operator to do to its member now.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Start the node if it is down.
    Start,
    /// Stop the node, and start it on its data directory if it has one.
    Restart,
    /// Stop the node, and start it without its state.
    RestartEmpty,
    Wait,
}

impl Remedy {
    /// `None` if the remedy needs an investigation, a decision or a changed file.
    pub fn action(&self) -> Option<Action> {
        match self {
            Self::Start { .. } => Some(Action::Start),
            Self::Restart(_) => Some(Action::Restart),
            Self::EmptyDirectory => Some(Action::RestartEmpty),
            Self::Standard(
                Check::Member | Check::Life | Check::CaughtUp | Check::Replay | Check::Stays,
            )
            | Self::KeepRunning(_)
            | Self::AwaitEntry
            | Self::AwaitRepair
            | Self::CheckAgain
            | Self::LeaveRunning => Some(Action::Wait),
            Self::SuspectClearText { first, .. } => first.action(),
            _ => None,
        }
    }
}
