//! Collects audit records and state hashes from the running nodes, and checks the clients' history against them.

use std::collections::BTreeMap;
use std::io::{BufReader, Cursor};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use evidence::audit::AuditRecord;
use evidence::history::{Operation, OperationOutcome};
use evidence::lines::Reader;
use evidence::state::NodeState;
use history_checker::{Audits, KnownService, Options, Verdict, kv_reference, restore_backup};
use hovercraft_config::Mode;
use r2p2::service::Service;
use synthetic::{Pace, Synthetic};

use crate::action::{Done, Target};
use crate::admin::Status;
use crate::cluster::View;
use crate::process::Identity;
use crate::proxied::check as proxied;
use crate::run::custom::hashes;
use crate::slowdown::stretched;
use crate::wait;
use crate::{memcached, redis};

/// How long nodes may take to apply all committed entries.
const SETTLING: Duration = Duration::from_secs(10);

/// After this time an abandoned request can no longer be executed. Its packets are gone, and nodes have discarded its
/// unordered body.
const FORGOTTEN_US: u64 = 120_000_000;

/// Collects evidence from a running cluster and checks the history in parts.
///
/// It holds only one part and the service's state in memory.
pub struct Auditor {
    known: KnownService,
    /// The reference service. It has executed all entries up to `checked`, whose audits are not fetched again. `None`
    /// for Redis and memcached, which are checked as black boxes.
    service: Option<Box<dyn Service>>,
    checked: u64,
    audits: Audits,
    /// The last index read from the audit of each node incarnation.
    read: BTreeMap<(u8, Identity), u64>,
    /// Operations of earlier parts with an unknown outcome, which may still be executed.
    unknown: Vec<Operation>,
}

/// Checks the history in `file` against the audits and states of the running nodes.
///
/// # Errors
///
/// If a node does not answer, or the history cannot be read.
pub fn check(view: &View, file: &Path, interrupted: &dyn Fn() -> bool) -> anyhow::Result<Verdict> {
    Auditor::new(&view.group().service)?.check(view, read_history(file)?, interrupted)
}

/// Reads a recorded history.
///
/// # Errors
///
/// If the file cannot be read or parsed.
pub fn read_history(file: &Path) -> anyhow::Result<Vec<Operation>> {
    let history: Result<Vec<Operation>, _> = Reader::open(file)?.collect();
    history.context("the recorded history cannot be read")
}

impl Auditor {
    /// Creates an auditor for a cluster of this service that has not executed anything yet.
    ///
    /// # Errors
    ///
    /// If the lab does not know the service.
    pub fn new(service: &str) -> anyhow::Result<Self> {
        let (known, service) = reference(service)?;
        let (audits, read, unknown) = (Audits::new(), BTreeMap::new(), Vec::new());
        Ok(Self { known, service, checked: 0, audits, read, unknown })
    }

    /// Creates an auditor for a cluster that was started with `--restore` and this backup.
    ///
    /// # Errors
    ///
    /// If the lab cannot replay the service, or the backup cannot be read.
    pub fn after_restore(service: &str, backup: &Path) -> anyhow::Result<Self> {
        let mut auditor = Self::new(service)?;
        let reference = auditor.service.as_deref_mut();
        let reference = reference.with_context(|| format!("the lab cannot replay {service}"))?;
        let name = || format!("cannot read the backup {}", backup.display());
        let bytes = std::fs::read(backup).with_context(name)?;
        auditor.checked = restore_backup(reference, bytes).with_context(name)?;
        Ok(auditor)
    }

    /// Fetches new audit records from the nodes that answer, before the records are overwritten or the nodes die.
    pub fn look(&mut self, view: &View) {
        for node in view.awake() {
            // Another node has the same records, or the check reports the gap.
            let _ = self.read_audit(view, node);
        }
    }

    /// Reads the nodes' audits, then cuts their power. They will not re-execute entries that a snapshot on disk covers.
    pub(crate) fn power_cut(&mut self, view: &View, target: Target) -> anyhow::Result<Done> {
        // Read most records while the nodes still serve requests.
        self.look(view);
        view.power_cut(target, || self.look(view))
    }

    /// Checks the next part of the history.
    ///
    /// # Errors
    ///
    /// If a node does not answer, or the nodes do not converge.
    pub fn check(
        &mut self,
        view: &View,
        mut history: Vec<Operation>,
        interrupted: &dyn Fn() -> bool,
    ) -> anyhow::Result<Verdict> {
        let group = view.group();
        let log = group.mode != Mode::Unreplicated;
        let mut states = Vec::new();
        if group.service == memcached::SERVER {
            if log {
                states = digests(view, interrupted)?;
            }
            return Ok(proxied::check::<memcached::Step<'_>>(&history, &states));
        }
        if log && group.service == redis::SERVICE {
            states = digests(view, interrupted)?;
        } else if log {
            for node in settled(view, interrupted)? {
                states.push(state(view, node, self.known)?);
                self.read_audit(view, node)?;
            }
        }
        let Some(service) = self.service.as_deref_mut() else {
            return Ok(proxied::check::<redis::check::Step<'_>>(&history, &states));
        };
        history.append(&mut self.unknown);
        let reply_max = usize::try_from(group.limits.reply_max)?;
        let (known, begin) = (self.known, self.checked);
        // A custom node program gives the same replies as the service, but may keep additional state.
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
            // Drop operations that have been executed, so that a second execution is reported.
            is_unknown && is_young && !audits.show(operation)
        });
        self.unknown = history;
        Ok(verdict)
    }

    fn read_audit(&mut self, view: &View, node: u8) -> anyhow::Result<()> {
        if self.service.is_none() {
            return Ok(());
        }
        let incarnation = (node, view.process(node)?);
        let from = self.read.get(&incarnation).copied().unwrap_or(0).max(self.checked) + 1;
        let last = add_audit(&mut self.audits, view, node, from)?;
        self.read.retain(|&(other, _), _| other != node);
        self.read.insert(incarnation, last);
        Ok(())
    }
}

/// The reference service for the replay: the nodes' service, empty, and without artificial service time. The check
/// raises its version where the nodes' audits show that the cluster did.
fn reference(service: &str) -> anyhow::Result<(KnownService, Option<Box<dyn Service>>)> {
    Ok(match service {
        "kv" => (KnownService::Kv, Some(kv_reference())),
        "synthetic" => (KnownService::Other, Some(Box::new(Synthetic::new(Pace::NONE)))),
        redis::SERVICE | memcached::SERVER => (KnownService::Other, None),
        other => bail!("the lab cannot replay the history of the service {other}"),
    })
}

/// Whether a node participates in the cluster. A restarted node does not until it has been readmitted.
#[must_use]
pub fn takes_part(status: &Status) -> bool {
    let standing = status.more.get("standing").and_then(|standing| standing.as_str());
    let is_out = |word: &str| matches!(word, "silent" | "joining" | "learner");
    !is_out(&status.role) && !standing.is_some_and(is_out)
}

/// Waits until all participating nodes have applied their whole log, to the same index. Returns their IDs.
fn settled(view: &View, interrupted: &dyn Fn() -> bool) -> anyhow::Result<Vec<u8>> {
    let look = || {
        let statuses = view.living().into_iter().map(|node| view.status(node));
        let mut statuses = statuses.collect::<anyhow::Result<Vec<_>>>()?;
        statuses.retain(takes_part);
        let last = statuses.iter().map(|status| status.last).max().unwrap_or(0);
        for Status { id, applied, .. } in &statuses {
            ensure!(*applied >= last, "node {id} has applied {applied} of {last}");
        }
        Ok(statuses.iter().map(|status| status.id).collect())
    };
    let members = wait::retry(stretched(SETTLING), Duration::from_millis(50), || {
        ensure!(!interrupted(), "interrupted");
        Ok(look())
    });
    members?.with_context(|| format!("the nodes did not converge within {SETTLING:?}"))
}

/// The participating nodes' digests at one index. A service's timers keep extending the log, so the nodes never settle.
fn digests(view: &View, interrupted: &dyn Fn() -> bool) -> anyhow::Result<Vec<NodeState>> {
    let mut nodes = view.living();
    nodes.retain(|&node| view.status(node).map_or(true, |status| takes_part(&status)));
    let (applied, hashes) = hashes(view, &nodes, interrupted)?;
    let state = |(node, hash): (u8, String)| {
        let state_hash = u64::from_str_radix(&hash, 16)?;
        Ok(NodeState { node: node.into(), applied, state_hash, scan: None })
    };
    hashes.into_iter().map(state).collect()
}

fn state(view: &View, node: u8, known: KnownService) -> anyhow::Result<NodeState> {
    let path = match known {
        KnownService::Kv => {
            let mut request = Vec::new();
            kv::Request::FULL_SCAN.encode(&mut request)?;
            let digits = hex::encode(request);
            format!("/state?query={digits}")
        }
        KnownService::Other => "/state".to_owned(),
    };
    let answer = view.ask(node, "GET", &path)?;
    serde_json::from_slice(&answer.body)
        .with_context(|| format!("cannot parse the state of node {node}"))
}

/// Adds a node's audit from this index on. Returns the audit's last index.
fn add_audit(audits: &mut Audits, view: &View, node: u8, from: u64) -> anyhow::Result<u64> {
    let answer = view.ask(node, "GET", &format!("/audit?from={from}"))?;
    let last = answer.header("audit-last").and_then(|last| last.parse::<u64>().ok());
    let last =
        last.with_context(|| format!("node {node} did not report the last index of its audit"))?;
    let name = format!("node {node}");
    // The reply ends when the connection closes. Its last line shows whether it is complete.
    let text = answer.body.trim_ascii_end();
    let final_line = text.rsplit(|&byte| byte == b'\n').next().unwrap_or_default();
    let reached =
        serde_json::from_slice::<AuditRecord>(final_line).map_or(from - 1, |record| record.index);
    ensure!(reached >= last, "{name} sent its audit up to {reached} of {last}");
    let lines = Reader::<_, AuditRecord>::new(BufReader::new(Cursor::new(&answer.body)));
    let cut = audits.add_lines(&name, lines).with_context(|| format!("the audit of {name}"))?;
    ensure!(!cut, "{name} sent a truncated audit line");
    Ok(reached)
}
