//! Converts the configuration to the settings of the lower layers: replica, application half and sockets.

use core::time::Duration;
use std::time::SystemTime;

use dataplane::clock::Clock;
use dataplane::udp::UdpConfig;
use hovercraft::application::ApplicationSettings;
use hovercraft::replica;
use hovercraft::replier;
use hovercraft::store::StoreSettings;
use hovercraft::wire::configuration::{GroupConfig, MemberAddress};
use hovercraft::wire::{ClusterKeys, WrappedHashKey};
use hovercraft_config::{Cluster, Group, Member, Mode, ReplierPolicy};
use raft_core::config::{Config as RaftConfig, ConfigError as RaftError, Settings as RaftSettings};
use raft_core::ids::Incarnation;

/// The random low bits of an incarnation. The high bits hold its start time in milliseconds, with a range of years.
const RANDOM_BITS: u32 = 20;

/// Commands in flight from the network half to the application half. The ring is small enough to stay in the cache.
/// Further committed entries wait in the log.
const COMMANDS_MAX: u32 = 512;

/// Entries per append, including no-ops: as many as fit in a packet.
const ENTRIES_MAX: u16 = {
    assert!(hovercraft::wire::ENTRIES_MAX <= 1_024);
    #[allow(clippy::cast_possible_truncation, reason = "the line above")]
    let entries = hovercraft::wire::ENTRIES_MAX as u16;
    entries
};

/// Capacity of the audit. Older entries are dropped and counted, and the history check then reports an undecided
/// result.
const AUDIT_MAX: u32 = 1 << 22;

/// Audit capacity per entry of log capacity, so that a small log gets a small audit.
const AUDIT_LOGS: u32 = 16;

/// Maximum number of missing bodies, enough for all appends in flight. A congestion window limits the requests for
/// them.
const WANTS_MAX: u32 = 2_048;

/// The Raft settings: heartbeats, elections and log.
///
/// # Errors
///
/// The settings are inconsistent.
pub(crate) fn raft(group: &Group) -> Result<RaftConfig, RaftError> {
    let resources = &group.node.resources;
    RaftConfig::try_from(RaftSettings {
        heartbeat_interval: group.timing.heartbeat,
        election_timeout_min: group.timing.election_min,
        election_timeout_max: group.timing.election_max,
        log_capacity: bounded(resources.log_entries.next_power_of_two()),
        log_reserve: bounded(resources.log_reserve),
        append_entries_max: ENTRIES_MAX,
        ..RaftSettings::default()
    })
}

/// The settings of the network half, with a new incarnation.
pub(crate) fn replica(
    cluster: &Cluster,
    group: &Group,
    member: Member,
    keys: Option<ClusterKeys>,
    raft: RaftConfig,
) -> replica::Settings {
    let resources = &group.node.resources;
    let log_entries = bounded(resources.log_entries.next_power_of_two());
    let unordered_max = bounded(resources.unordered_max);
    let in_system_max = bounded(resources.in_system_max);
    let addresses = group.members.iter();
    let addresses = addresses.map(|&Member { id, data, admin }| MemberAddress { id, data, admin });
    replica::Settings {
        me: member.id,
        incarnation: incarnation(SystemTime::now(), rand::random()),
        mode: mode(group.mode),
        group: GroupConfig {
            limits: group.limits,
            addresses: addresses.collect(),
            name: cluster.name.clone(),
            wrapped_hash_key: WrappedHashKey::default(),
        },
        keys,
        aggregators: group.aggregators().to_vec(),
        replier: replier_policy(group.replier),
        bound: group.bound,
        raft,
        election_timeout_max: group.timing.election_max,
        log_entries,
        store: StoreSettings {
            bodies_max: log_entries + unordered_max,
            unordered_max,
            unordered_bytes: resources.unordered_bytes,
        },
        body_bytes: resources.body_bytes + resources.unordered_bytes + resources.reassembly_bytes,
        in_system_max,
        parked_max: bounded(resources.parked_max),
        wants_max: WANTS_MAX,
        reassembly_max: bounded(resources.reassembly_max),
        reassembly_bytes: resources.reassembly_bytes,
        reassembly_ttl: resources.reassembly_ttl,
        commands_max: match group.mode {
            // In this mode the value limits admission. In the other modes the bounded queues do (HC4).
            Mode::Unreplicated => in_system_max,
            Mode::Raft | Mode::Hovercraft => COMMANDS_MAX,
        },
        audit_max: if group.node.audit {
            AUDIT_MAX.min(log_entries.saturating_mul(AUDIT_LOGS))
        } else {
            0
        },
        seed: rand::random(),
    }
}

/// The settings of the application half.
pub(crate) fn application(group: &Group) -> ApplicationSettings {
    ApplicationSettings {
        answer_ttl: group.limits.answer_ttl,
        long_answer_bytes: group.node.resources.kept_replies_bytes,
        reply_max: group.limits.reply_max,
        seed: rand::random(),
    }
}

/// The socket settings: the member's own address, and the group's multicast address if clients use it.
pub(crate) fn udp(group: &Group, member: Member) -> UdpConfig {
    UdpConfig {
        groups: group.joined_groups(),
        receive_buffer: group.node.resources.receive_buffer,
        send_buffer: group.node.resources.send_buffer,
        datagram_max: group.datagram_max(),
        clock: Clock::start(),
        ..UdpConfig::new(member.data)
    }
}

/// Milliseconds of the wall clock, then random bits.
fn incarnation(start: SystemTime, random: u64) -> Incarnation {
    let since_1970 = start.duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
    let ms = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
    let number = ms << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS);
    // A clock before 1970 leaves only the random bits. Zero would mean "none".
    Incarnation::from_wire(number.max(1))
}

/// When an incarnation began, in milliseconds since 1970.
pub(crate) fn started_ms(incarnation: u64) -> u64 {
    incarnation >> RANDOM_BITS
}

/// How long ago an incarnation began, by the wall clock.
pub(crate) fn age_of(incarnation: u64) -> Option<Duration> {
    let began =
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(started_ms(incarnation)))?;
    began.elapsed().ok()
}

fn mode(mode: Mode) -> replica::Mode {
    match mode {
        Mode::Unreplicated => replica::Mode::Unreplicated,
        Mode::Raft => replica::Mode::Raft,
        Mode::Hovercraft => replica::Mode::Hovercraft,
    }
}

fn replier_policy(policy: ReplierPolicy) -> replier::ReplierPolicy {
    match policy {
        ReplierPolicy::Jbsq => replier::ReplierPolicy::Jbsq,
        ReplierPolicy::JbsqRotating => replier::ReplierPolicy::JbsqRotating,
        ReplierPolicy::Random => replier::ReplierPolicy::Random,
        ReplierPolicy::Leader => replier::ReplierPolicy::Leader,
    }
}

/// Counts in the file are below 2^24. A value above 32 bits would saturate.
fn bounded(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
