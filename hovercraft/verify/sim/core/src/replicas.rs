//! The nodes' network halves, stepped.

use hovercraft::command::Command;
use hovercraft::outbox::Output;
use raft_core::ids::NodeSet;

use crate::checks::Found;
use crate::cluster::{Cluster, address};
use crate::switch;
use crate::workload::Workload;

impl<W: Workload> Cluster<W> {
    /// Gives a turn to each network half that has work.
    ///
    /// # Errors
    ///
    /// The first violation.
    pub fn step_nodes(&mut self) -> Found {
        for place in 0..self.nodes.len() {
            let node = &mut self.nodes[place];
            if !node.alive || self.now < node.paused_until {
                continue;
            }
            self.step_disk(place)?;
            let node = &mut self.nodes[place];
            let now = node.clock.own(self.now);
            let (seed, pace) = (self.knobs.seed, node.application_delay);
            if let Some(index) = node.courier.due_index(self.now) {
                self.workload.receives(node, index);
            }
            let service = || self.workload.service(node.id);
            node.touched |= node.courier.give(self.now, &mut node.replica);
            node.touched |=
                node.courier.receive((self.now, now), &mut node.replica, (seed, pace), &service);
            let due = node.replica.deadline() <= now;
            if due {
                node.replica.tick(now);
            }
            if due || core::mem::take(&mut node.touched) {
                node.replica.recall();
                self.kernel_answers(place);
                let node = &mut self.nodes[place];
                node.replica.end_burst(now);
                self.checks.look(self.now, node)?;
                self.drain(place)?;
                self.nodes[place].replica.lend(now);
            }
        }
        Ok(())
    }

    fn drain(&mut self, place: usize) -> Found {
        let node = &mut self.nodes[place];
        let delay = self.random.time_below(node.application_delay);
        if let Some(disk) = &mut node.disk {
            let snapshot = node.courier.take_for_disk();
            self.checks.coverage.add("disk_snapshots", snapshot.is_some().into());
            disk.begin(self.now, &mut node.replica, snapshot);
        }
        if let Some(key) = &mut node.mac {
            key.set_cluster(node.replica.cluster_id());
        }
        while let Some(output) = node.replica.poll_output() {
            if let (Some(disk), Output::ToNodes { packet, .. } | Output::ToClient { packet, .. }) =
                (&node.disk, &output)
            {
                disk.backs(packet, node.mac.as_ref())?;
            }
            match output {
                Output::ToNodes { nodes, packet, .. } => {
                    self.checks.says(self.now, place, nodes, packet, node.mac.as_ref())?;
                    for to in nodes.iter() {
                        self.network.send(self.now, node.endpoint, address(to.number()), packet);
                    }
                }
                Output::ToClient { to, packet } => {
                    if to == switch::address() {
                        let nobody = NodeSet::EMPTY;
                        self.checks.says(self.now, place, nobody, packet, node.mac.as_ref())?;
                    }
                    self.network.send(self.now, node.endpoint, to, packet);
                }
                Output::Command(command) => {
                    self.checks.hands(self.now, place, &command)?;
                    if let Some(until) = node
                        .hangs_until
                        .take_if(|_| matches!(&command, Command::Execute(it) if !it.read))
                    {
                        node.application_paused_until = until;
                    }
                    node.commands.push_back(command);
                    node.application_due.get_or_insert(self.now + delay);
                }
            }
        }
        Ok(())
    }
}
