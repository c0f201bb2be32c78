//! One machine with a choice of defects. Its correct state follows from the number of its writes.

use core::any::Any;
use core::cell::Cell;
use std::panic::resume_unwind;

use hovercraft_machine::{CloseReason, Env, Machine, Runtime};
use r2p2::service::events::Caller;
use r2p2::service::{
    ChangesState, NextPiece, Outcome, Pieces, Reply, RestoreError, Snapshot, SnapshotBytes,
    SnapshotReader, Upcoming,
};

use super::Case;
use crate::node::Node;
use crate::services::Services;

/// A mistake in a service.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Defect {
    /// None, so the cluster must report nothing.
    Sound,
    /// A write computes a value that depends on the node.
    Skews,
    /// A write puts values in an order that depends on the node.
    Swaps,
    /// The snapshot omits a field.
    Incomplete,
    /// `restore` rejects the snapshot.
    Unreadable,
    /// `restore` reads a field and drops it.
    Lossy,
    /// This method panics.
    Panics(Callback),
}

/// A method of the service.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "each is named after its method")]
pub enum Callback {
    Execute,
    Query,
    OnTimer,
    OnSessionOpen,
    OnSessionClose,
    OnConfigure,
    UndoPanicked,
    BeginBatch,
    OutputHash,
    ReplayFloor,
    Snapshot,
    NextPiece,
    Restore,
}

impl Callback {
    /// All of them.
    pub const ALL: &[Self] = &[
        Self::Execute,
        Self::Query,
        Self::OnTimer,
        Self::OnSessionOpen,
        Self::OnSessionClose,
        Self::OnConfigure,
        Self::UndoPanicked,
        Self::BeginBatch,
        Self::OutputHash,
        Self::ReplayFloor,
        Self::Snapshot,
        Self::NextPiece,
        Self::Restore,
    ];
}

impl Defect {
    pub(super) fn breaks_snapshots(self) -> bool {
        matches!(
            self,
            Self::Unreadable
                | Self::Panics(Callback::Snapshot | Callback::NextPiece | Callback::Restore)
        )
    }
}

const OWNERS: u64 = 0x0102_0304_0506_0708;

pub(super) struct Bank {
    node: u8,
    case: Case,
    pub(super) writes: u64,
    /// It is 0 in a correct state.
    skew: u64,
    owners: u64,
    /// It is 1 from the onset on. [`Defect::Incomplete`] omits it, and [`Defect::Lossy`] drops it.
    fee: u64,
    fees_paid: u64,
    /// Whether this instance has panicked.
    pub(super) has_panicked: Cell<bool>,
}

/// How a snapshot differs from the correct one. Further writes do not change that.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Deviation {
    skew: u64,
    owners: u64,
    fees_ended_at: Option<u64>,
}

/// It does not call the panic hook.
fn panic() -> ! {
    resume_unwind(Box::new("a deliberate panic"))
}

impl Bank {
    pub(super) fn new(node: u8, case: Case) -> Self {
        Self {
            node,
            case,
            writes: 0,
            skew: 0,
            owners: OWNERS,
            fee: 0,
            fees_paid: 0,
            has_panicked: false.into(),
        }
    }

    pub(super) fn of(node: &Node<Services>) -> &Self {
        let service: &dyn Any = &*node.application.service().service;
        service.downcast_ref::<Runtime<Self>>().expect("all nodes run it").machine()
    }

    pub(super) fn is_past_onset(&self) -> bool {
        self.writes >= self.case.onset
    }

    pub(super) fn deviation(&self) -> Deviation {
        let due = self.writes.saturating_sub(self.case.visible_from);
        let fees_ended_at = Some(self.fees_paid).filter(|&paid| paid != due);
        Deviation { skew: self.skew, owners: self.owners ^ OWNERS, fees_ended_at }
    }

    pub(super) fn is_correct(&self) -> bool {
        self.deviation() == Deviation::default() && self.fee == u64::from(self.is_past_onset())
    }

    fn shows(&self, defect: Defect) -> bool {
        // The only configuration precedes all writes.
        self.case.defect == defect
            && (self.is_past_onset() || defect == Defect::Panics(Callback::OnConfigure))
    }

    fn enter(&self, callback: Callback) {
        if self.shows(Defect::Panics(callback)) {
            self.has_panicked.set(true);
            panic();
        }
    }
}

/// A snapshot whose reader panics.
pub(crate) struct Unwritable;

impl NextPiece for Unwritable {
    fn next_piece(&mut self, _: &mut Vec<u8>) -> bool {
        panic()
    }
}

impl Machine for Bank {
    type Settings = ();

    fn execute(&mut self, env: &mut Env, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        self.enter(Callback::Execute);
        // Only a panic leads to that call.
        self.enter(Callback::UndoPanicked);
        self.writes += 1;
        self.fee += u64::from(self.writes == self.case.onset);
        self.fees_paid += self.fee * u64::from(self.writes > self.case.visible_from);
        match self.case.defect {
            _ if self.writes != self.case.strikes[usize::from(self.node - 1)] => {}
            Defect::Skews => self.skew = 8 * self.skew + u64::from(self.node),
            Defect::Swaps => self.owners = OWNERS.rotate_left(8 * u32::from(self.node)),
            _ => {}
        }
        if self.writes.is_multiple_of(16) {
            env.set_timer(1, env.log_time_us() + 1_000).expect("it has one timer");
        }
        Outcome::Done
    }

    fn query(&self, _: &Env, _: &[u8], _: &mut Reply<'_>) -> Result<Outcome, ChangesState> {
        self.enter(Callback::Query);
        Ok(Outcome::Done)
    }

    fn on_timer(&mut self, _: &mut Env, _: u64) {
        self.enter(Callback::OnTimer);
    }

    fn on_session_open(&mut self, _: &mut Env, _: Caller) {
        self.enter(Callback::OnSessionOpen);
    }

    fn on_session_close(&mut self, _: &mut Env, _: Caller, _: CloseReason) {
        self.enter(Callback::OnSessionClose);
    }

    fn on_configure(&mut self, _: &mut Env, _: u16) {
        self.enter(Callback::OnConfigure);
    }

    fn undo_panicked(&mut self) -> bool {
        self.enter(Callback::UndoPanicked);
        self.case.survives_panics
    }

    fn begin_batch(&mut self, _: &mut dyn Iterator<Item = Upcoming<'_>>) {
        self.enter(Callback::BeginBatch);
    }

    fn output_hash(&self) -> Option<u64> {
        self.enter(Callback::OutputHash);
        let is_visible = self.writes >= self.case.visible_from;
        let hash = if is_visible { self.skew ^ self.owners ^ self.fees_paid } else { 0 };
        self.case.has_output_hash.then_some(hash)
    }

    fn replay_floor(&self) -> u64 {
        self.enter(Callback::ReplayFloor);
        0
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        self.enter(Callback::Snapshot);
        if self.shows(Defect::Panics(Callback::NextPiece)) {
            return Box::new(Pieces::new(Unwritable));
        }
        let fee = if self.shows(Defect::Incomplete) { 0 } else { self.fee };
        let fields = [self.writes, self.skew, self.owners, fee, self.fees_paid];
        Box::new(SnapshotBytes::new(fields.map(u64::to_be_bytes).concat()))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut reader = SnapshotReader::new(snapshot);
        for field in
            [&mut self.writes, &mut self.skew, &mut self.owners, &mut self.fee, &mut self.fees_paid]
        {
            *field = u64::from_be_bytes(reader.array()?);
        }
        self.enter(Callback::Restore);
        if self.shows(Defect::Lossy) {
            self.fee = 0;
        }
        reader.check(!self.shows(Defect::Unreadable))
    }
}
