//! The members as an observer's sources: their admin ports, and their backlogs of applied entries.

use core::time::Duration;
use std::collections::VecDeque;

use hovercraft_health::observer::{Answer, Position, Survey};

use crate::cluster::{Cluster, address};
use crate::services::Services;
use crate::watches::Port;

/// The entries that a backlog holds. They are few, so that the observer falls behind.
const BACKLOG_ENTRIES: usize = 64;

/// An applied entry with its body or configuration.
pub(super) struct Record {
    pub(super) index: u64,
    pub(super) entry: [u8; 64],
    pub(super) bytes: Vec<u8>,
}

/// The latest entries of one run of a member's process. They have no gap.
pub(super) struct Backlog {
    run: u64,
    pub(super) records: VecDeque<Record>,
    /// The index after the last record.
    next: u64,
}

impl Backlog {
    pub(super) fn oldest(&self) -> u64 {
        self.records.front().map_or(self.next, |record| record.index)
    }

    fn skip_to(&mut self, index: u64) {
        if index > self.next {
            self.records.clear();
            self.next = index;
        }
    }

    /// Takes the records of a tap.
    fn push(&mut self, mut records: &[u8]) {
        while let Some(record) = take_record(&mut records) {
            self.skip_to(record.index);
            self.next = record.index + 1;
            self.records.push_back(record);
        }
        self.records.drain(..self.records.len().saturating_sub(BACKLOG_ENTRIES));
    }
}

fn take_record(records: &mut &[u8]) -> Option<Record> {
    let (index, rest) = records.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (entry, rest) = rest.split_first_chunk()?;
    let bytes;
    (bytes, *records) = rest.split_at(u32::from_be_bytes(*len) as usize);
    Some(Record { index: u64::from_be_bytes(*index), entry: *entry, bytes: bytes.to_vec() })
}

/// The backlog of each member that an observer has asked for one.
#[derive(Default)]
pub(super) struct Sources {
    backlogs: Vec<Option<Backlog>>,
}

impl Sources {
    pub(super) fn backlog(&self, node: u8) -> Option<&Backlog> {
        self.backlogs[usize::from(node - 1)].as_ref()
    }

    /// Moves the members' applied entries into their backlogs.
    pub(super) fn fill(&mut self, cluster: &mut Cluster<Services>) {
        self.backlogs.resize_with(cluster.nodes.len(), || None);
        for (node, backlog) in cluster.nodes.iter_mut().zip(&mut self.backlogs) {
            backlog.take_if(|it| !node.alive || it.run != node.lives);
            if let Some(backlog) = backlog {
                let applied = node.replica.drain_tap(|records| backlog.push(records));
                backlog.skip_to(applied.to_wire() + 1);
            }
        }
    }

    /// Has a member keep its entries from now on.
    pub(super) fn retain(&mut self, cluster: &mut Cluster<Services>, id: u8) {
        let node = cluster.node_mut(id);
        self.backlogs[usize::from(id - 1)].get_or_insert_with(|| {
            let next = node.replica.drain_tap(|_| {}).to_wire() + 1;
            Backlog { run: node.lives, records: VecDeque::new(), next }
        });
    }

    /// The position of a member that responds.
    pub(super) fn position(&self, cluster: &Cluster<Services>, id: u8) -> Result<Position, String> {
        let mut position =
            Position::of_member(&cluster.vitals(id)).map_err(|fault| fault.to_string())?;
        position.oldest = self.backlog(id).map_or(position.applied + 1, Backlog::oldest);
        Ok(position)
    }

    /// A request for a member's position, and the time that it takes.
    pub(super) fn ask(
        &self,
        cluster: &Cluster<Services>,
        id: u8,
        timeout: Duration,
    ) -> (Result<Position, String>, Duration) {
        match port(cluster, id) {
            Port::Open(_) => (self.position(cluster, id), Duration::ZERO),
            Port::Closed => (Err("connection refused".to_owned()), Duration::ZERO),
            Port::Unreachable => (Err("timed out".to_owned()), timeout),
        }
    }

    pub(super) fn probe(&self, cluster: &Cluster<Services>, timeout: Duration) -> Survey {
        let answers = cluster.nodes.iter().map(|node| {
            let (position, took) = self.ask(cluster, node.id.number(), timeout);
            Answer::new(address(node.id.number()), position, took)
        });
        Survey::new(answers.collect())
    }
}

/// A member's admin port, as an observer finds it. A paused process is as silent as a dead host.
pub(super) fn port(cluster: &Cluster<Services>, id: u8) -> Port {
    let node = cluster.node(id);
    let is_paused = node.alive && node.paused_until > cluster.now;
    if is_paused || cluster.is_host_down(id) || cluster.has_tcp_between(id, id) == Some(false) {
        Port::Unreachable
    } else if node.alive {
        Port::Open(node.lives)
    } else {
        Port::Closed
    }
}
