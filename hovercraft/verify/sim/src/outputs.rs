//! The outputs of a replica that has no disk and no faults of its own.

use core::time::Duration;
use std::collections::VecDeque;

use dataplane::sim::{EndpointId, SimNetwork};
use hovercraft::command::Command;
use hovercraft::outbox::Output;
use hovercraft::replica::Replica;

use crate::cluster::address;

/// Sends the replica's packets from this endpoint, and queues its commands.
pub(crate) fn send_outputs(
    replica: &mut Replica,
    now: Duration,
    (network, from): (&mut SimNetwork, EndpointId),
    commands: &mut VecDeque<Command>,
) {
    while let Some(output) = replica.poll_output() {
        match output {
            Output::ToNodes { nodes, packet, .. } => {
                for to in nodes.iter() {
                    network.send(now, from, address(to.number()), packet);
                }
            }
            Output::ToClient { to, packet } => network.send(now, from, to, packet),
            Output::Command(command) => commands.push_back(command),
        }
    }
}
