//! Remedies in words. Tests carry them out, and docs/operations/recovery.md has the steps.

use core::fmt::{self, Display, Formatter};
use std::net::SocketAddr;

use super::{Remedy, Survivors};
use crate::check::Check;
use crate::noticed::{Namesake, SlowEntry};
use crate::{advice, names, observer_states};

const HOLDS_DATA: &str = "Its memory holds your data, and no majority is serving that could restore it, so do not \
    restart it now";

const FIRST_KEY: &str = "To give a cluster its first key, make `none` the first line of the key file, and restart the \
    nodes that already have the key (docs/reference/encryption.md)";

const START_OBSERVER: &str =
    "Start it. If it is running, its log shows whether it reaches no source or has a wrong key";

const OBSERVER_KEY: &str = "Give it a key file with the current cluster key, and restart it";

const MAY_SERVE: &str = "They may be serving, so do not restart them";

const LOST_MAJORITY: &str = "run `hovercraft-ctl snapshot save FILE`. It saves everything that the running nodes \
    hold, and reports what may be missing. Then stop all nodes, move their data directories aside if they have any, \
    and start each with `--restore FILE` (docs/operations/recovery.md)";

impl Display for Remedy {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standard(check) => f.write_str(standard(*check)),
            Self::Reported(text) => f.write_str(text),
            Self::SeeCluster(check) => write!(f, "See the cluster's finding `{}`", check.name()),
            Self::SeeOwn(check) => write!(f, "See this node's finding `{}`", check.name()),
            Self::Start { id } => write!(
                f,
                "If the node is down, start its unit, or its program with `--id {id}`. If its machine is lost, run \
                 `hovercraft-ctl members replace --id {id} …`. If it runs, allow TCP from this host to its admin port"
            ),
            Self::OpenAdminPort { id, admin } => write!(
                f,
                "Allow TCP from this host to {admin}. If the node has just failed, the others are about to elect \
                 another leader. {}",
                Self::Start { id: *id }
            ),
            Self::KeepRunning(Some(check)) => {
                write!(f, "{HOLDS_DATA}. {}", Self::SeeCluster(*check))
            }
            Self::KeepRunning(None) => write!(f, "{HOLDS_DATA}. Follow the other findings first"),
            Self::SetMulticast { address } => {
                write!(
                    f,
                    "Write `multicast: \"{address}\"` into its cluster.ron, and start it again"
                )
            }
            Self::RaiseMtu { is_on_disk } => raise_mtu(f, *is_on_disk),
            Self::Add { id, is_empty, data, admin } => {
                // The leader adds only a node without state.
                let first = match is_empty {
                    true => "Stop it, or",
                    false => {
                        "Stop it. To add it again, move its data directory aside if it has one, start it,"
                    }
                };
                write!(
                    f,
                    "{first} run `hovercraft-ctl members add --id {id} --data {data} --admin {admin}`, and then \
                     `hovercraft-ctl members promote --id {id}`"
                )
            }
            Self::SuspectClearText { first, refusing } => write!(
                f,
                "{first}. It may not encrypt, because messages in clear text were refused by {}. Compare its \
                 cluster.ron with theirs",
                names(refusing)
            ),
            Self::UseTheirKeys { have_none: true } => write!(f, "{MAY_SERVE}. {FIRST_KEY}"),
            Self::UseTheirKeys { have_none: false } => {
                write!(
                    f,
                    "{MAY_SERVE}. Check again with the cluster.ron and the key file that they have loaded"
                )
            }
            Self::RestoreMajority(survivors) => {
                write!(f, "{} {LOST_MAJORITY}", first_step(*survivors))
            }
            Self::EndEntry { index, is_on_disk, slow } => {
                end_entry(f, *index, *is_on_disk, slow.as_ref())
            }
            Self::SettleDispute { states, is_on_disk } => f.write_str(&states.remedy(*is_on_disk)),
            Self::StartOrCancel { id } => write!(
                f,
                "If it is down, start that node. To cancel the addition, run `hovercraft-ctl members remove --id {id}`"
            ),
            Self::StartObserver { address } => observer(f, START_OBSERVER, *address),
            Self::GiveObserverKey { address } => observer(f, OBSERVER_KEY, *address),
            Self::Readdress { id, data, admin } => readdress(f, *id, *data, *admin),
            _ => f.write_str(self.fixed_text()),
        }
    }
}

impl Remedy {
    /// The text of a remedy that names no node, address or index.
    fn fixed_text(&self) -> &'static str {
        match self {
            Self::Restart(Check::Service) => {
                "The other nodes are serving, so restart this node. It receives the state from them"
            }
            Self::Restart(Check::Status) => {
                "Its threads do not respond. Find the cause in its log, and restart it"
            }
            Self::Restart(_) => {
                "See its log for what the thread was doing, and restart it. The node rejoins automatically"
            }
            Self::ReadStateFirst => {
                "In mode unreplicated no other node has its state, so a restart begins empty. First read the data \
                 that you need with `GET /state?query=HEX` on its admin address"
            }
            Self::AwaitEntry => {
                "A majority is blocked, so do not restart it. See the cluster's finding `entry`"
            }
            Self::EmptyDirectory => advice::FRESH_DIRECTORY,
            Self::AwaitRepair => {
                "Keep the leader running, and wait until it has sent the entries again. If the leader runs an earlier \
                 release, stop this node, move its data directory aside, and start it on an empty one"
            }
            Self::StartOtherVoters => {
                "It does not vote until a leader has sent it the entries again. Start all other voters"
            }
            Self::CheckAgain => "It has just started. Check again",
            Self::ReachLeader => "Make the leader's admin port reachable, and check again",
            Self::CheckAdminPath => {
                "The node stores entries, so keep it running. Check that long TCP packets pass from its admin port to \
                 this host, or raise --timeout"
            }
            Self::CompareKeys => {
                "Compare the keys and `encryption` of this program with those of the node. This program uses the \
                 cluster key if it can read that, unless HOVERCRAFT_KEY names another"
            }
            Self::CompareStates => "Run `hovercraft-ctl compare`",
            Self::CopyKeys => {
                "Stop the node, copy the key file of the others to it, and start it again with their cluster.ron. After \
                 `keys rotate`, copy the file that this command has written instead. If the node then asks for its old \
                 key, keep that as the second line until it has caught up"
            }
            Self::FinishRotation => {
                "Run `hovercraft-ctl keys rotate` again, with the machine and the options of the last run"
            }
            Self::AddFirstKey => FIRST_KEY,
            Self::PreferEncryption => {
                "Restart it with `encryption: preferred`. Use `required` only after all nodes encrypt"
            }
            Self::CopyEncryption => {
                "Upgrade it if necessary, copy `encryption` and the keys from the other nodes, and restart it"
            }
            Self::LeaveRunning => "Leave it running, and see the other findings",
            Self::StartCluster => "Check that the file describes this cluster, and start its nodes",
            Self::SpeedUpSyncs => {
                "A majority is running, but each vote waits for a sync, and disks are slow. See the cluster's finding \
                 `disk-speed`"
            }
            Self::FixService { is_on_disk: true } => {
                "The data directories still have your data, so fix the service and restart the nodes. Or skip the \
                 entry that their logs name (docs/operations/recovery.md)"
            }
            Self::FixService { is_on_disk: false } => {
                "Do not restart any of them, because their memory holds your data. First run `hovercraft-ctl snapshot \
                 save FILE --after-panic`. Then fix the service, using the panic message in the nodes' logs. Then \
                 stop all nodes, and start each with a copy of that file and --restore FILE"
            }
            Self::KeepDisputed => {
                "Replace no node's state while a majority is down. Start the other members first. If their data is \
                 lost, run `hovercraft-ctl snapshot save FILE --node N --allow-diverged`"
            }
            Self::StartChangedNode => {
                "If it is down, start that node. Otherwise the leader drops the request after a while"
            }
            _ => unreachable!("the text of {self:?} has parameters"),
        }
    }
}

fn standard(check: Check) -> &'static str {
    match check {
        Check::Born => {
            "If the nodes had data on disk, mount their volumes and restart them. For a new cluster, start all members \
             of the file, and on disk run `hovercraft-ctl bootstrap`. All need the same mode, and the same --restore \
             file or none. Their logs name any node that differs"
        }
        Check::Member => {
            "Wait. It becomes a voter again when it reaches a leader and has caught up"
        }
        Check::Life => {
            "Wait. It becomes a voter again when it has caught up. `members list` shows its lag"
        }
        Check::Replay => {
            "Wait. If it stays at one entry while the others serve, stop it, move its data directory aside, and \
             start it on an empty one"
        }
        Check::Progress | Check::Counted => {
            "Stop no other node. Check this node's disk, and that UDP passes in both directions between it and the \
             leader. It recovers automatically"
        }
        Check::History => advice::HISTORY,
        Check::OtherCluster => {
            "Decide which cluster has your data. If it is the other one, stop this node, and give it a cluster.ron that \
             lists all members of that cluster. Move its data directory aside if it has one, and start it. Otherwise \
             stop the nodes of the other cluster"
        }
        Check::CaughtUp => "Wait. If it does not catch up, check its machine and network",
        Check::Lag => {
            "Check its machine and network. `hovercraft-ctl top` shows whether it is catching up"
        }
        Check::Log => {
            "Reduce the load until it has caught up, and restart no other node before that. Then raise \
             `resources.log_entries`, one node at a time, above the request rate times the duration of a snapshot \
             transfer"
        }
        Check::Bodies => {
            "Check the other nodes' findings before you restart any node. If only this node has the finding, restart \
             it"
        }
        Check::HashKey => {
            "If `hovercraft-ctl status` says that it LACKS a key, add that key as the second line of its `key_file`, \
             and run `hovercraft-ctl reload`. Otherwise wait while it catches up"
        }
        Check::Stays => {
            "Wait. It exits when the other nodes no longer need it, or after `stop_wait`. A second signal stops it \
             at once"
        }
        Check::Room => {
            "Reduce the load, or make the service faster. Larger `resources` help only against bursts"
        }
        Check::Multicast => advice::MULTICAST,
        Check::Release => "Install the release of the other nodes, and restart it",
        Check::ServiceVersion => "Start it with the program that the other members run",
        _ => standard_of_cluster(check),
    }
}

fn standard_of_cluster(check: Check) -> &'static str {
    match check {
        Check::ClusterLeader => {
            "Start a majority of the voters, and check that UDP passes in both directions between them"
        }
        Check::Stall => {
            "Follow the remedies of the other findings first. Check the voters' disks, and that UDP passes in both \
             directions between them. If only the leader is at fault and there is another voter, run \
             `hovercraft-ctl transfer`"
        }
        Check::Sessions => {
            "Close clients that are not needed. Sessions of killed clients expire after `limits.session_expiry`. Or \
             raise `limits.sessions_max` in cluster.ron, and run `hovercraft-ctl limits apply`"
        }
        Check::Number => Namesake::REMEDY,
        Check::Change => {
            "Wait. If it does not finish, voters of the old or the new configuration are missing"
        }
        Check::Cluster => {
            "Decide which cluster has your data, and stop the nodes of the other one. If the remaining nodes serve, \
             move each stopped node's data directory aside if it has one, and start it with their cluster.ron. \
             Otherwise recover from the lost majority (docs/operations/recovery.md)"
        }
        Check::Observer => {
            "Its state and its backups are out of date. Its log shows whether it lacks a source or does not keep up \
             (docs/operations/observers.md). If it is no longer needed, stop it and run `hovercraft-ctl observers \
             remove`"
        }
        Check::ObserverDiverged => observer_states::REMEDY,
        Check::Paths => {
            "Let UDP pass in both directions between their data addresses. Keep the leader running until then"
        }
        Check::MemberList => {
            "Write the members that `hovercraft-ctl members list` shows into that file. The node needs no restart, \
             unless its container mounts that single file"
        }
        Check::Snapshot => advice::SNAPSHOT,
        Check::ReplayOrder => advice::REORDERED_REMEDY,
        Check::RestoreOrder => {
            "Either `restore` mixes up values, or the snapshot has no fixed order. Correct `restore` before you \
             restart a node. If only the order of `snapshot` varies, sort its output or declare \
             `Node::unordered_snapshot`"
        }
        Check::DiskRoom => {
            "Remove other files or enlarge that file system. Delete nothing from the data directory. The node \
             resumes automatically. If neither is possible, restore a backup into empty directories and then delete \
             data (docs/operations/recovery.md)"
        }
        Check::DiskSpeed => {
            "Check `iostat -x` for other writers, and `dmesg` for errors. Give the data directory a disk of its own. \
             If the disk stays slow, raise `timing.election_min` and `timing.election_max`"
        }
        Check::Address => advice::ADDRESS,
        Check::Certificate => advice::CERTIFICATE,
        Check::UndoneChange => {
            "Wait, and keep its program until then. Another program could apply that change on this node alone"
        }
        Check::Unacknowledged => {
            "Check that the events' consumer runs, and that it acknowledges them"
        }
        Check::TimerPanic => {
            "The nodes' logs have the panic. Make up for the timer's work with a call, and correct its method in a new \
             version of the service. The nodes can be restarted despite this finding, which ends after ten minutes"
        }
        Check::SplitChange => {
            "Keep the side that has a majority of the voters. Stop the other nodes, move their data directories aside \
             if they have any, and start them with the program of the majority"
        }
        _ => "See its log",
    }
}

fn observer(f: &mut Formatter<'_>, step: &str, address: SocketAddr) -> fmt::Result {
    write!(
        f,
        "{step}. If it has moved or is no longer needed, run `hovercraft-ctl observers remove {address}`"
    )
}

fn readdress(
    f: &mut Formatter<'_>,
    id: u8,
    data: SocketAddr,
    admin: Option<SocketAddr>,
) -> fmt::Result {
    let (admin, source) = match admin {
        Some(admin) => (admin.to_string(), ""),
        None => ("ADMIN".to_owned(), ", where ADMIN is its `admin` address in its own cluster.ron"),
    };
    write!(
        f,
        "If that node runs on a copy of a data directory, stop it. If the member has moved there, run \
         `hovercraft-ctl members replace --id {id} --data {data} --admin {admin}`{source}. No node needs a restart"
    )
}

fn raise_mtu(f: &mut Formatter<'_>, is_on_disk: bool) -> fmt::Result {
    let how = if is_on_disk {
        "Then restart the other nodes one at a time, and this one last"
    } else {
        "Do not restart another node while this one is behind: the majority can be lost. Raise the link's MTU \
         instead, or apply the setting through a backup (docs/operations/recovery.md, \
         \"A change that needs a new cluster\")"
    };
    write!(
        f,
        "If the link is saturated, reduce the load, because a full queue drops large packets first. Otherwise {}. \
         A path below 576 bytes must be repaired instead. {how}",
        advice::MTU
    )
}

fn first_step(survivors: Survivors) -> &'static str {
    match survivors {
        Survivors::OutdatedDirectories => {
            "Follow the remedy for each member. If no majority is left,"
        }
        Survivors::Directories => {
            "The data directories still have your data, so start the voters again. If a node has started without its \
             volume, mount that and restart the node. If most directories are lost,"
        }
        Survivors::Memory => {
            "Bring the voters back first: see each member's findings. If most of them restarted and lost their state, \
             the majority cannot recover. In that case"
        }
    }
}

fn end_entry(
    f: &mut Formatter<'_>,
    index: u64,
    is_on_disk: bool,
    slow: Option<&SlowEntry>,
) -> fmt::Result {
    const WAIT: &str =
        "Wait if the index rises, or if the request is only slow. If it never finishes";
    match slow {
        Some(slow) if slow.obstacle.is_some() => write!(f, "{}. {WAIT}, ", slow.advice())?,
        Some(slow) => write!(f, "{}. If the entry cannot be ended, ", slow.advice())?,
        None => write!(f, "{WAIT}, ")?,
    }
    if is_on_disk {
        write!(f, "a restart executes it again: {}", advice::skip_advice(index))
    } else {
        f.write_str("the state cannot be saved. Stop all nodes, and start each with `--restore` and the last backup")
    }
}
