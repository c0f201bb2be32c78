//! The interface between a node and the runtime of a state machine (design HC23).
//!
//! Services do not use this module. They implement `Machine` of the crate `hovercraft-machine`, whose `Runtime` keeps
//! the version, the settings, the timers and the open sessions as part of the service's state. The node only passes on
//! what the log says, and asks when the next timer is due.

use alloc::string::String;
use core::any::Any;
use core::net::SocketAddr;
use core::ops::RangeInclusive;

use super::calls::CallReport;
use crate::request_id::ClientAddress;
use crate::signed::KeyId;

/// The longest settings text, in bytes.
pub const SETTINGS_MAX: usize = 4 << 10;

/// The longest description of a service's interface, in bytes.
pub const INTERFACE_MAX: usize = 256 << 10;

/// The beginning of a state machine's snapshot. Its format and its version follow, in two bytes each. The second half is
/// random, so that no service's own snapshot begins with these bytes.
#[doc(hidden)]
pub const MACHINE_MAGIC: [u8; 16] = *b"HCMACHIN\x9d\x41\xe7\x0c\xb2\x58\xfa\x36";

/// An input other than a request. Except for [`Self::Caller`], every node handles it at the same log index.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Event<'a> {
    /// The next request comes from this client. This changes no replicated state.
    Caller {
        /// The ID of the cluster. It changes at a bootstrap from a backup, which ends all sessions.
        cluster: u64,
        /// The client.
        caller: Caller,
    },
    /// A client has opened a session.
    Opened {
        /// The ID of the cluster.
        cluster: u64,
        /// The client.
        caller: Caller,
    },
    /// A client has closed its session.
    Closed {
        /// The session.
        session: u64,
    },
    /// A session has had no request for `limits.session_expiry`.
    Expired {
        /// The session.
        session: u64,
    },
    /// Log time has advanced.
    Tick {
        /// The ID of the cluster.
        cluster: u64,
    },
    /// The version or the settings change, unless the service rejects the result.
    Configure {
        /// The new version. One below the version in force keeps that version.
        version: u16,
        /// The new settings, or `None` to keep those in force.
        settings: Option<&'a str>,
    },
    /// The [`Self::Configure`] that follows in the same entry stores this description, if it leaves `version` in force
    /// and that version has none yet.
    Described {
        /// The version that it describes.
        version: u16,
        /// The description.
        interface: &'a str,
    },
    /// The leader reports the voters' clocks. Another event follows in the same entry.
    Clocks(Clocks),
    /// An operator skips this entry in a recovery, because it hangs or kills the service. No running node sends this.
    Skipped {
        /// Whether this replaces the entry's request. Otherwise it precedes another event.
        is_request: bool,
    },
    /// A restored cluster continues after this index, which is far above that of its backup. Only the service `kv` is
    /// renumbered.
    Renumbered {
        /// The last index in the backup.
        backup: u64,
    },
    /// The [`Self::Configure`] that follows in the same entry keeps the old version and settings, if the service panics
    /// there and survives.
    Undoable,
    /// An operator restores a backup into the running cluster. `restore`, [`Self::Loaded`] and [`Self::Restored`]
    /// follow in this entry. A node replaces the instance here, so that `restore` starts from an empty state.
    Restoring,
    /// `restore` has loaded that backup. This precedes all other events of the new state.
    Loaded {
        /// The version in force, to which the state is migrated next.
        version: u16,
        /// The [`MachineStatus::replay_floor`] of the replaced state. Its entries are still in the log.
        replay_floor: u64,
    },
    /// The state is now that of a backup, and all sessions have ended.
    Restored {
        /// The ID of the cluster, which has not changed.
        cluster: u64,
        /// The last index whose effects the state has. It is 0 for a backup of another cluster.
        backup: u64,
    },
}

/// What a majority of the voters' clocks say at a log entry, in microseconds since 1970 (design HC23e).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Clocks {
    /// The latest date that a majority has reached.
    pub earliest_us: u64,
    /// The earliest date that a majority has not passed.
    pub latest_us: u64,
}

impl Clocks {
    /// All clocks show this date.
    #[must_use]
    pub fn at(date_us: u64) -> Self {
        Self { earliest_us: date_us, latest_us: date_us }
    }
}

/// The client that sent a request. Comparisons ignore its permission, which belongs to one request.
#[derive(Clone, Copy, Debug, Eq)]
pub struct Caller {
    session: u64,
    client: ClientAddress,
    may_operate: bool,
}

impl PartialEq for Caller {
    fn eq(&self, other: &Self) -> bool {
        self.session == other.session && self.client == other.client
    }
}

impl Caller {
    /// A client with this session, or with none if `session` is 0. It may not operate.
    #[inline]
    #[must_use]
    pub fn new(session: u64, client: ClientAddress) -> Self {
        Self { session, client: client.without_hkdf_keys(), may_operate: false }
    }

    /// The same client, with or without the permission `operate`.
    #[inline]
    #[must_use]
    pub fn with_operate(self, may_operate: bool) -> Self {
        Self { may_operate, ..self }
    }

    /// Whether the client had the permission `operate` when its request was ordered. In a cluster without an access
    /// list, every client has it. All replicas and replays get the same result.
    ///
    /// It is `false` before the version `Machine::PERMISSIONS_FROM`, in session events, and in stale reads.
    #[inline]
    #[must_use]
    pub fn may_operate(&self) -> bool {
        self.may_operate
    }

    /// The client's session. Standard R2P2 clients and stale reads have none. In mode `unreplicated`, only ordered
    /// clients are sure to have one.
    #[inline]
    #[must_use]
    pub fn session(&self) -> Option<u64> {
        Some(self.session).filter(|&session| session != 0)
    }

    /// The key that authenticated the client, in a cluster with client keys. Only this proves an identity.
    #[must_use]
    pub fn key(&self) -> Option<KeyId> {
        self.client.key()
    }

    /// The source address that the leader saw. It is not authenticated, and it can change within a session.
    /// The first 32 bits of an IPv6 address are zero if the client has a key.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.key().map_or(self.client, |_| self.client.without_key()).socket()
    }

    /// Address and key in the form that log entries carry.
    #[must_use]
    pub fn client(&self) -> ClientAddress {
        self.client
    }
}

/// What a program's state machine supports. It is constant.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Support {
    /// The versions that the program can run.
    pub versions: RangeInclusive<u16>,
    /// Whether any of them needs callers and session events.
    pub tracks_clients: bool,
    /// The writes that need the permission `operate`: the first version with that rule, and their first bytes.
    pub operator_requests: &'static [(u16, &'static [u8])],
    /// The first version that needs [`Caller::may_operate`].
    pub permissions_from: Option<u16>,
    /// The description of each version, lowest first. Only a typed service has any, and only it gets a date.
    pub interfaces: &'static [String],
    /// Whether a read can ask for the date, which must then advance in an idle cluster too.
    pub reads_date: bool,
}

impl Support {
    /// Creates a value without operator requests, permissions and descriptions.
    #[must_use]
    pub fn new(versions: RangeInclusive<u16>, tracks_clients: bool) -> Self {
        Self {
            versions,
            tracks_clients,
            operator_requests: &[],
            permissions_from: None,
            interfaces: &[],
            reads_date: false,
        }
    }

    /// The program's description of this version.
    #[must_use]
    pub fn interface(&self, version: u16) -> Option<&'static str> {
        let position = version.checked_sub(*self.versions.start())?;
        self.interfaces.get(usize::from(position)).map(String::as_str)
    }
}

/// What the leader needs to know about the applied state.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub struct MachineStatus {
    /// The version in force. It is 0 until the first [`Event::Configure`].
    pub version: u16,
    /// The log time at which the earliest timer is due, in microseconds.
    pub next_timer_us: Option<u64>,
    /// Whether the machine awaits the end of a session.
    pub has_sessions: bool,
    /// Whether the state has a description of the version in force.
    pub is_described: bool,
    /// The index of the last entry that a node should take from a snapshot instead of executing it later, or 0.
    pub replay_floor: u64,
}

/// The parts of a state machine that a node can inspect.
pub trait MachineInfo {
    /// What the program supports.
    fn support(&self) -> Support;

    /// The status of the applied state. The node asks after every command.
    fn status(&self) -> MachineStatus;

    /// The settings in force.
    fn settings(&self) -> &str;

    /// Checks whether this version accepts these settings.
    ///
    /// # Errors
    ///
    /// The service's reason for rejecting them.
    fn check_settings(&self, version: u16, settings: &str) -> Result<(), String>;

    /// Why the last `restore` failed, if the runtime knows more than the offset.
    fn restore_error(&self) -> Option<&str>;

    /// The stored description of the version in force.
    fn interface(&self) -> Option<&str> {
        None
    }

    /// How this program contradicts a stored description. It cannot execute that log or restore that snapshot.
    fn contradiction(&self) -> Option<&str> {
        None
    }

    /// The replicated date at this log time, in microseconds since 1970.
    fn date_us(&self, _log_time_us: u64) -> Option<u64> {
        None
    }

    /// What this instance has counted about the calls of a typed service.
    fn calls(&self) -> CallReport {
        CallReport::default()
    }

    /// The machine's event streams (design HC24). Their type is `Streams` of the crate `hovercraft-streams`, which
    /// depends on this one.
    fn streams(&self) -> Option<&dyn Any> {
        None
    }
}
