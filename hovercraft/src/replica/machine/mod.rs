//! State machines: the entries and events behind a service's timers, sessions, version and settings (design HC23).
//!
//! | file | job |
//! |---|---|
//! | `clocks.rs` | entries with the date of a majority's clocks (HC23e) |
//! | `configure.rs` | entries that set the version and the settings (HC23a) |
//! | `events.rs` | commands for callers, sessions, ticks and configurations (HC23b) |
//! | `interface.rs` | when a typed service's description enters the log (HC23d) |
//! | `leases.rs` | which members may use a step without a verdict (HC29d) |
//! | `permissions.rs` | whether a caller may operate (HC16f) |
//! | `steps.rs` | verdicts on slow steps, and the renewal of sessions during a backlog (HC29) |
//! | `ticks.rs` | entries that advance log time for timers and sessions (HC23c) |
//!
//! All replicated state of these features belongs to the service. This module knows only the status that the
//! application half last reported. An outdated status can delay an entry or cause a needless one, and never changes how
//! an entry is applied.

use r2p2::Instant;
use r2p2::service::events::{MachineInfo, MachineStatus, Support};
use raft_core::ids::{LogIndex, Term};

use super::{Replica, Stage};
use crate::entry::{ServiceEntry, UNDOABLE};
use crate::verdict::Verdict;

mod clocks;
mod configure;
mod events;
mod interface;
mod leases;
mod permissions;
mod steps;
mod ticks;

use clocks::{Offsets, WallClocks};
pub use configure::ConfigureError;
use leases::Leases;
pub(super) use permissions::Callers;
use steps::Steps;
pub use steps::{StepFate, StepWish};

/// The position of the highest supported version in the header field `state_hash`, next to the protocol level.
pub(super) const VERSION_SHIFT: u32 = 16;

/// The bit of the same field with which a node says that it serves event streams to listeners (HC24e).
pub(super) const HAS_LISTENERS: u64 = 1 << 32;

/// The protocol level that introduced [`UNDOABLE`].
const UNDOES_CHANGES: u16 = 7;

/// What the replica knows about its service.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    /// `None` for an ordinary service.
    support: Option<Support>,
    tracks_clients: bool,
    undoes_changes: bool,
    /// The highest supported version and [`HAS_LISTENERS`], as messages advertise them.
    advertised: u64,
    /// The settings for a new cluster.
    first_settings: String,
    /// The highest version that accepts them.
    first_version: u16,
    status: MachineStatus,
    /// The term in which this node appended the cluster's first configuration, until the service is configured too.
    bootstraps_in: Option<Term>,
    /// This node's last configuration of the service, with the highest version that it has proposed in that term.
    configured: Appended<u16>,
    /// This node's last tick, with its log time.
    ticked: Appended<u64>,
    /// This node's last entry with the clocks.
    dated: Appended<Offsets>,
    clocks: Box<WallClocks>,
    /// When the next tick is due.
    tick_at: Instant,
    steps: Steps,
    leases: Box<Leases>,
}

/// An entry that this node appended as leader.
#[derive(Clone, Copy, Debug, Default)]
struct Appended<T> {
    term: Term,
    index: LogIndex,
    value: T,
}

impl<T: Copy + Default> Appended<T> {
    /// The entry, unless it belongs to an earlier term and may have been truncated.
    fn in_term(self, term: Term) -> Self {
        if self.term == term { self } else { Self::default() }
    }
}

impl Machine {
    pub(super) fn new() -> Self {
        Self {
            support: None,
            tracks_clients: false,
            undoes_changes: false,
            advertised: 0,
            first_settings: String::new(),
            first_version: 0,
            status: MachineStatus::default(),
            bootstraps_in: None,
            configured: Appended::default(),
            ticked: Appended::default(),
            dated: Appended::default(),
            clocks: Box::default(),
            tick_at: Instant::MAX,
            steps: Steps::new(),
            leases: Box::default(),
        }
    }

    /// Whether the service is a state machine.
    #[inline]
    pub(super) fn exists(&self) -> bool {
        self.support.is_some()
    }

    /// The log time of the earliest timer that the applied entries have set.
    #[inline]
    pub(super) fn next_timer_us(&self) -> Option<u64> {
        self.status.next_timer_us
    }

    /// Whether the service needs callers and session events.
    #[inline]
    pub(super) fn tracks_clients(&self) -> bool {
        self.tracks_clients
    }

    /// The writes that need the permission `operate` (HC16b).
    #[inline]
    pub(super) fn operator_requests(&self) -> &'static [(u16, &'static [u8])] {
        self.support.as_ref().map_or(&[], |support| support.operator_requests)
    }

    /// Whether the applied version needs its callers' permissions (HC16f).
    #[inline]
    pub(super) fn asks_for_permissions(&self) -> bool {
        let first = self.support.as_ref().and_then(|support| support.permissions_from);
        first.is_some_and(|first| self.status.version >= first)
    }

    /// Whether a change can return to the version in force. A new machine may have none that it can run (HC23a).
    fn can_undo_change(&self) -> bool {
        let lowest = self.support.as_ref().map_or(0, |support| *support.versions.start());
        self.undoes_changes && self.status.version >= lowest
    }

    /// The additional commands that one entry can need: expiries, and a caller or a session event.
    #[inline]
    pub(super) fn commands_per_entry(&self) -> u32 {
        2 * u32::from(self.tracks_clients)
    }

    /// The bits that this node adds to the protocol level in its messages.
    #[inline]
    pub(super) fn advertised(&self) -> u64 {
        self.advertised
    }

    #[inline]
    pub(super) fn deadline(&self) -> Instant {
        self.tick_at.min(self.steps.check_at)
    }

    /// Notes that this leader has appended the first configuration of a new cluster.
    pub(super) fn bootstrap(&mut self, term: Term) {
        self.bootstraps_in = Some(term);
    }
}

impl Replica {
    /// Declares that the service is a state machine. Call this before any other input. `settings` are those of the
    /// configuration file, with which this node would bootstrap a cluster.
    ///
    /// # Panics
    ///
    /// If [`Settings::commands_max`](super::Settings::commands_max) is below 4. In mode `unreplicated` that
    /// applies only to a machine that tracks clients.
    pub fn set_machine(&mut self, now: Instant, machine: &dyn MachineInfo, settings: &str) {
        let support = machine.support();
        let (is_alone, highest) = (self.is_alone(), *support.versions.end());
        let needs_one = is_alone && !support.tracks_clients;
        assert!(needs_one || self.settings.commands_max >= 4, "an entry can need four commands");
        self.machine.tracks_clients = support.tracks_clients;
        self.machine.advertised = u64::from(highest) << VERSION_SHIFT;
        let accepts = |version: &u16| machine.check_settings(*version, settings).is_ok();
        self.machine.first_version = support.versions.clone().rfind(accepts).unwrap_or(highest);
        self.machine.support = Some(support);
        settings.clone_into(&mut self.machine.first_settings);
        if is_alone {
            let appended = self.append_configure(now, self.machine.first_version, Some(settings));
            assert!(appended.is_some(), "the command ring is empty, and the wall clock is set");
        }
    }

    /// Sets the value of [`Application::machine_status`](crate::application::Application::machine_status). Call this
    /// before [`Self::completed`].
    #[inline]
    pub fn set_machine_status(&mut self, status: MachineStatus) {
        if status.replay_floor != self.machine.status.replay_floor {
            self.core.set_replay_floor(LogIndex::from_wire(status.replay_floor)); // HC26d
            // HC23a: a version that was undone must not keep the old program out.
            if status.replay_floor >= self.machine.configured.index.to_wire() {
                self.machine.configured.value = status.version;
            }
        }
        self.machine.status = status;
    }

    /// The machine's [`MachineStatus::replay_floor`].
    #[must_use]
    pub fn replay_floor(&self) -> LogIndex {
        LogIndex::from_wire(self.machine.status.replay_floor)
    }

    /// Makes this node's changes of the service undoable, if all members support that (HC23a). The drivers of all
    /// members must then replace a snapshot on disk that is older than [`Self::replay_floor`].
    pub fn undo_failed_changes(&mut self) {
        self.machine.undoes_changes = true;
    }

    /// Sets whether this node has listeners. The leader then tells it of each commit without delay (HC24e).
    pub fn set_has_listeners(&mut self, has_listeners: bool) {
        let bit = if has_listeners { HAS_LISTENERS } else { 0 };
        self.machine.advertised = self.machine.advertised & !HAS_LISTENERS | bit;
    }

    /// Whether a program with this highest version can follow this leader's log. A program that is older than the
    /// leader's must wait until the entries of earlier terms are applied, because one of them may raise the version.
    pub(super) fn is_version_sufficient(&self, highest: Option<u16>) -> bool {
        let proposed = self.machine.configured.in_term(self.core.term()).value;
        let Some(support) = &self.machine.support else { return true };
        highest.is_none_or(|highest| {
            highest >= self.machine.status.version.max(proposed)
                && (self.is_status_current() || highest >= *support.versions.end())
        })
    }

    /// Whether a write needs the permission `operate`. It does if this leader cannot know the version yet.
    #[inline]
    pub(super) fn needs_operator(&self, request: &[u8]) -> bool {
        self.machine.operator_requests().iter().any(|&(first, prefix)| {
            let proposed = || self.machine.configured.in_term(self.core.term()).value;
            request.starts_with(prefix)
                && (self.machine.status.version.max(proposed()) >= first
                    || !self.is_status_current())
        })
    }

    /// Whether this leader's status covers all entries of earlier terms.
    fn is_status_current(&self) -> bool {
        self.core.first_of_term().is_some_and(|first| first <= self.dispatch.applied())
    }

    fn is_alone(&self) -> bool {
        self.membership.stage() == Stage::Unreplicated
    }

    /// Appends an entry for the service, or dispatches it in mode `unreplicated`. `None` if that is not possible now.
    fn append_for_service(
        &mut self,
        now: Instant,
        what: ServiceEntry,
        body: &[u8],
    ) -> Option<LogIndex> {
        if self.is_alone() {
            return self.dispatch_without_log(now, what, body);
        }
        if what == ServiceEntry::Tick && self.has_steps() {
            let lessees = self.next_lessees(now);
            return self.append_verdict(now, Verdict { lessees, ..self.keep_applied() });
        }
        if what == ServiceEntry::Configure
            && self.machine.can_undo_change()
            && self.all_understand(UNDOES_CHANGES).is_ok()
        {
            let number = self.core.last_index().next().to_wire() | UNDOABLE;
            return self.append_numbered(now, body, what as u16, number).ok();
        }
        self.append_own(now, body, what as u16).ok()
    }
}
