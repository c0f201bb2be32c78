//! The evidence of a run, gathered from the nodes that live, and what the checker says to it (design 8).

use std::collections::BTreeMap;
use std::io::{BufReader, Cursor};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use evidence::audit::AuditRecord;
use evidence::history::{Operation, OperationOutcome};
use evidence::lines::Reader;
use evidence::state::NodeState;
use history_checker::{Audits, KnownService, Options, Verdict};
use hovercraft_config::Mode;
use kv::{Capacity, Kv};
use r2p2::service::Service;
use synthetic::{Pace, Synthetic};

use crate::action::{Done, Target};
use crate::admin::Status;
use crate::cluster::View;
use crate::process::Identity;
use crate::redis;
use crate::slowdown::stretched;

/// How long nodes may take to apply what is committed.
const SETTLING: Duration = Duration::from_secs(10);

/// After this time nobody executes any more what a client has given up: its packets are gone, and nodes forget bodies that
/// nobody has ordered.
const FORGOTTEN_US: u64 = 120_000_000;

/// Evidence that is gathered while a cluster runs, and checked in parts: memory is that of one part, and the service's.
pub struct Auditor {
    known: KnownService,
    /// It has executed everything up to `checked`, which no audit is asked for again. None for Redis, which is checked as a black box.
    service: Option<Box<dyn Service>>,
    checked: u64,
    audits: Audits,
    /// Up to which index the audit of each life of a node was read.
    read: BTreeMap<(u8, Identity), u64>,
    /// What earlier parts left unknown, and may be executed yet.
    unknown: Vec<Operation>,
}

/// Checks the history in `file` against what the living nodes say of themselves.
///
/// # Errors
///
/// When evidence cannot be had: a node does not answer, or the history cannot be read.
pub fn check(view: &View, file: &Path, interrupted: &dyn Fn() -> bool) -> anyhow::Result<Verdict> {
    Auditor::new(&view.group().service)?.check(view, read_history(file)?, interrupted)
}

/// A recorded history.
///
/// # Errors
///
/// When it cannot be read.
pub fn read_history(file: &Path) -> anyhow::Result<Vec<Operation>> {
    let history: Result<Vec<Operation>, _> = Reader::open(file)?.collect();
    history.context("the recorded history cannot be read")
}

impl Auditor {
    /// For a cluster that has executed nothing yet, with this service.
    ///
    /// # Errors
    ///
    /// When the service is not known here.
    pub fn new(service: &str) -> anyhow::Result<Self> {
        let (known, service) = reference(service)?;
        let (audits, read, unknown) = (Audits::new(), BTreeMap::new(), Vec::new());
        Ok(Self { known, service, checked: 0, audits, read, unknown })
    }

    /// Reads what nodes did since the last look, of those that answer: before their audits go round, and before they die.
    pub fn look(&mut self, view: &View) {
        for node in view.awake() {
            // Another has it, too, or its absence is found by the check.
            let _ = self.read_audit(view, node);
        }
    }

    /// Cuts the power of nodes when their audits are read: what a snapshot on their disks covers, they will not do again.
    pub(crate) fn power_cut(&mut self, view: &View, target: Target) -> anyhow::Result<Done> {
        // Most of it while they serve.
        self.look(view);
        view.power_cut(target, || self.look(view))
    }

    /// Checks a history that goes on where the last one ended.
    ///
    /// # Errors
    ///
    /// When evidence cannot be had: a node does not answer, or nodes do not settle.
    pub fn check(
        &mut self,
        view: &View,
        mut history: Vec<Operation>,
        interrupted: &dyn Fn() -> bool,
    ) -> anyhow::Result<Verdict> {
        let group = view.group();
        let log = group.mode != Mode::Unreplicated;
        let mut states = Vec::new();
        if log {
            for node in settled(view, interrupted)? {
                states.push(state(view, node, self.known)?);
                self.read_audit(view, node)?;
            }
        }
        let Some(service) = self.service.as_deref_mut() else {
            return Ok(redis::check::check(&history, &states));
        };
        history.append(&mut self.unknown);
        let reply_max = usize::try_from(group.limits.reply_max)?;
        let (known, begin) = (self.known, self.checked);
        // A program of somebody's own answers as the service does, and may keep more.
        let more_state = !view.state.has_our_nodes();
        let options = Options { known, reply_max, log, begin, more_state, ..Options::default() };
        let audits = core::mem::take(&mut self.audits);
        let verdict = history_checker::check(&history, &audits, service, &states, &options);
        let applied = states.iter().map(|state| state.applied).max().unwrap_or(0);
        self.checked = applied.max(audits.last());
        let now = history.iter().map(|operation| operation.invoked_us).max().unwrap_or(0);
        history.retain(|operation| {
            let is_young = operation.invoked_us + FORGOTTEN_US > now;
            let is_unknown = operation.outcome == OperationOutcome::Unknown;
            // What was executed has had its time: another time would be one too many.
            is_unknown && is_young && !audits.show(operation)
        });
        self.unknown = history;
        Ok(verdict)
    }

    fn read_audit(&mut self, view: &View, node: u8) -> anyhow::Result<()> {
        if self.service.is_none() {
            return Ok(());
        }
        let life = (node, view.process(node)?);
        let from = self.read.get(&life).copied().unwrap_or(0).max(self.checked) + 1;
        let last = add_audit(&mut self.audits, view, node, from)?;
        self.read.retain(|&(other, _), _| other != node);
        self.read.insert(life, last);
        Ok(())
    }
}

/// The service that the replay executes on: as the nodes', from empty, and in no hurry.
fn reference(service: &str) -> anyhow::Result<(KnownService, Option<Box<dyn Service>>)> {
    Ok(match service {
        "kv" => (KnownService::Kv, Some(Box::new(Kv::new(Capacity::default())))),
        "synthetic" => (KnownService::Other, Some(Box::new(Synthetic::new(Pace::NONE)))),
        redis::SERVICE => (KnownService::Other, None),
        other => bail!("the history of the service {other} cannot be replayed here"),
    })
}

/// Whether a node takes part in the cluster: one that was started again and not yet taken back has nothing to say.
#[must_use]
pub fn takes_part(status: &Status) -> bool {
    let standing = status.more.get("standing").and_then(|standing| standing.as_str());
    let is_out = |word: &str| matches!(word, "silent" | "joining" | "learner");
    !is_out(&status.role) && !standing.is_some_and(is_out)
}

/// The nodes that live and take part, once all of them have applied the same and everything.
fn settled(view: &View, interrupted: &dyn Fn() -> bool) -> anyhow::Result<Vec<u8>> {
    let deadline = Instant::now() + stretched(SETTLING);
    loop {
        ensure!(!interrupted(), "interrupted");
        let living = view.living();
        let statuses: anyhow::Result<Vec<_>> =
            living.iter().map(|&node| view.status(node)).collect();
        let mut members = Vec::new();
        let unequal = match statuses {
            Ok(mut statuses) => {
                statuses.retain(takes_part);
                members = statuses.iter().map(|status| status.id).collect();
                let last = statuses.iter().map(|status| status.last).max().unwrap_or(0);
                let behind = statuses.iter().find(|status| status.applied < last);
                behind.map(|status| {
                    format!("node {} has applied {} of {last}", status.id, status.applied)
                })
            }
            Err(error) => Some(format!("{error:#}")),
        };
        let Some(unequal) = unequal else { return Ok(members) };
        ensure!(
            Instant::now() < deadline,
            "the nodes do not settle within {SETTLING:?}: {unequal}"
        );
        thread::sleep(Duration::from_millis(50));
    }
}

fn state(view: &View, node: u8, known: KnownService) -> anyhow::Result<NodeState> {
    let path = match known {
        KnownService::Kv => {
            let mut request = Vec::new();
            kv::Request::FULL_SCAN.encode(&mut request)?;
            let digits: String = request.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("/state?query={digits}")
        }
        KnownService::Other => "/state".to_owned(),
    };
    let answer = view.ask(node, "GET", &path)?;
    serde_json::from_slice(&answer.body)
        .with_context(|| format!("node {node}'s state is not understood"))
}

/// Adds a node's audit from this index on; its last index.
fn add_audit(audits: &mut Audits, view: &View, node: u8, from: u64) -> anyhow::Result<u64> {
    let answer = view.ask(node, "GET", &format!("/audit?from={from}"))?;
    let last = answer.header("audit-last").and_then(|last| last.parse::<u64>().ok());
    let last = last.with_context(|| format!("node {node} does not say where its audit ends"))?;
    let name = format!("node {node}");
    // The answer ends where the connection does; its last line tells whether that was the end.
    let text = answer.body.trim_ascii_end();
    let final_line = text.rsplit(|&byte| byte == b'\n').next().unwrap_or_default();
    let reached =
        serde_json::from_slice::<AuditRecord>(final_line).map_or(from - 1, |record| record.index);
    ensure!(reached >= last, "{name} sent its audit up to {reached} of {last}");
    let lines = Reader::<_, AuditRecord>::new(BufReader::new(Cursor::new(&answer.body)));
    let cut = audits.add_lines(&name, lines).with_context(|| format!("the audit of {name}"))?;
    ensure!(!cut, "{name} sent half a line");
    Ok(reached)
}
