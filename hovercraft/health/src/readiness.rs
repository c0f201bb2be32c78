//! A node's checks of itself. They use only what its threads publish, so they also detect a stuck thread.

use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::replica::{Gauges, Role, Stall};
use serde::{Deserialize, Serialize};

use crate::check::Check;
use crate::milliseconds;

/// A thread counts as stuck if it starts no turn for this long, in addition to its longest sleep. A service call that
/// takes longer also counts.
pub const STUCK_AFTER: Duration = Duration::from_secs(1);

/// The checks of `/readyz`, in the order of its response.
const READY: [Check; 18] = [
    Check::NetworkThread,
    Check::ApplicationThread,
    Check::InlineThread,
    Check::Born,
    Check::Member,
    Check::Stays,
    Check::Leader,
    Check::CaughtUp,
    Check::Service,
    Check::Bodies,
    Check::HashKey,
    Check::Room,
    Check::Progress,
    Check::Counted,
    Check::Diverged,
    Check::History,
    Check::DiskRoom,
    Check::OtherCluster,
];

/// The checks of `/livez`. The application thread is excluded: all members execute a slow request together, and
/// restarting all of them would lose an in-memory state.
const LIVE: [Check; 2] = [Check::NetworkThread, Check::InlineThread];

/// Why a reader of the node's state avoids the node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Concern {
    /// The state is wrong, so listeners get no events from it.
    WrongEvents,
    /// The node may not apply new entries, so listeners move to another node.
    LateEvents,
    /// Observers must not copy the state.
    WrongLog,
    /// New entries may not arrive, so observers move to another source.
    LateLog,
}

impl Concern {
    fn checks(self) -> &'static [Check] {
        use Check::*;
        match self {
            Self::WrongEvents => &[Service, Diverged],
            Self::LateEvents => &[
                NetworkThread,
                ApplicationThread,
                InlineThread,
                Leader,
                CaughtUp,
                Bodies,
                HashKey,
                Progress,
                History,
                DiskRoom,
            ],
            Self::WrongLog => &[Born, Diverged, History],
            Self::LateLog => &[
                NetworkThread,
                ApplicationThread,
                InlineThread,
                Member,
                Leader,
                CaughtUp,
                Service,
                Bodies,
                Progress,
                DiskRoom,
            ],
        }
    }
}

/// What a running node knows about itself.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Vitals {
    pub gauges: Gauges,
    pub stall: Option<(Stall, Duration)>,
    /// The time since each thread started its last turn.
    pub network_turn_age: Duration,
    pub application_turn_age: Duration,
    /// Whether one thread runs both halves.
    pub is_inline: bool,
    /// The longest pause between two turns of a healthy thread.
    pub sleep_max: Duration,
    pub work: Option<Work>,
    /// The setting `resources.in_system_max`.
    pub in_system_max: u64,
    pub has_panicked: bool,
    pub has_diverged: bool,
    pub has_disk: bool,
    pub is_disk_full: bool,
    pub has_log_conflict: bool,
    /// The admin address of another cluster's leader that has recently claimed this node as a voter.
    pub claimed_by: Option<SocketAddr>,
}

/// What the service is doing.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Work {
    Entry(u64),
    Read,
    AbortedRead,
}

/// A failed check of a node, as `GET /readyz?json` reports it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Fault {
    NetworkThreadStuck {
        stalled_ms: u64,
    },
    ApplicationThreadStuck {
        stalled_ms: u64,
        work: Option<Work>,
    },
    InlineThreadStuck {
        stalled_ms: u64,
        work: Option<Work>,
    },
    Starting {
        elapsed_ms: u64,
        replay_end: Option<u64>,
        entry: Option<u64>,
    },
    NotJoined,
    NotReadmitted,
    NotVoter,
    Leaving,
    NoLeader,
    /// Without a leader, the node cannot tell what is committed.
    CommitUnknown,
    CatchingUp {
        unapplied: u64,
    },
    ServicePanicked,
    BodyLost,
    HashKeySealed,
    Overloaded {
        waiting: u64,
    },
    CommitsNothing {
        stalled_ms: u64,
    },
    LacksEntries {
        stalled_ms: u64,
    },
    Uncounted {
        stalled_ms: u64,
    },
    Diverged,
    LogConflict,
    DiskFull,
    Claimed {
        leader: SocketAddr,
    },
    /// A fault that a node of another release has described in words. `entry` is the one that its service executes.
    Described {
        check: String,
        trouble: String,
        entry: Option<u64>,
    },
}

impl Vitals {
    /// The checks of `/readyz` that apply to this node.
    pub fn ready_checks(&self) -> impl Iterator<Item = Check> {
        READY.into_iter().filter(|&check| self.applies(check))
    }

    /// The checks of `/livez` that apply to this node.
    pub fn live_checks(&self) -> impl Iterator<Item = Check> {
        LIVE.into_iter().filter(|&check| self.applies(check))
    }

    /// The failed checks of `/readyz`.
    pub fn faults(&self) -> impl Iterator<Item = Fault> {
        READY.into_iter().filter_map(|check| self.fault(check))
    }

    /// The first fault that gives readers this concern.
    pub fn fault_for(&self, concern: Concern) -> Option<Fault> {
        // A leader with a full disk is current, and all other disks may be full too.
        let is_excused = |check| check == Check::DiskRoom && self.role() == Role::Leader;
        let checks = concern.checks().iter().copied();
        checks.filter(|&check| !is_excused(check)).find_map(|check| self.fault(check))
    }

    fn applies(&self, check: Check) -> bool {
        match check {
            Check::NetworkThread | Check::ApplicationThread => !self.is_inline,
            Check::InlineThread => self.is_inline,
            Check::History | Check::DiskRoom => self.has_disk,
            _ => true,
        }
    }

    fn role(&self) -> Role {
        let place = usize::try_from(self.gauges.role).unwrap_or(usize::MAX);
        Role::ALL.get(place).copied().unwrap_or(Role::Joining)
    }

    /// The result of one check of `/readyz`.
    pub fn fault(&self, check: Check) -> Option<Fault> {
        let (gauges, role, work) = (&self.gauges, self.role(), self.work);
        let stuck = |age| (age > self.sleep_max + STUCK_AFTER).then(|| milliseconds(age));
        let knows_leader = role == Role::Alone || gauges.leader != 0;
        let unapplied = gauges.commit.saturating_sub(gauges.applied);
        let stall = || self.stall.map(|(stall, lasts)| Fault::of_stall(stall, lasts));
        match check {
            _ if !self.applies(check) => None,
            Check::NetworkThread => {
                Some(Fault::NetworkThreadStuck { stalled_ms: stuck(self.network_turn_age)? })
            }
            Check::ApplicationThread => {
                let stalled_ms = stuck(self.application_turn_age)?;
                Some(Fault::ApplicationThreadStuck { stalled_ms, work })
            }
            Check::InlineThread => {
                let stalled_ms = stuck(self.network_turn_age.min(self.application_turn_age))?;
                Some(Fault::InlineThreadStuck { stalled_ms, work })
            }
            Check::Born => (role == Role::Joining).then_some(Fault::NotJoined),
            Check::Member if role == Role::Joining || gauges.in_place != 0 => None,
            Check::Member if role == Role::Silent => Some(Fault::NotReadmitted),
            Check::Member => Some(Fault::NotVoter),
            Check::Stays => (gauges.leaving != 0).then_some(Fault::Leaving),
            Check::Leader => (!knows_leader).then_some(Fault::NoLeader),
            Check::CaughtUp if gauges.caught_up != 0 && unapplied < self.in_system_max => None,
            Check::CaughtUp if !knows_leader && unapplied == 0 => Some(Fault::CommitUnknown),
            Check::CaughtUp => Some(Fault::CatchingUp { unapplied }),
            Check::Service => self.has_panicked.then_some(Fault::ServicePanicked),
            Check::Bodies => (gauges.body_lost != 0).then_some(Fault::BodyLost),
            Check::HashKey => (gauges.hash_key_sealed != 0).then_some(Fault::HashKeySealed),
            Check::Room => (gauges.overloaded != 0).then(|| Fault::Overloaded {
                waiting: gauges.last.saturating_sub(gauges.applied) + gauges.unordered,
            }),
            Check::Progress | Check::Counted => stall().filter(|fault| fault.check() == check),
            Check::Diverged => self.has_diverged.then_some(Fault::Diverged),
            Check::History => self.has_log_conflict.then_some(Fault::LogConflict),
            Check::DiskRoom => self.is_disk_full.then_some(Fault::DiskFull),
            // A node without a leader of its own serves no second cluster.
            Check::OtherCluster if !knows_leader => None,
            Check::OtherCluster => self.claimed_by.map(|leader| Fault::Claimed { leader }),
            _ => unreachable!("{check:?} is no check of /readyz"),
        }
    }
}

impl Fault {
    fn of_stall(stall: Stall, lasts: Duration) -> Self {
        let stalled_ms = milliseconds(lasts);
        match stall {
            Stall::Commit => Self::CommitsNothing { stalled_ms },
            _ if stall.is_stale() => Self::LacksEntries { stalled_ms },
            _ => Self::Uncounted { stalled_ms },
        }
    }

    pub fn check(&self) -> Check {
        match self {
            Self::NetworkThreadStuck { .. } => Check::NetworkThread,
            Self::ApplicationThreadStuck { .. } => Check::ApplicationThread,
            Self::InlineThreadStuck { .. } => Check::InlineThread,
            Self::Starting { .. } => Check::Replay,
            Self::NotJoined => Check::Born,
            Self::NotReadmitted | Self::NotVoter => Check::Member,
            Self::Leaving => Check::Stays,
            Self::NoLeader => Check::Leader,
            Self::CommitUnknown | Self::CatchingUp { .. } => Check::CaughtUp,
            Self::ServicePanicked => Check::Service,
            Self::BodyLost => Check::Bodies,
            Self::HashKeySealed => Check::HashKey,
            Self::Overloaded { .. } => Check::Room,
            Self::CommitsNothing { .. } | Self::LacksEntries { .. } => Check::Progress,
            Self::Uncounted { .. } => Check::Counted,
            Self::Diverged => Check::Diverged,
            Self::LogConflict => Check::History,
            Self::DiskFull => Check::DiskRoom,
            Self::Claimed { .. } => Check::OtherCluster,
            Self::Described { check, .. } => Check::named(check),
        }
    }

    /// The name of its check, which this release may not know.
    pub fn name(&self) -> &str {
        match self {
            Self::Described { check, .. } => check,
            _ => self.check().name(),
        }
    }

    /// The entry that keeps the service busy.
    pub fn entry(&self) -> Option<u64> {
        match *self {
            Self::ApplicationThreadStuck { work: Some(Work::Entry(index)), .. }
            | Self::InlineThreadStuck { work: Some(Work::Entry(index)), .. } => Some(index),
            Self::Starting { entry, .. } | Self::Described { entry, .. } => entry,
            _ => None,
        }
    }
}

/// Describes a stall of this node.
pub fn describe(stall: Stall) -> &'static str {
    match stall {
        Stall::Commit => "the leader has pending requests, and commits nothing",
        Stall::Behind => "this node lacks entries that the leader has committed",
        _ => "the leader has no recent, durable acknowledgement from this voter",
    }
}

fn seconds(milliseconds: u64) -> f64 {
    Duration::from_millis(milliseconds).as_secs_f64()
}

/// Released tools and proxies read the entry from the end of this text. The tests of `compat.rs` keep it there.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const STUCK: &str = "the thread is stuck or has exited";
        let mut stalled = |ms, why: &str| write!(f, "stalled for {:.1} s: {why}", seconds(ms));
        match *self {
            Self::NetworkThreadStuck { stalled_ms } => stalled(stalled_ms, STUCK),
            Self::ApplicationThreadStuck { stalled_ms, work }
            | Self::InlineThreadStuck { stalled_ms, work } => match work {
                Some(Work::Entry(index)) => stalled(stalled_ms, &format!("executing entry {index}")),
                Some(Work::Read) => stalled(stalled_ms, "executing a read"),
                Some(Work::AbortedRead) => {
                    stalled(stalled_ms, "a read has aborted. The node exits when its retries end")
                }
                None => stalled(stalled_ms, STUCK),
            },
            Self::CommitsNothing { stalled_ms } => stalled(stalled_ms, describe(Stall::Commit)),
            Self::LacksEntries { stalled_ms } => stalled(stalled_ms, describe(Stall::Behind)),
            Self::Uncounted { stalled_ms } => stalled(stalled_ms, describe(Stall::Uncounted)),
            Self::Starting { elapsed_ms, replay_end, entry } => {
                write!(f, "starting for {:.1} s", seconds(elapsed_ms))?;
                replay_end.map_or(Ok(()), |last| write!(f, ", replaying its log up to {last}"))?;
                entry.map_or(Ok(()), |index| write!(f, ": executing entry {index}"))
            }
            Self::NotJoined => f.write_str(
                "this node has not joined a cluster yet. It is waiting for the other members, or on disk for \
                 `hovercraft-ctl bootstrap`",
            ),
            Self::NotReadmitted => f.write_str(
                "this node restarted and is not yet a member of the running cluster. The leader readmits it after its \
                 previous incarnation has been silent for an election timeout",
            ),
            Self::NotVoter => f.write_str(
                "this node is not a voter: it restarted and is catching up, or it was removed. Do not stop another \
                 node yet",
            ),
            Self::Leaving => {
                f.write_str("this node is shutting down, and waits until the cluster can continue without it")
            }
            Self::NoLeader => f.write_str("no leader is known"),
            Self::CommitUnknown => f.write_str("without a leader, this node cannot tell whether it is up to date"),
            Self::CatchingUp { unapplied: 0 } => {
                f.write_str("this node is catching up: it waits for a snapshot or for committed entries")
            }
            Self::CatchingUp { unapplied } => write!(
                f,
                "this node is catching up: {unapplied} committed entries are not applied yet, and there may be more"
            ),
            Self::ServicePanicked => f.write_str(
                "the service panicked and has stopped. `hovercraft-ctl health` shows whether it is safe to restart \
                 this node",
            ),
            Self::BodyLost => f.write_str(
                "no member has the body of a request in the Raft log. This node's error log identifies the request",
            ),
            Self::HashKeySealed => f.write_str(
                "the cluster's hash key is wrapped with a cluster key that is missing from this node's key file, or \
                 this node has not caught up with a key rotation yet",
            ),
            Self::Overloaded { waiting } => {
                write!(f, "overload: new requests are rejected, and {waiting} are waiting for execution")
            }
            Self::Diverged => {
                f.write_str("this node's state differs from the majority's, so it does not reply to clients")
            }
            Self::LogConflict => f.write_str(
                "this node has stopped, because the leader's log conflicts with entries that it has committed. A disk \
                 was rolled back to an older state",
            ),
            Self::DiskFull => f.write_str("the disk is full"),
            Self::Claimed { leader } => write!(
                f,
                "the cluster has split: the leader at {leader} lists this node as a voter, but has another cluster ID"
            ),
            Self::Described { ref trouble, .. } => f.write_str(trouble),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(role: Role) -> Vitals {
        let gauges =
            Gauges { role: role as u64, leader: 1, caught_up: 1, in_place: 1, ..Gauges::default() };
        Vitals { gauges, in_system_max: 100, has_disk: true, ..Vitals::default() }
    }

    #[test]
    fn each_fault_belongs_to_the_check_that_found_it() {
        assert_eq!(ready(Role::Follower).faults().next(), None);
        let long = 2 * STUCK_AFTER;
        let gauges = Gauges {
            leaving: 1,
            body_lost: 1,
            hash_key_sealed: 1,
            overloaded: 1,
            ..Gauges::default()
        };
        let broken = |role: Role, is_inline, stall| Vitals {
            gauges: Gauges { role: role as u64, ..gauges },
            stall: Some((stall, long)),
            network_turn_age: long,
            application_turn_age: long,
            is_inline,
            has_panicked: true,
            has_diverged: true,
            is_disk_full: true,
            has_log_conflict: true,
            ..ready(role)
        };
        let nodes = [
            broken(Role::Joining, true, Stall::Behind),
            broken(Role::Silent, false, Stall::Uncounted),
            Vitals { claimed_by: Some(crate::testing::admin(2)), ..ready(Role::Leader) },
        ];
        for check in READY {
            let fault = nodes.iter().find_map(|node| node.fault(check));
            assert_eq!(fault.map(|it| it.check()), Some(check));
        }
    }

    #[test]
    fn only_a_follower_with_a_full_disk_sends_its_readers_away() {
        for (role, fault) in [(Role::Leader, None), (Role::Follower, Some(Fault::DiskFull))] {
            let vitals = Vitals { is_disk_full: true, ..ready(role) };
            assert_eq!(vitals.fault_for(Concern::LateEvents), fault);
            assert_eq!(vitals.fault_for(Concern::LateLog), fault);
            assert_eq!(Vec::from_iter(vitals.faults()), [Fault::DiskFull]);
        }
    }

    #[test]
    fn a_service_that_hangs_sends_observers_away() {
        for (is_inline, check) in [(false, Check::ApplicationThread), (true, Check::InlineThread)] {
            let mut vitals = Vitals { is_inline, ..ready(Role::Follower) };
            vitals.application_turn_age = 2 * STUCK_AFTER;
            vitals.network_turn_age = if is_inline { 2 * STUCK_AFTER } else { Duration::ZERO };
            assert_eq!(vitals.fault_for(Concern::LateLog).map(|it| it.check()), Some(check));
        }
    }

    #[test]
    fn a_node_without_a_leader_does_not_claim_to_catch_up() {
        let mut vitals = ready(Role::Follower);
        vitals.gauges.caught_up = 0;
        assert_eq!(vitals.fault(Check::CaughtUp), Some(Fault::CatchingUp { unapplied: 0 }));
        vitals.gauges.leader = 0;
        assert_eq!(vitals.fault(Check::CaughtUp), Some(Fault::CommitUnknown));
    }
}
