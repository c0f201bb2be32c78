//! A node's alarms about diverged states, and their effects (HC18d, HC26). `hovercraft-integrity` has the rules.

use core::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use hovercraft_integrity::alarms::{Alarms, Change};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use raft_core::ids::{NodeId, NodeSet};
use tracing::{error, info};

use super::handle::{AskError, Handle};
use super::provenance::StoredProvenance;
use super::stored_alarms::StoredAlarms;
use crate::admin_client::compare::{Comparison, voters};
use crate::admin_client::responses::{Divergence, Repairs};
use crate::data_path::questions::{NetworkQuestion, View};
use crate::http::metrics::describe;
use crate::storage::marks;

/// One node's record of divergence.
#[derive(Debug, Default)]
pub(crate) struct Divergences {
    alarms: Mutex<Alarms<Instant>>,
    /// It has its own lock, so that readers of the alarms never wait for the disk.
    stored: Mutex<StoredAlarms>,
    muted: Arc<AtomicBool>,
    /// `None` unless the service has an output hash.
    repairs: Option<Mutex<Repairs>>,
    output_comparisons: AtomicU64,
    provenance: Mutex<StoredProvenance>,
}

impl Divergences {
    /// `repairs_itself` means that the service has an output hash.
    pub(crate) fn new(
        me: NodeId,
        repairs_itself: bool,
        provenance: StoredProvenance,
        stored: StoredAlarms,
    ) -> Self {
        let alarms = Alarms::resume(Instant::now(), &stored.open);
        Self {
            muted: Arc::new(AtomicBool::new(alarms.outvoted().contains(me))),
            alarms: Mutex::new(alarms),
            stored: Mutex::new(stored),
            repairs: repairs_itself.then(Mutex::default),
            provenance: Mutex::new(provenance),
            ..Self::default()
        }
    }

    fn alarms(&self) -> MutexGuard<'_, Alarms<Instant>> {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn outvoted(&self) -> NodeSet {
        self.alarms().outvoted()
    }

    fn store_alarms(&self) {
        let mut stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        let open = self.alarms().reported().map(|(_, open)| open.clone()).collect();
        stored.update(open);
    }

    /// The alarm about states, or else that about output, and when it was last confirmed.
    pub(crate) fn open(&self) -> Option<(Instant, Divergence)> {
        self.alarms().all().next().cloned()
    }

    /// Like [`Self::open`], or else the alarm about order.
    pub(crate) fn reported(&self) -> Option<(Instant, Divergence)> {
        self.alarms().reported().next().cloned()
    }

    /// The last comparison of at least two states, and its time.
    pub(crate) fn last_comparison(&self) -> Option<(Instant, Comparison)> {
        self.alarms().last.clone()
    }

    pub(crate) fn provenance(&self) -> MutexGuard<'_, StoredProvenance> {
        self.provenance.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The alarm about output.
    pub(crate) fn of_output(&self) -> Option<Divergence> {
        self.alarms().of_output().cloned()
    }

    pub(super) fn keeps_replaced_state(&self) -> bool {
        self.alarms().keeps_replaced_state()
    }

    pub(crate) fn repairs_itself(&self) -> bool {
        self.repairs.is_some()
    }

    /// See [`Alarms::is_wrong`].
    pub(crate) fn is_wrong(&self, node: u8, repaired_at: u64) -> bool {
        self.alarms().is_wrong(node, repaired_at)
    }

    /// See [`Alarms::repair_sources`].
    pub(crate) fn repair_sources(&self, node: u8, repaired_at: u64) -> Option<NodeSet> {
        self.alarms().repair_sources(node, repaired_at)
    }

    pub(crate) fn repairs(&self) -> Option<Repairs> {
        Some(self.repairs.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    pub(crate) fn update_repairs(&self, update: impl FnOnce(&mut Repairs)) {
        if let Some(repairs) = &self.repairs {
            update(&mut repairs.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    pub(crate) fn count_output_comparison(&self) {
        self.output_comparisons.fetch_add(1, Ordering::Relaxed);
    }

    /// Set while this node is outvoted.
    pub(crate) fn muted(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.muted)
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.muted.load(Ordering::Relaxed)
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 after a comparison found different member states, until a comparison finds them equal";
        describe(encoder, "states_differ", help, MetricType::Gauge)?
            .encode_gauge(&u64::from(self.alarms().reported().next().is_some()))?;
        let help = "Comparisons of the members' output hashes that this node made as leader";
        let comparisons = self.output_comparisons.load(Ordering::Relaxed);
        describe(encoder, "output_comparisons", help, MetricType::Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&comparisons, None)?;
        let help = "Times that this node replaced its diverged state with the majority's";
        let repairs = self.repairs().map_or(0, |repairs| repairs.completed);
        describe(encoder, "repairs", help, MetricType::Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&repairs, None)?;
        let help = "1 while this node's state differs from the majority's and it does not reply to clients";
        describe(encoder, "diverged", help, MetricType::Gauge)?
            .encode_gauge(&u64::from(self.is_muted()))
    }
}

impl Handle {
    /// HC18a: after a restart, the leader may no longer send the entries that show a conflict of the logs.
    pub(crate) fn mark_conflict(&self, view: &View) -> io::Result<()> {
        let plan = self.plan();
        let directory = |_| plan.cluster.data_dir(&plan.group, plan.member.id);
        let Some(directory) = view.suspicions.conflict.and_then(directory) else { return Ok(()) };
        let file = directory.join(marks::HISTORY_CONFLICT);
        let _only_writer = self.boards().divergence.stored.lock();
        if file.exists() { Ok(()) } else { marks::write(&file, &[]) }
    }

    /// Raises or clears the alarm.
    pub(crate) fn record_comparison(&self, comparison: &Comparison) -> Result<(), AskError> {
        let voters = voters(&self.members()?.members);
        // An earlier release does not pass the declaration on.
        let comparison = &mut comparison.clone();
        comparison.is_unordered |= self.plan().profile.has_unordered_snapshot;
        let divergences = &self.boards().divergence;
        let id = self.plan().member.id.number();
        divergences.provenance().update(|it| it.record(comparison, id, &voters));
        let mut alarms = divergences.alarms();
        match alarms.record_and_report(Instant::now(), comparison, &voters) {
            Change::Raised(sides) => error!(
                index = comparison.index,
                "THE MEMBERS' STATES DIFFER at this index: {sides}. {}",
                comparison.remedy(self.boards().disk.is_some())
            ),
            Change::Cleared => {
                info!(index = comparison.index, "the members' states are equal again")
            }
            _ => {}
        }
        let outvoted = alarms.outvoted();
        divergences.muted.store(outvoted.contains(self.plan().member.id), Ordering::Relaxed);
        let told = self.ask_network(|done| NetworkQuestion::Diverged(outvoted, done));
        drop(alarms);
        divergences.store_alarms();
        told
    }
}
