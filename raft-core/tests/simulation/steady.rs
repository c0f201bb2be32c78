//! The steady state's inputs beside the general ones, on copies of a node (S1, S2 of `compat.rs`).

use raft_core::Instant;
use raft_core::ids::{Member, Seq};
use raft_core::message::Message;
use raft_core::output::Output;

use crate::support::{Node, Packet};

/// How often each input was the steady state's.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steady {
    pub acks: u64,
    pub appends: u64,
    pub sends: u64,
    pub quorum_acks: u64,
}

impl Steady {
    pub fn receive(&mut self, node: &Node, now: Instant, from: Member, packet: &Packet) {
        match *packet {
            Packet::Message(ack @ Message::Ack { term, index, round, .. }) => {
                let steady = |node: &mut Node| {
                    let before = node.match_index(from.id);
                    let taken = node.steady_ack(from, term, index, round)?;
                    assert_eq!(taken.is_news, node.match_index(from.id) > before);
                    Some(taken.committed.map(Output::Committed).into_iter().collect())
                };
                self.acks += compare(node, now, steady, |node| node.receive(now, from, ack));
            }
            Packet::Message(ack @ Message::QuorumAck { epoch, term, index, set }) => {
                let steady = |node: &mut Node| {
                    let committed = node.steady_quorum_ack(epoch, term, index, set)?;
                    Some(committed.map(Output::Committed).into_iter().collect())
                };
                self.quorum_acks += compare(node, now, steady, |node| node.receive(now, from, ack));
            }
            Packet::Append(append, ref entries, ref configuration) => {
                let (epoch, term, round) = (append.epoch, append.term, append.round);
                let message = Message::Ack { epoch, term, index: append.last_index(), round };
                let steady = |node: &mut Node| {
                    let taken = node.steady_append(from, &append, entries)?;
                    let ack = taken.needs.map(|needs| Output::Send { to: from.id, message, needs });
                    Some(taken.committed.map(Output::Committed).into_iter().chain(ack).collect())
                };
                self.appends += compare(node, now, steady, |node| {
                    node.append(now, from, append, entries, configuration.as_ref());
                });
            }
            Packet::Message(_) => {}
        }
    }

    pub fn end_burst(&mut self, node: &Node, now: Instant) {
        let steady = |node: &mut Node| {
            let (to, append) = node.steady_send()?;
            Some(vec![Output::Append { to, append, needs: Seq::ZERO }])
        };
        self.sends += compare(node, now, steady, |node| node.end_burst(now));
    }
}

/// 1 when the steady state took it.
fn compare(
    node: &Node,
    now: Instant,
    steady: impl FnOnce(&mut Node) -> Option<Vec<Output>>,
    general: impl FnOnce(&mut Node),
) -> u64 {
    let (mut short, mut long) = (node.clone(), node.clone());
    let said = steady(&mut short);
    let is_taken = said.is_some();
    if let Some(mut said) = said {
        general(&mut long);
        said.extend(outputs(&mut short, now));
        assert_eq!(said, outputs(&mut long, now));
    }
    assert_eq!(short.protocol_state(), long.protocol_state(), "taken: {is_taken}");
    assert_eq!((short.counters(), short.deadline()), (long.counters(), long.deadline()));
    is_taken.into()
}

/// In memory mode.
fn outputs(node: &mut Node, now: Instant) -> Vec<Output> {
    let mut all = Vec::new();
    while let Some(&output) = node.poll_output() {
        match output {
            Output::Persist { seq, .. } => node.persisted(now, seq),
            other => all.push(other),
        }
    }
    all
}
