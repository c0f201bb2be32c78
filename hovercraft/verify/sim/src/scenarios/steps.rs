//! The steps from which scripts are built.

use core::time::Duration;

use dataplane::sim::{EndpointId, Weather};
use r2p2::client::Mode;

use super::{UNREACHED, links, ms};
use crate::checks::{Found, Violation};
use crate::client::Habits;
use crate::cluster::{Cluster, Recorded};
use crate::node::Node;
use crate::run::members_agree;

/// A standard R2P2 client.
pub(super) const PLAIN: Habits =
    Habits { mode: Mode::Plain, same_ids: true, short_answers: true, ..Habits::USUAL };

/// Less than the shortest link delay, so that a script can act while a packet is in flight.
const POLL: Duration = Duration::from_micros(10);
const WAIT_MAX: Duration = Duration::from_secs(5);

impl Cluster {
    pub(super) fn node(&self, node: u8) -> &Node {
        &self.nodes[usize::from(node - 1)]
    }

    pub(super) fn endpoint(&self, node: u8) -> EndpointId {
        self.node(node).endpoint
    }

    /// The leader, and then the other nodes.
    pub(super) fn roles<const N: usize>(&mut self) -> Result<[u8; N], Violation> {
        self.wait_for("a leader", |it| it.leader().is_some())?;
        let mut next = self.leader().expect("it was waited for");
        Ok([(); N].map(|()| {
            let after = next % self.knobs.nodes + 1;
            core::mem::replace(&mut next, after)
        }))
    }

    pub(super) fn run_for(&mut self, time: Duration) -> Found {
        self.run_until(self.now + time)
    }

    pub(super) fn wait_for(&mut self, state: &str, is_reached: impl Fn(&Self) -> bool) -> Found {
        let end = self.now + WAIT_MAX;
        self.run_for(POLL)?;
        while !is_reached(self) {
            if self.now >= end {
                return Err(Violation::new(UNREACHED, format!("timed out waiting for {state}")));
            }
            self.run_until(self.next_event().min(end).max(self.now + POLL))?;
        }
        Ok(())
    }

    pub(super) fn wait_for_agreement(&mut self) -> Found {
        self.wait_for("all members to apply the whole log", members_agree)
    }

    /// Waits until this node has appended `count` more entries.
    pub(super) fn wait_for_entries(&mut self, node: u8, count: u64) -> Found {
        let last = self.status(node).last.plus(count);
        self.wait_for("more entries", |it| it.status(node).last >= last)
    }

    pub(super) fn wait_for_successor(&mut self, old: u8) -> Found {
        self.wait_for("another leader", |it| it.leader().is_some_and(|new| new != old))
    }

    pub(super) fn wait_for_client(&mut self, client: usize) -> Found {
        self.wait_for("a request's outcome", |it| it.clients[client].is_idle())
    }

    /// Adds a client that sends only the script's requests, and completes a first write.
    pub(super) fn add_scripted_client(&mut self, habits: Habits) -> Found {
        let client = self.clients.len();
        self.add_client(habits);
        self.clients[client].stopping = true;
        self.write(client, b"first")?;
        self.wait_for_agreement()
    }

    /// Adds a client that sends random requests, and waits for some replies.
    pub(super) fn start_load(&mut self) -> Found {
        let client = self.clients.len();
        self.add_client(Habits { open_max: 16, pause: ms(4), ..Habits::USUAL });
        self.wait_for("replies", |it| it.clients[client].answered() >= 10)
    }

    pub(super) fn start_write(&mut self, client: usize, value: &[u8]) {
        self.clients[client].put(self.now, b"key", value);
    }

    pub(super) fn write(&mut self, client: usize, value: &[u8]) -> Found {
        self.start_write(client, value);
        self.wait_for_client(client)
    }

    /// Partitions these nodes from the other nodes. Clients reach both sides.
    pub(super) fn cut_off(&mut self, side: &[u8]) {
        for other in (1..=self.knobs.nodes).filter(|other| !side.contains(other)) {
            for &node in side {
                self.network.partition(self.endpoint(node), self.endpoint(other));
            }
        }
    }

    pub(super) fn set_loss(&mut self, percent: u32) {
        self.network.set_weather(Weather { loss_ppm: percent * 10_000, ..links(self.knobs.seed) });
    }

    pub(super) fn transfer_to(&mut self, node: u8) -> Found {
        let [leader] = self.roles()?;
        let (now, to) = (self.own_time(leader), self.node(node).id);
        let leader = &mut self.nodes[usize::from(leader - 1)];
        leader.replica.both(|replica| replica.hand_leadership_over(now, Some(to)));
        leader.touched = true;
        self.wait_for("a leadership transfer", |it| it.leader() == Some(node))
    }

    /// Returns the packets that `node` receives from `sender` during `steps`.
    pub(super) fn record(
        &mut self,
        (sender, node): (EndpointId, u8),
        steps: impl FnOnce(&mut Self) -> Found,
    ) -> Result<Vec<Recorded>, Violation> {
        self.recorded = Some(Vec::new());
        steps(self)?;
        let mut packets = self.recorded.take().unwrap_or_default();
        let link = (self.network.address(sender), usize::from(node - 1));
        packets.retain(|packet| (packet.from, packet.place) == link);
        Ok(packets)
    }

    /// Delivers late duplicates of these packets, one by one.
    pub(super) fn duplicate(&mut self, node: u8, packets: &[Recorded]) -> Found {
        packets.iter().try_for_each(|packet| {
            self.replay(node, packet);
            self.step_nodes()?;
            self.run_for(ms(1))
        })
    }
}
