//! The traits that a state machine implements.

use core::ops::RangeInclusive;

use r2p2::service::calls::CallReport;
use r2p2::service::events::Caller;
use r2p2::service::{ChangesState, Metric, Outcome, Reply, RestoreError, Snapshot, Upcoming};

use crate::Env;

/// A deterministic state machine that handles requests, timers and session events.
///
/// Every method that takes `&mut self` runs on every node, at the same log index and in the same order. The rules of
/// [`r2p2::service`] apply to all of them. Timers that are due fire before any other call at an index.
pub trait Machine {
    /// The parsed form of `settings` in cluster.ron. Use `()` for a machine without settings.
    type Settings: Settings;

    /// The versions that this program can run and restore.
    ///
    /// A new cluster starts with the highest version that all members support, and `hovercraft-ctl upgrade` raises it.
    /// For each version, all releases of the program must produce the same replies, state and snapshot bytes.
    ///
    /// Version 0 is the behavior of an earlier program that implemented [`Service`](r2p2::service::Service). It has no
    /// timers, streams, callers or settings, and its snapshots are those of that service.
    const VERSIONS: RangeInclusive<u16> = 1..=1;

    /// The first version that gets [`Env::caller`] and session events. With `None` the machine gets neither, and its
    /// requests cost less.
    const TRACKS_CLIENTS_FROM: Option<u16> = Some(1);

    /// The first version in which [`Caller::may_operate`] can be true. It needs [`Self::TRACKS_CLIENTS_FROM`] at or below
    /// that version. A service that is already deployed must name a new version.
    const PERMISSIONS_FROM: Option<u16> = None;

    /// The writes that need the permission `operate`, each as the first version with that rule and the bytes that the
    /// request begins with. Under an access list, such a write of any other client reaches [`Self::query`] instead.
    ///
    /// This is safe only if a request has no other encoding, as with a leading opcode. With JSON, Protocol Buffers or
    /// text, check [`Caller::may_operate`] after parsing.
    const OPERATOR_REQUESTS: &'static [(u16, &'static [u8])] = &[];

    /// The IDs of the streams that only record past changes. Backups omit their events, which can contain deleted data.
    /// After a restore, a listener that starts before the last of those events gets a gap.
    const HISTORY_STREAMS: &'static [u64] = &[];

    /// Executes a request that may change state, and writes its reply.
    fn execute(
        &mut self,
        env: &mut Env<Self::Settings>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Outcome;

    /// Executes a read-only request on one node, and writes its reply.
    ///
    /// A read fires no timers. It can therefore see a state in which a timer is due and has not fired yet. Compare the
    /// deadline with [`Env::log_time_us`] if that matters.
    ///
    /// # Errors
    ///
    /// [`ChangesState`] if the request is not read-only.
    fn query(
        &self,
        _env: &Env<Self::Settings>,
        _request: &[u8],
        _reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        Err(ChangesState)
    }

    /// The timer with this ID is due. See [`Env::set_timer`].
    fn on_timer(&mut self, _env: &mut Env<Self::Settings>, _id: u64) {}

    /// A session has opened. This is called once, before the session's first write.
    fn on_session_open(&mut self, _env: &mut Env<Self::Settings>, _caller: Caller) {}

    /// A session has ended. This is called once, after the session's last request.
    fn on_session_close(
        &mut self,
        _env: &mut Env<Self::Settings>,
        _caller: Caller,
        _reason: CloseReason,
    ) {
    }

    /// The version or the settings have changed, or were set for the first time. Migrate the state here if
    /// [`Env::version`] is above `previous_version`.
    ///
    /// The leader first tries an operator's change on a copy of its state, and refuses the change if this panics. If it
    /// panics at the change itself and [`Self::undo_panicked`] returns `true`, the old version and settings stay.
    fn on_configure(&mut self, _env: &mut Env<Self::Settings>, _previous_version: u16) {}

    /// `hovercraft-node recover --skip` leaves out this entry, because it hangs or kills the machine. This is called
    /// before timers fire, and possibly several times for one entry.
    ///
    /// With `only_request`, the entry's request is left out and no timer is due. Otherwise the cause may be a timer or
    /// a session event. These are still delivered afterwards, so the machine must make them harmless here.
    fn on_skip(&mut self, _env: &mut Env<Self::Settings>, _only_request: bool) {}

    /// `hovercraft-ctl snapshot restore` has replaced the state at the log entry `index`. This is called before any other
    /// callback. The state is then migrated to `version`, if the backup has a lower one. A panic here stops the service.
    fn on_backup_loaded(&mut self, _index: u64, _version: u16) {}

    /// Captures the state in the format of `version`, like [`Service::snapshot`](r2p2::service::Service::snapshot).
    /// The runtime adds the version, the settings, the timers, the streams and the sessions.
    fn snapshot(&self, version: u16) -> Box<dyn Snapshot>;

    /// Replaces the state with that of a snapshot which was taken under `version`.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] if the bytes are not such a snapshot.
    fn restore(&mut self, version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError>;

    /// Why the last [`Self::restore`] has failed, for the operator.
    fn restore_error(&self) -> Option<&str> {
        None
    }

    /// Called after a panic in a method that takes `&mut self`. Returns whether the state is consistent, after rolling
    /// back whatever is necessary. The result must be the same on every node.
    ///
    /// The runtime has taken back the call's changes to timers and streams. With `true` the request counts as failed, or the timer
    /// or event as handled. With `false` the service stops on all nodes.
    fn undo_panicked(&mut self) -> bool {
        false
    }

    /// Whether the node should call [`Self::begin_batch`]. The value must be constant.
    #[inline(always)]
    fn takes_batches(&self) -> bool {
        false
    }

    /// Announces the next requests, like [`Service::begin_batch`](r2p2::service::Service::begin_batch).
    ///
    /// Timers and session events of these entries are still delivered between the requests. The result must not depend
    /// on whether a request was started before them.
    fn begin_batch(&mut self, _batch: &mut dyn Iterator<Item = Upcoming<'_>>) {}

    /// A running hash of the machine's output, like [`Service::output_hash`](r2p2::service::Service::output_hash).
    #[inline(always)]
    fn output_hash(&self) -> Option<u64> {
        None
    }

    /// The index of the last applied entry whose execution depends on the host, for example on an installed file.
    ///
    /// A node that lacks this entry then gets a snapshot, even if the leader's log still has it. The snapshots on disk are
    /// replaced by later ones.
    #[inline(always)]
    fn replay_floor(&self) -> u64 {
        0
    }

    /// Reports metrics, like [`Service::export_metrics`](r2p2::service::Service::export_metrics).
    fn export_metrics(&self, _report: &mut dyn FnMut(Metric)) {}

    /// See [`Support::reads_date`](r2p2::service::events::Support::reads_date).
    #[doc(hidden)]
    const READS_DATE: bool = false;

    /// A typed service's description of each of its versions.
    #[doc(hidden)]
    #[must_use]
    fn interfaces() -> &'static [String] {
        &[]
    }

    /// Compares this program with a stored description. The error names the difference and the remedy.
    #[doc(hidden)]
    fn check_interface(_stored: &str) -> Result<(), String> {
        Err("the cluster stores the interface of a typed service, and this program is none. Start the \
             previous program"
            .to_owned())
    }

    /// Reports the metrics that depend on the environment.
    #[doc(hidden)]
    fn export_env_metrics(_env: &Env<Self::Settings>, _report: &mut dyn FnMut(Metric)) {}

    /// See [`MachineInfo::calls`](r2p2::service::events::MachineInfo::calls).
    #[doc(hidden)]
    fn calls(&self) -> CallReport {
        CallReport::default()
    }
}

/// A machine's settings. The log carries their text, so every node applies an entry under the same settings.
pub trait Settings: Default {
    /// Parses the text under this version. The result may depend on nothing else. The text is empty if cluster.ron has
    /// no `settings`.
    ///
    /// # Errors
    ///
    /// A message for the operator.
    fn parse(version: u16, text: &str) -> Result<Self, String>;
}

impl Settings for () {
    fn parse(_version: u16, text: &str) -> Result<Self, String> {
        if text.trim().is_empty() { Ok(()) } else { Err("this service has no settings".to_owned()) }
    }
}

/// Why a session has ended.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum CloseReason {
    /// The client closed it.
    Client,
    /// It had no request for `limits.session_expiry`.
    Expired,
    /// It belonged to the cluster from whose backup this one was bootstrapped.
    Restored,
}
