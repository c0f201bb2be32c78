//! Ordering: the leader turns waiting requests into log entries, and gives each a timestamp and a replier.
//!
//! | file | job |
//! |---|---|
//! | `append.rs` | which waiting requests are appended (HC4, HC6a) |
//! | `entries.rs` | the stage that writes a run of them to the log |
//! | `ordered_sessions.rs` | requests that must wait for a predecessor (HC22b) |
//! | `sequencer.rs` | the queues that hold them |
//! | `repliers.rs` | eligible repliers and their applied indexes (HC3a, HC4) |
//! | `light_load.rs` | replies by the leader under a light load (HC4b) |
//! | `pace.rs` | ordering at the pace of a majority's services, when a detour needs them (HC27c) |
//! | `log_time.rs` | timestamps of entries (HC7e) |

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Term};

use super::Settings;
use crate::entry::Request;
use crate::replier::{Repliers, Work};

mod append;
mod entries;
mod light_load;
mod log_time;
mod ordered_sessions;
mod pace;
mod repliers;
mod sequencer;

use log_time::OwnTime;
use pace::Pace;
pub(super) use sequencer::{Held, LaneState};
use sequencer::{Sequencer, SequencerCounters};

/// The state of ordering.
#[derive(Clone, Debug)]
pub(super) struct Ordering {
    repliers: Repliers,
    /// The eligible repliers, cached by configuration epoch and by the generation of `repliers`.
    eligible: ((LogIndex, u64), NodeSet),
    /// Whether the light-load rules can apply: replies are short, and no aggregator is configured.
    may_be_light: bool,
    pace: Option<Pace>,
    own_time: OwnTime,
    elected_at: Instant,
    sequencer: Sequencer,
    /// The term for which the sequencer's lanes hold, and when its requests are next checked for expiry.
    sequenced_in: Term,
    sweep_at: Instant,
}

impl Ordering {
    pub(super) fn new(settings: &Settings, now: Instant) -> Self {
        Self {
            repliers: Repliers::new(settings.replier_policy(), settings.bound, settings.seed),
            eligible: ((LogIndex::ZERO, u64::MAX), NodeSet::EMPTY),
            may_be_light: false,
            pace: None,
            own_time: OwnTime::default(),
            elected_at: now,
            sequencer: Sequencer::default(),
            sequenced_in: Term::ZERO,
            sweep_at: now,
        }
    }

    /// Accounts for a request of an ordered session that was decided without a log.
    pub(super) fn advance_sequence(&mut self, entry: &Request) {
        self.sequencer.pass(entry);
    }

    /// The oldest held request that was released.
    pub(super) fn pop_released(&mut self) -> Option<Held> {
        self.sequencer.pop_released(|_| true)
    }

    /// The counters of held requests.
    pub(super) fn sequencer_counters(&self) -> &SequencerCounters {
        &self.sequencer.counters
    }

    /// The expected numbers and held requests of ordered sessions, for a model checker.
    pub(super) fn sequencer_state(&self) -> Vec<LaneState> {
        self.sequencer.protocol_state()
    }

    /// The leader's view of each member's queue and applied index.
    #[inline]
    pub(super) fn repliers(&self) -> &Repliers {
        &self.repliers
    }

    /// Whether a read was appended since the last call.
    pub(super) fn take_has_read(&mut self) -> bool {
        self.repliers.take_has_read()
    }

    /// Forgets all reports of repliers, after a change of role.
    #[inline]
    pub(super) fn reset_repliers(&mut self) {
        self.repliers.reset();
        self.pace = None;
    }

    /// Accounts for an entry that another module has appended.
    #[inline]
    pub(super) fn appended(&mut self, work: Work) {
        self.repliers.appended(work);
    }

    /// Accounts for an append of `len` bytes that this leader has sent (HC4d).
    #[inline]
    pub(super) fn sent(&mut self, me: NodeId, len: usize, to: NodeSet) {
        self.repliers.sent(me, len, to);
    }

    /// The local time at which this node last became leader (HC7e).
    #[inline]
    pub(super) fn elected_at(&self) -> Instant {
        self.elected_at
    }

    /// Notes that this node has become leader.
    #[inline]
    pub(super) fn set_elected_at(&mut self, now: Instant) {
        self.elected_at = now;
    }
}
