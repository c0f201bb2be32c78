//! Named states: what a long run must have reached for its silence to mean something.

use std::collections::BTreeMap;

use hovercraft::command::{Command, Tell, Told};
use hovercraft::replica::{Mode, Role};
use r2p2::client::Mode as ClientMode;

use crate::checks::book::{Mirror, News};
use crate::cluster::Cluster;
use crate::node::Node;
use crate::switch::Switch;
use crate::workload::Workload;

/// How often each named state occurred.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    counts: BTreeMap<&'static str, u64>,
}

/// A repetition that was ordered, and seen when it was applied (HC7a): only where ordering does not look ([`planted::Plant::Hc7aFirst`]).
pub const APPLIED_TWICE: &str = "repetition_seen_when_applied";

/// The states by name, and what each is. Those with a `Some` are a total of the nodes, by its name.
const STATES: &[(&str, Option<&str>)] = &[
    ("elections_won", Some("elections_won")),
    ("elections_under_load", None),
    ("pre_votes_started", Some("pre_votes_started")),
    ("leaders_without_quorum", Some("quorums_lost")),
    ("logs_truncated", None),
    ("entries_truncated", None),
    ("appends_rejected", Some("rejects_sent")),
    ("appends_parked", Some("appends_parked")),
    ("parked_dropped", Some("parked_dropped")),
    ("bodies_missed", Some("bodies_missed")),
    ("bodies_pulled", Some("bodies_pulled")),
    ("recovery_chunks", Some("chunks_sent")),
    ("bodies_not_here", Some("bodies_not_here")),
    ("unordered_full", Some("unordered_full")),
    ("unordered_expired", Some("unordered_expired")),
    ("log_full", Some("log_full")),
    ("handed_over_full", Some("handed_over_full")),
    ("handed_over_deaf", Some("handed_over_deaf")),
    ("refused_overload", Some("refused_overload")),
    ("requests_cancelled", Some("requests_cancelled")),
    ("appends_retransmitted", Some("appends_retransmitted")),
    ("throttled_for_catch_up", Some("throttled_for_catch_up")),
    ("refused_plain_full", Some("refused_plain_full")),
    ("aggregator_used", Some("aggregator_used")),
    ("aggregator_lost", Some("aggregator_lost")),
    ("aggregates_received", Some("aggregates_received")),
    ("kernel_kept_acks", None),
    ("kernel_acknowledged", None),
    ("kernel_aimed_at", None),
    ("kernel_lost_behind_kept", None),
    ("kernel_ring_full", None),
    ("kernel_recalled_in_its_look", None),
    ("middlebox_admitted", None),
    ("middlebox_refused", None),
    ("packets_wanted", Some("packets_wanted")),
    ("forwarded", Some("forwarded")),
    ("forwards_too_late", Some("forwards_too_late")),
    ("repetition_noted_unapplied", Some("repetitions_noted")),
    ("repetition_answered_from_kept", Some("repetitions_answered")),
    ("repetition_answered_with_its_entry", None),
    (APPLIED_TWICE, Some("repetitions_applied")),
    ("repetition_not_kept", Some("replies_without_room")),
    ("session_opened", None),
    ("session_unknown_at_apply", None),
    ("upgrades", None),
    ("ordered_requests", None),
    ("ordered_without_reply", None),
    ("early_requests_held", Some("early_requests_held")),
    ("early_requests_dropped", Some("early_requests_dropped")),
    ("answered_too_late", Some("too_late")),
    ("reads_executed", Some("reads")),
    ("read_index_executed", Some("read_index_executed")),
    ("read_index_ordered", Some("read_index_ordered")),
    ("read_index_dropped", Some("read_index_dropped")),
    ("read_rounds_repeated", Some("read_rounds_repeated")),
    ("crashes", None),
    ("true_hints", None),
    ("false_hints", None),
    ("later_lives", None),
    ("power_cuts", None),
    ("resumed_from_disk", None),
    ("disk_snapshots", None),
    ("syncs_failed", None),
    ("refused_for_room", Some("nack_disk_full")),
    ("snapshots_given", Some("snapshots_given")),
    ("snapshots_installed", Some("snapshots_installed")),
    ("snapshots_overtaken", Some("snapshots_overtaken")),
    ("snapshot_chunks_unwanted", Some("snapshot_chunks_unwanted")),
    ("configurations_changed", Some("configurations_proposed")),
    ("joint_at_take_over", None),
    ("rolling_stops", None),
    ("members_let_go", Some("leaves_granted")),
    ("members_removed", None),
    ("members_added", None),
    ("members_promoted", None),
    ("wishes_refused", None),
    ("pauses", None),
    ("stalls_of_the_application", None),
    ("clocks_changed", None),
    ("hand_overs", None),
    ("clients_replaced", None),
    ("client_pauses", None),
    ("one_way_cuts", None),
    ("fenced_nodes", None),
    ("splits", None),
    ("members_deaf_to_multicast", None),
    ("log_time_of_another_term", None),
    ("plain_clients", None),
    ("session_clients", None),
    ("plain_ids_wrapped", None),
    ("lasting_faults", None),
    ("lasting_recoveries_timed", None),
    ("lasting_served_in_3_timeouts", None),
    ("lasting_overloads", None),
    ("lasting_core_outvoted", None),
    ("messages_split", Some("messages_split")),
    ("drains_approved", None),
    ("drains_refused", None),
    ("remedies_start", None),
    ("remedies_restart", None),
    ("remedies_without_action", None),
    ("left_without_quorum", None),
    ("single_node", None),
    ("even_cluster", None),
    ("nine_nodes", None),
    ("unreplicated", None),
    ("mode_raft", None),
    ("black_box_checked", None),
];

fn is_general(state: &str) -> bool {
    STATES.iter().any(|(name, _)| *name == state)
}

impl Coverage {
    /// It happened.
    pub fn note(&mut self, state: &'static str) {
        self.add(state, 1);
    }

    /// It happened so often.
    pub fn add(&mut self, state: &'static str, times: u64) {
        debug_assert!(is_general(state) || self.counts.contains_key(state), "{state} has no place");
        if times > 0 {
            *self.counts.entry(state).or_default() += times;
        }
    }

    /// Adds the states of one workload, which are then listed even if they are never reached.
    pub fn declare(&mut self, states: &[&'static str]) {
        states.iter().for_each(|state| _ = self.counts.entry(state).or_default());
    }

    /// The declared states with their counts.
    pub fn declared(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.counts
            .iter()
            .map(|(state, times)| (*state, *times))
            .filter(|(state, _)| !is_general(state))
    }

    /// What another run reached.
    pub fn merge(&mut self, other: &Self) {
        for (state, times) in &other.counts {
            *self.counts.entry(state).or_default() += times;
        }
    }

    /// How often this one was reached.
    #[must_use]
    pub fn of(&self, state: &str) -> u64 {
        self.counts.get(state).copied().unwrap_or(0)
    }

    /// Every state with its count, zeroes included.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, u64)> {
        STATES.iter().map(|(name, _)| (*name, self.of(name))).chain(self.declared())
    }

    /// What a node's life counted.
    pub(crate) fn add_totals<W: Workload>(&mut self, node: &Node<W>) {
        let totals = node.replica.totals().chain(node.application.totals());
        for (total, value) in totals.filter(|(_, value)| *value > 0) {
            let states = STATES.iter().filter(|(_, counted)| *counted == Some(total));
            for (state, _) in states {
                self.add(state, value);
            }
        }
    }

    pub(crate) fn watch(&mut self, news: &News, mirror: &Mirror) {
        if news.cut > 0 {
            self.note("logs_truncated");
            self.add("entries_truncated", news.cut);
        }
        if news.elected && mirror.role == Role::Leader {
            let backlog = mirror.last() > mirror.commit + 1;
            self.add("elections_under_load", backlog.into());
            self.add("joint_at_take_over", mirror.joint.into());
            self.add("log_time_of_another_term", (mirror.last() > 2).into());
        }
    }

    pub(crate) fn hands(&mut self, command: &Command) {
        match command {
            Command::Also(_) => self.note("repetition_answered_with_its_entry"),
            Command::Tell(Tell { what: Told::Opened { .. }, .. }) => self.note("session_opened"),
            Command::Tell(Tell { what: Told::Refused(_), .. }) => {
                self.note("session_unknown_at_apply");
            }
            _ => {}
        }
    }
}

/// Counts what a run was made of.
pub(crate) fn note_shape<W: Workload>(cluster: &mut Cluster<W>) {
    let (nodes, mode) = (cluster.knobs.nodes, cluster.knobs.mode);
    let has = |mode| cluster.knobs.clients.iter().any(|client| client.mode == mode);
    let (plain, sessions) = (has(ClientMode::Plain), has(ClientMode::Session));
    let wrapped = cluster.clients.iter().filter(|client| client.wrapped()).count() as u64;
    let (admitted, refused) = cluster.switch.as_ref().map(Switch::admitted).unwrap_or_default();
    let coverage = &mut cluster.checks.coverage;
    coverage.add("middlebox_admitted", admitted);
    coverage.add("middlebox_refused", refused);
    coverage.add("plain_clients", plain.into());
    coverage.add("session_clients", sessions.into());
    coverage.add("plain_ids_wrapped", wrapped);
    coverage.add("single_node", (nodes == 1).into());
    coverage.add("even_cluster", nodes.is_multiple_of(2).into());
    coverage.add("nine_nodes", (nodes == 9).into());
    coverage.add("unreplicated", (mode == Mode::Unreplicated).into());
    coverage.add("mode_raft", (mode == Mode::Raft).into());
}
