//! The steps of `hovercraft-ctl keys rotate` (design HC13). The tool and the simulator gather the facts, and act.
//!
//! [`next`] has no memory, so a run that follows an interrupted one continues from the nodes' reports.
//!
//! Invariants:
//! - R1. No node is told to send with the new key before every node that responds accepts it.
//! - R2. The first node sends with the new key only while a majority works, and every member that answers its leader
//!   has responded to the tool. So has every observer that still reports. A rotation thus cuts off no working node.
//! - R3. A node drops the old key only after all that respond send with the new one, and its own disk needs no other.
//!   In an abort it must also have its group's newest configuration, because one that it lacks may name the other key.
//! - R4. Until a node sends with the new key, any obstacle refuses the rotation. Afterwards it only leaves that node
//!   behind, so that the others still drop the old key.
//! - R5. A rotation is complete only if every member and observer has responded, and has only the new key.

mod keyring;
#[cfg(test)]
mod tests;

use hovercraft::replica::RotationStatus;
use hovercraft::wire::KeyCheck;
use raft_core::ids::NodeId;
use serde::{Deserialize, Serialize};

pub use self::keyring::{Change, ChangeError, Keyring, Reload};

/// The response to `POST /keys/status`. It names keys by their check values.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct KeyReport {
    pub sends: String,
    pub accepts: Option<String>,
    pub retired: Vec<String>,
    /// Whether the node can do without its second key.
    pub is_rewrapped: bool,
    /// The index of the newest configuration that it knows.
    pub epoch: u64,
    /// Only a leader with a majority reports this.
    pub leader: Option<LeaderReport>,
    /// The key file, if the node has no data directory and cannot write that file.
    pub read_only_file: Option<String>,
}

/// What a leader adds to its [`KeyReport`].
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct LeaderReport {
    /// The members that answer it.
    pub in_contact: Vec<u8>,
    /// Whether `hovercraft-ctl upgrade` has excluded the releases without `keys rotate`.
    pub is_upgraded: bool,
}

impl KeyReport {
    pub fn new(status: &RotationStatus, keyring: &Keyring) -> Self {
        Self {
            sends: status.keys.sends.to_string(),
            accepts: status.keys.accepts.map(|key| key.to_string()),
            retired: keyring.retired().iter().map(KeyCheck::to_string).collect(),
            is_rewrapped: status.is_rewrapped,
            epoch: status.epoch.to_wire(),
            leader: status.in_contact.map(|members| LeaderReport {
                in_contact: members.iter().map(NodeId::number).collect(),
                is_upgraded: status.is_upgraded,
            }),
            read_only_file: None,
        }
    }

    fn held(&self) -> impl Iterator<Item = &String> {
        [&self.sends].into_iter().chain(&self.accepts)
    }

    fn holds(&self, key: &str) -> bool {
        self.held().any(|held| held == key)
    }
}

/// Why a node cannot take part.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Obstacle {
    /// It does not respond, or is still starting.
    Down,
    /// It refuses the keys of the tool.
    UnknownKey,
    /// Its release lacks `keys rotate`.
    TooOld,
    /// It cannot write this key file, and has no data directory.
    ReadOnly(String),
    /// It has this key of another rotation.
    OtherKey(String),
    /// It has retired the new key, because the rotation was aborted.
    Aborted,
}

/// A member or an observer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Node {
    /// The index of its group. All groups of a file share the key.
    pub group: usize,
    /// `None` for an observer.
    pub member: Option<u8>,
    /// Whether it is an observer that still reports to the members.
    pub is_reporting: bool,
    pub report: Result<KeyReport, Obstacle>,
}

impl Node {
    pub fn new(group: usize, member: Option<u8>, report: Result<KeyReport, Obstacle>) -> Self {
        Self { group, member, is_reporting: false, report }
    }
}

/// The key that all nodes are to end with.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Goal {
    pub key: KeyCheck,
    /// The key that it replaces. `None` aborts a rotation: the nodes drop whichever other key they have.
    pub old: Option<KeyCheck>,
}

impl Goal {
    pub fn rotate(old: KeyCheck, new: KeyCheck) -> Self {
        Self { key: new, old: Some(old) }
    }

    pub fn abort(keep: KeyCheck) -> Self {
        Self { key: keep, old: None }
    }
}

/// A step of one node, in the order of a rotation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Accept the goal's key as the second one.
    Accept,
    /// Make it the first one.
    Send,
    /// Retire the other key.
    Drop,
}

/// What the driver does next. Nodes are named by their indexes in the facts.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Step {
    /// Tell these nodes in this order, up to the first failure. Then gather the facts again.
    Tell(Action, Vec<usize>),
    /// Gather the facts again after a pause.
    Wait(Awaited),
    /// Stop, because of this node.
    Refuse(usize, Obstacle),
    /// Stop. All nodes but these have only the goal's key.
    End(Vec<(usize, Obstacle)>),
}

/// The reason for a wait.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Awaited {
    /// This group has no leader with a majority.
    Leader(usize),
    /// This group still follows the rules of an earlier release.
    Upgrade(usize),
    /// This member or observer is in contact with the cluster, but does not answer the tool.
    AdminPort(usize),
    /// These nodes still need their second key.
    Rewrap(Vec<usize>),
}

/// Decides the next step from the reports of all members and observers.
pub fn next(goal: Goal, nodes: &[Node]) -> Step {
    let (key, old) = (&goal.key.to_string(), goal.old.map(|key| key.to_string()));
    let (mut ready, mut behind) = (Vec::new(), Vec::new());
    for (index, node) in nodes.iter().enumerate() {
        match usable(node, key, old.as_ref()) {
            Ok(report) => ready.push((index, report)),
            Err(obstacle) => behind.push((index, obstacle)),
        }
    }
    let those = |is_meant: &dyn Fn(&KeyReport) -> bool| {
        Vec::from_iter(ready.iter().filter(|(_, it)| is_meant(it)).map(|&(index, _)| index))
    };
    let to_switch = those(&|it| it.sends != *key);
    if old.is_none() || to_switch.len() == ready.len() {
        // A node that is down may have dropped the key that an abort returns to, once another one has switched.
        let may_be_down = old.is_some() || to_switch.is_empty();
        let refusal = behind.iter().find(|(_, it)| *it != Obstacle::Down || !may_be_down);
        if let Some((index, obstacle)) = refusal.or(behind.first().filter(|_| ready.is_empty())) {
            return Step::Refuse(*index, obstacle.clone()); // R4
        }
        let is_whole_abort = old.is_none() && behind.is_empty();
        if let Some(awaited) = awaited(nodes, old.is_some()).filter(|_| !is_whole_abort) {
            return Step::Wait(awaited); // R2
        }
    }
    let may_drop = |it: &KeyReport| match it.accepts {
        Some(_) => it.is_rewrapped,
        // It has the new key from its key file, which may be replaced by a stale one.
        None => {
            it.read_only_file.is_none() && old.as_ref().is_some_and(|old| !it.retired.contains(old))
        }
    };
    let mut to_drop = those(&may_drop);
    to_drop.retain(|&index| old.is_some() || !lags(&nodes[index], nodes));
    let steps = [
        (Action::Accept, those(&|it| !it.holds(key))),
        (Action::Send, to_switch), // R1
        (Action::Drop, to_drop),   // R3
    ];
    if let Some((action, nodes)) = steps.into_iter().find(|(_, nodes)| !nodes.is_empty()) {
        return Step::Tell(action, nodes);
    }
    let with_two = those(&|it| it.accepts.is_some());
    match awaited(nodes, false) {
        // R5: only a leader knows all members.
        Some(Awaited::Leader(_)) if with_two.is_empty() && !behind.is_empty() => Step::End(behind),
        Some(awaited) => Step::Wait(awaited),
        None if with_two.is_empty() => Step::End(behind),
        None => Step::Wait(Awaited::Rewrap(with_two)),
    }
}

/// Whether another node of its group knows a newer configuration (R3).
fn lags(node: &Node, nodes: &[Node]) -> bool {
    let epoch = |it: &Node| it.report.as_ref().ok().map(|report| report.epoch);
    nodes.iter().any(|other| other.group == node.group && epoch(other) > epoch(node))
}

/// The keys that any of the nodes has retired. A node that joined later has not seen all of them.
pub fn retired(nodes: &[Node]) -> Vec<KeyCheck> {
    let mut all = Vec::new();
    for digits in nodes.iter().flat_map(|it| &it.report).flat_map(|it| &it.retired) {
        let key = u32::from_str_radix(digits, 16).ok().map(KeyCheck::from_wire);
        all.extend(key.filter(|key| !all.contains(key)));
    }
    all
}

fn usable<'a>(node: &'a Node, key: &str, old: Option<&String>) -> Result<&'a KeyReport, Obstacle> {
    let report = node.report.as_ref().map_err(Clone::clone)?;
    let is_expected = |held: &&String| match old {
        Some(old) => *held == key || *held == old,
        None => report.holds(key),
    };
    if let Some(other) = report.held().find(|held| !is_expected(held)) {
        return Err(Obstacle::OtherKey(other.clone()));
    }
    if report.retired.iter().any(|retired| retired == key) {
        return Err(Obstacle::Aborted);
    }
    match &report.read_only_file {
        Some(file) if report.sends != key || report.accepts.is_some() => {
            Err(Obstacle::ReadOnly(file.clone()))
        }
        _ => Ok(report),
    }
}

/// R2.
fn awaited(nodes: &[Node], needs_upgrade: bool) -> Option<Awaited> {
    nodes.iter().enumerate().find_map(|(index, node)| {
        let group = nodes.iter().filter(|other| other.group == node.group);
        let mut leaders = group.filter_map(|other| other.report.as_ref().ok()?.leader.as_ref());
        let Some(leader) = leaders.next() else { return Some(Awaited::Leader(node.group)) };
        if needs_upgrade && !leader.is_upgraded {
            return Some(Awaited::Upgrade(node.group));
        }
        let is_in_contact = node.member.is_some_and(|id| leader.in_contact.contains(&id));
        // The incarnation that a replacement takes over from has the same ID.
        let responds = |other: &Node| {
            (other.group, other.member) == (node.group, node.member)
                && other.report != Err(Obstacle::Down)
        };
        let is_unreachable = (is_in_contact && !nodes.iter().any(responds))
            || (node.is_reporting && node.report == Err(Obstacle::Down));
        is_unreachable.then_some(Awaited::AdminPort(index))
    })
}
