//! Causes in words.

use core::fmt::{self, Display, Formatter};

use super::{Cause, DiskTrouble, Shortfall};
use crate::probe::ProbeError;
use crate::progress::ProgressReport;
use crate::{advice, names, paths, size, span};

impl Display for Cause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fault(fault) => fault.fmt(f),
            Self::Reported(problem) => f.write_str(&problem.trouble),
            Self::Silent(failure) | Self::NoStatus(failure) => failure.fmt(f),
            Self::SilentLeader { admin, failure } => write!(
                f,
                "the other nodes follow it as their leader, but its admin port {admin} is unreachable ({failure})"
            ),
            Self::NewIncarnation => f.write_str(
                "it restarted without its state, and its new incarnation is catching up",
            ),
            Self::Lag { entries } => write!(f, "{entries} entries behind the leader"),
            Self::LogWrapped { times } => {
                write!(
                    f,
                    "the leader's log wrapped around {times} times while a snapshot was being sent to this node"
                )
            }
            Self::ProbeUnacknowledged { index } => write!(
                f,
                "it does not count towards a majority: the leader got no durable acknowledgement of entry {index} \
                 from it"
            ),
            Self::OtherMulticast { own, usual } => {
                write!(f, "it listens for clients on {own}, but the other nodes listen on {usual}")
            }
            Self::NoMulticast { address } => write!(
                f,
                "client multicast to {address} does not reach it, so it gets requests from other nodes or not at all"
            ),
            Self::NarrowPath { senders } => write!(
                f,
                "it receives small packets from {} but no large ones. The sender falls back to smaller packets. If \
                 they are lost too, or if it runs an earlier release, this node cannot catch up",
                if senders.is_empty() { "another node".to_owned() } else { names(senders) }
            ),
            Self::Replaced => f.write_str(advice::REPLACED_TROUBLE),
            Self::RolledBack => f.write_str(advice::ROLLED_BACK_TROUBLE),
            Self::NotListed { is_empty: true, .. } => {
                f.write_str("it runs without state, and is not a member")
            }
            Self::NotListed { .. } => {
                f.write_str("it runs with its own state, but is not a member")
            }
            Self::RetiredKey { sends } => {
                write!(f, "wrong key: it sends with key {sends}, which a rotation has retired")
            }
            Self::LoneKey { sends: Some(key), .. } => {
                write!(f, "wrong key: it sends with key {key}, which no other node accepts")
            }
            Self::LoneKey { .. } => {
                f.write_str("wrong key: it has no cluster key, but the other nodes have one")
            }
            Self::RefusesKey { has_key: true } => {
                f.write_str("wrong key: it lacks this program's key, which the leader accepts")
            }
            Self::RefusesKey { .. } => {
                f.write_str("wrong key: it has no cluster key, but the leader has one")
            }
            Self::RequiresEncryption { clear } => {
                write!(
                    f,
                    "it requires encryption, so it refuses the clear text of {}",
                    names(clear)
                )
            }
            Self::SendsClearText { requiring, .. } => {
                write!(f, "it does not encrypt, which {} cannot accept", names(requiring))
            }
            Self::OldRelease => {
                f.write_str("its release is older than the cluster's rules require")
            }
            Self::MissingVersion { version } => {
                write!(f, "its program does not support version {version} of the service")
            }
            _ => self.describe_cluster(f),
        }
    }
}

impl Cause {
    fn describe_cluster(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader => f.write_str("there is no leader"),
            Self::NoResponse { group } => write!(f, "no member of group {group} responds"),
            Self::LeaderHidden { refusing, .. } => {
                write!(
                    f,
                    "the leader is unknown, because this program is refused by {}",
                    names(refusing)
                )
            }
            Self::NoMajority { shortfall, panicked } if panicked.is_empty() => shortfall.fmt(f),
            Self::NoMajority { shortfall, panicked } => {
                write!(f, "{shortfall}, because the service panicked on {}", names(panicked))
            }
            Self::BlockingEntry { index } => {
                write!(f, "no majority is serving, and the service is executing entry {index}")
            }
            Self::Stall { wait, report } => {
                write!(f, "a request was not committed within {wait:.1?}: {}", why_stalled(report))
            }
            Self::StatesDiffer { seconds_ago, states, outputs } => {
                write!(
                    f,
                    "at index {}, {} ago, {}",
                    states.index,
                    span(*seconds_ago),
                    states.sides()
                )?;
                outputs.iter().try_for_each(|it| {
                    write!(f, ". In their output at index {}, {}", it.index, it.sides())
                })
            }
            Self::SessionsFull { open } => {
                write!(
                    f,
                    "{open} sessions are open, which is the limit, so new clients are refused"
                )
            }
            Self::Namesake(namesake) => namesake.fmt(f),
            Self::ChangePending(change) => {
                write!(f, "{} of node {} is pending", change.what, change.id)
            }
            Self::ChangeInProgress => f.write_str("a membership change is in progress"),
            Self::SeveralClusters { nodes } => {
                let clusters = nodes.iter().map(|(id, nodes)| format!("{id} ({})", names(nodes)));
                let clusters = Vec::from_iter(clusters).join(", ");
                write!(f, "the members belong to different clusters: {clusters}")
            }
            Self::StaleObserver { address, reason } => {
                write!(f, "the observer at {address} is stale: {reason}")
            }
            Self::ObserverGone(it) => {
                write!(f, "the observer at {} has not reported for {}", it.address, it.silence())
            }
            Self::ObserverRefused(it) => {
                write!(
                    f,
                    "the members refuse the cluster key {} of the observer at {}",
                    it.sends, it.address
                )
            }
            Self::ObserverSnapshotFails { address, fault } => {
                write!(f, "the observer at {address}: {fault}")
            }
            Self::ObserverDiverged { address, index } => {
                write!(f, "the observer at {address} differs from the members at index {index}")
            }
            Self::SnapshotFails { node, fault } => write!(f, "node {node}: {fault}"),
            Self::ReplayReordered { node, index } => {
                write!(f, "node {node}: {}, at index {index}", advice::REORDERED)
            }
            Self::RestoreReordered { node } => write!(f, "node {node}: {}", advice::RESTORE_ORDER),
            _ => self.describe_setup(f),
        }
    }

    /// The cluster's causes that concern disks, networks, files, certificates, programs and switches.
    fn describe_setup(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk { node, directory, trouble } => {
                write!(f, "the disk of node {node} ({directory}) {trouble}")
            }
            Self::WrongAddress { receiver, sender, from } => write!(
                f,
                "node {receiver} ignores packets of node {sender} from {from}, because that address is in neither its \
                 log nor its cluster file"
            ),
            Self::PathsCut(cut) => write!(
                f,
                "no packets pass between {}, so an election may fail after a failure of the leader",
                paths::describe(cut)
            ),
            Self::OutdatedMemberList { node, unlisted } => write!(
                f,
                "the cluster.ron of node {node} lacks {}, and lists no majority of the voters. If the nodes in that \
                 file lose their state, they can bootstrap a second, empty cluster",
                names(unlisted)
            ),
            Self::CertificateUnusable { node, why } => {
                write!(f, "node {node} has no certificate: {why}")
            }
            Self::CertificateExpiry { node, seconds_left } => {
                write!(f, "the certificate of node {node} {}", advice::expiry(*seconds_left))
            }
            Self::UndoneChange { node, index } => {
                write!(
                    f,
                    "node {node} has no snapshot yet that covers the undone change at index {index}"
                )
            }
            Self::Unacknowledged(events) => write!(
                f,
                "unacknowledged events fill {} of the service's {} bytes. When they are full, calls that emit an event \
                 are rejected, and such timers wait",
                events.bytes, events.bytes_max
            ),
            Self::TimerPanic(panic) => write!(
                f,
                "the timer `{}` of the service panicked at index {}, {} s ago. Its work was undone, and it does not fire \
                 again",
                panic.timer, panic.index, panic.seconds_ago
            ),
            Self::SplitChange { changed, kept } => write!(
                f,
                "a change of the service's version or settings took effect on {}, but not on {}",
                names(changed),
                names(kept)
            ),
            Self::Switch(failure) => f.write_str(failure.trouble),
            _ => unreachable!("{self:?} is about a member"),
        }
    }
}

fn why_stalled(report: &Result<ProgressReport, ProbeError>) -> String {
    match report {
        Err(error) => error.to_string(),
        Ok(ProgressReport { counted: Some(voters), .. }) if !voters.is_empty() => {
            format!("only {} acknowledged it", names(voters))
        }
        Ok(ProgressReport { node, commit, .. }) => {
            format!("the leader, node {node}, has committed nothing after index {commit}")
        }
    }
}

impl Display for DiskTrouble {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Filling { free_bytes, wanted_bytes } => write!(
                f,
                "is filling: {} are free, and the next snapshot with its log needs {}. Keep three times that free",
                size(free_bytes),
                size(wanted_bytes)
            ),
            Self::Full => f.write_str(
                "is full: writes are refused unless a majority has free space, and reads go on in the reserved space",
            ),
            Self::ReserveUsedUp => f.write_str(
                "is full, and the reserved space is used up: reads are refused too, unless a majority has free space",
            ),
            Self::Slow { sync_ms } => write!(f, "is slow: syncs took up to {sync_ms} ms in the last minute"),
        }
    }
}

impl Display for Shortfall {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { available, voters, are_outgoing, without } = *self;
        let name = if are_outgoing { "old voters" } else { "voters" };
        let rest = without.map(|id| format!(" without node {id}")).unwrap_or_default();
        write!(f, "{available} of {voters} {name} are available{rest}: no majority")
    }
}
