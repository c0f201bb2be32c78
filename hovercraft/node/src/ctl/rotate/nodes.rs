//! Finds the members and observers of all groups, and asks them for their keys.

use core::net::SocketAddr;
use core::time::Duration;
use std::io::ErrorKind;

use hovercraft::wire::ClusterKeys;
use hovercraft_config::{Cluster, Durability, Group};
use hovercraft_engine::admin_client::rotation::report;
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::admin_client::{ask_each, observers};
use hovercraft_health::rotation::{Awaited, Node, Obstacle};

use super::Failure;
use crate::ctl::{AdminError, NO_LEADER, REFUSED, SOME_SILENT, look_under};

/// An observer that is silent for so long has missed two reports, and counts as down.
const SILENT_MS: u64 = 12_000;

pub(super) struct Nodes<'a> {
    cluster: &'a Cluster,
    facts: Vec<Node>,
    /// In the order of `facts`. An observer of an earlier release has none.
    addresses: Vec<Option<SocketAddr>>,
}

impl<'a> Nodes<'a> {
    pub(super) fn ask(cluster: &'a Cluster, keys: &ClusterKeys, timeout: Duration) -> Self {
        look_under(keys);
        let mut nodes = Self { cluster, facts: Vec::new(), addresses: Vec::new() };
        for (index, group) in cluster.groups.iter().enumerate() {
            nodes.ask_group((index, group), keys, timeout);
        }
        nodes
    }

    fn ask_group(
        &mut self,
        (index, group): (usize, &Group),
        keys: &ClusterKeys,
        timeout: Duration,
    ) {
        let seen = survey(group, timeout);
        let mut members = seen.group(group).members;
        // A removed node must not get the key, even if the file still lists it.
        if let Some(best) = seen.best().filter(|best| !best.members.is_empty()) {
            members.retain(|member| best.lives(member.id.number()).next().is_some());
        }
        // Each request to such a host would take the whole timeout again.
        let hangs = |admin| {
            matches!(seen.error_at(admin), Some(AdminError::Silent(error))
                if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock))
        };
        let responsive = Vec::from_iter(members.iter().filter(|it| !hangs(it.admin)).copied());
        let observers = observers::list(&responsive, timeout);
        let members = members.iter().map(|member| (Some(member.id.number()), member.admin));
        let all =
            Vec::from_iter(members.chain(observers.known.iter().map(|it| (None, it.address))));
        let reports = ask_each(&all, |&(member, admin)| {
            Ok(match member {
                // A release without TLS may not answer a handshake at all.
                Some(id) if observers.too_old.contains(&id) => Err(Obstacle::TooOld),
                _ if hangs(admin) => Err(Obstacle::Down),
                _ => report(admin, timeout, keys),
            })
        });
        for ((member, admin), report) in all.into_iter().zip(reports) {
            let mut report = report.unwrap_or(Err(Obstacle::Down));
            // Only with the leader's answers are the lists of members and observers complete.
            let has_listed = observers.answered.iter().any(|it| it.admin == admin)
                && seen.said().any(|(at, _)| at == admin);
            if let Some(report) = report.as_mut().ok().filter(|_| !has_listed) {
                report.leader = None;
            }
            let mut node = Node::new(index, member, report);
            node.is_reporting = member.is_none()
                && observers.known.iter().any(|it| it.address == admin && it.silent_ms < SILENT_MS);
            self.facts.push(node);
            self.addresses.push(Some(admin));
        }
        if !observers.keys_of_earlier_releases.is_empty() {
            self.facts.push(Node::new(index, None, Err(Obstacle::TooOld)));
            self.addresses.push(None);
        }
    }

    pub(super) fn facts(&self) -> &[Node] {
        &self.facts
    }

    /// The admin address of a node that has reported.
    #[expect(clippy::expect_used, reason = "steps name only nodes that have reported")]
    pub(super) fn address(&self, node: usize) -> SocketAddr {
        self.addresses[node].expect("it has reported")
    }

    pub(super) fn is_volatile_member(&self, node: usize) -> bool {
        let Node { group, member, .. } = self.facts[node];
        member.is_some() && self.cluster.groups[group].durability == Durability::Memory
    }

    /// The group's name after this prefix, if the file has several.
    fn group_name(&self, prefix: &str, group: usize) -> String {
        match self.cluster.groups.as_slice() {
            [_] => String::new(),
            groups => format!("{prefix} {}", groups[group].name),
        }
    }

    /// The option that selects a group.
    pub(super) fn option_of(&self, group: usize) -> String {
        self.group_name(" --group", group)
    }

    pub(super) fn name(&self, node: usize) -> String {
        let name = match (self.facts[node].member, self.addresses[node]) {
            (Some(id), _) => format!("node {id}"),
            (None, Some(address)) => format!("observer {address}"),
            (None, None) => "an observer".to_owned(),
        };
        name + &self.group_name(" of group", self.facts[node].group)
    }

    /// The command that removes a node from the cluster.
    pub(super) fn removal(&self, node: usize) -> String {
        let option = self.option_of(self.facts[node].group);
        match self.facts[node].member {
            Some(id) => format!("hovercraft-ctl members remove --id {id}{option}"),
            None => format!("hovercraft-ctl observers remove {}{option}", self.address(node)),
        }
    }

    /// What the command waits for, with the exit code if it waits in vain before its first step.
    pub(super) fn describe(&self, awaited: &Awaited) -> Failure {
        match awaited {
            Awaited::Leader(group) => {
                let group = self.group_name(" of group", *group);
                (NO_LEADER, format!("a leader{group} that responds and has a majority"))
            }
            Awaited::AdminPort(node) if self.facts[*node].member.is_none() => {
                let why = format!(
                    "{} to respond, or to stop reporting for {} s. If it runs, let this machine reach that address, \
                     or restart it with `--advertise ADDRESS`",
                    self.name(*node),
                    SILENT_MS / 1_000
                );
                (SOME_SILENT, why)
            }
            Awaited::AdminPort(node) => {
                let (name, address) = (self.name(*node), self.address(*node));
                (
                    SOME_SILENT,
                    format!("{name}, which takes part in the cluster, to respond at {address}"),
                )
            }
            Awaited::Rewrap(nodes) => {
                let names = Vec::from_iter(nodes.iter().map(|&node| self.name(node))).join(", ");
                (REFUSED, format!("the re-encrypted hash key and access list to reach {names}"))
            }
            other => unreachable!("{other:?} is no reason to wait"),
        }
    }
}
