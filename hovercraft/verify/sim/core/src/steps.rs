//! The steps from which scripts and tests are built. Each returns the first violation that a check finds meanwhile.

use core::time::Duration;

use dataplane::sim::{EndpointId, Weather};
use hovercraft::wire::ClusterKeys;
use r2p2::client::Mode;

use crate::checks::{Found, Violation};
use crate::client::Habits;
use crate::cluster::{Cluster, Recorded};
use crate::node::Node;
use crate::run::members_agree;
use crate::workload::{KeyValue, Workload};

/// The rule that a script breaks if it does not reach a state. That does not count as finding a bug.
pub const UNREACHED: &str = "scenario";

/// A standard R2P2 client.
pub const PLAIN: Habits =
    Habits { mode: Mode::Plain, same_ids: true, short_answers: true, ..Habits::USUAL };

/// Less than the shortest link delay, so that a script can act while a packet is in flight.
const POLL: Duration = Duration::from_micros(10);
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Links without faults, with a delay of 20 to 160 µs.
#[must_use]
pub fn links(seed: u64) -> Weather {
    let delay = Duration::from_micros(20 << (seed % 4));
    Weather { delay_min: delay, delay_max: delay, ..Weather::CALM }
}

/// A time in milliseconds.
#[must_use]
pub const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

impl<W: Workload> Cluster<W> {
    /// Gives a running node other keys.
    pub fn reload(&mut self, node: u8, keys: &ClusterKeys) {
        let now = self.own_time(node);
        let node = self.node_mut(node);
        node.mac = keys.sending_key();
        node.replica.set_keys(now, keys);
        node.touched = true;
    }

    /// Restarts a crashed node with other keys than those of the knobs.
    pub fn restart_with(&mut self, node: u8, keys: &ClusterKeys) {
        self.start(node, Some(keys.clone()));
    }

    /// The node with this ID.
    pub fn node(&self, node: u8) -> &Node<W> {
        &self.nodes[usize::from(node - 1)]
    }

    /// The same, for a change.
    pub fn node_mut(&mut self, node: u8) -> &mut Node<W> {
        &mut self.nodes[usize::from(node - 1)]
    }

    /// Its place on the network.
    pub fn endpoint(&self, node: u8) -> EndpointId {
        self.node(node).endpoint
    }

    /// The leader, and then the other nodes.
    pub fn roles<const N: usize>(&mut self) -> Result<[u8; N], Violation> {
        self.wait_for("a leader", |it| it.leader().is_some())?;
        let mut next = self.leader().expect("it was waited for");
        Ok([(); N].map(|()| {
            let after = next % self.knobs.nodes + 1;
            core::mem::replace(&mut next, after)
        }))
    }

    /// Lets time pass.
    pub fn run_for(&mut self, time: Duration) -> Found {
        self.run_until(self.now + time)
    }

    /// Runs until a condition holds, for at most 5 s. `state` describes it.
    pub fn wait_for(&mut self, state: &str, is_reached: impl Fn(&Self) -> bool) -> Found {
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

    /// Waits until all members have applied the whole log.
    pub fn wait_for_agreement(&mut self) -> Found {
        self.wait_for("all members to apply the whole log", members_agree)
    }

    /// Waits until this node has appended `count` more entries.
    pub fn wait_for_entries(&mut self, node: u8, count: u64) -> Found {
        let last = self.status(node).last.plus(count);
        self.wait_for("more entries", |it| it.status(node).last >= last)
    }

    /// Waits until another node leads.
    pub fn wait_for_successor(&mut self, old: u8) -> Found {
        self.wait_for("another leader", |it| it.leader().is_some_and(|new| new != old))
    }

    /// Waits until a client has no request in flight.
    pub fn wait_for_client(&mut self, client: usize) -> Found {
        self.wait_for("a request's outcome", |it| it.clients[client].is_idle())
    }

    /// Adds a client that sends random requests, and waits for some replies.
    pub fn start_load(&mut self) -> Found {
        let client = self.clients.len();
        self.add_client(Habits { open_max: 16, pause: ms(4), ..Habits::USUAL });
        self.wait_for("replies", |it| it.clients[client].answered() >= 10)
    }

    /// Takes a node's snapshot, as `hovercraft-ctl snapshot save` does. `None` if the node refuses or is slow.
    pub fn save_backup(&mut self, node: u8) -> Result<Option<Vec<u8>>, Violation> {
        let one = self.node_mut(node);
        (one.courier.for_operator, one.touched) = (None, true);
        if one.replica.save_snapshot().is_ok() {
            self.run_while(ms(100), |it| it.node(node).courier.for_operator.is_none())?;
        }
        Ok(self.node_mut(node).courier.for_operator.take().map(|(_, bytes)| bytes))
    }

    /// Partitions these nodes from the other nodes. Clients reach both sides.
    pub fn cut_off(&mut self, side: &[u8]) {
        for other in (1..=self.knobs.nodes).filter(|other| !side.contains(other)) {
            for &node in side {
                self.network.partition(self.endpoint(node), self.endpoint(other));
            }
        }
    }

    /// Loses this share of all packets from now on.
    pub fn set_loss(&mut self, percent: u32) {
        self.network.set_weather(Weather { loss_ppm: percent * 10_000, ..links(self.knobs.seed) });
    }

    /// Transfers the leadership to this node.
    pub fn transfer_to(&mut self, node: u8) -> Found {
        let [leader] = self.roles()?;
        let (now, to) = (self.own_time(leader), self.node(node).id);
        let leader = &mut self.nodes[usize::from(leader - 1)];
        leader.replica.hand_leadership_over(now, Some(to));
        leader.touched = true;
        self.wait_for("a leadership transfer", |it| it.leader() == Some(node))
    }

    /// Returns the packets that `node` receives from `sender` during `steps`.
    pub fn record(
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
    pub fn duplicate(&mut self, node: u8, packets: &[Recorded]) -> Found {
        packets.iter().try_for_each(|packet| {
            self.replay(node, packet);
            self.step_nodes()?;
            self.run_for(ms(1))
        })
    }
}

impl<W: KeyValue> Cluster<W> {
    /// Adds a client that sends only the script's requests, and completes a first write.
    pub fn add_scripted_client(&mut self, habits: Habits) -> Found {
        let client = self.clients.len();
        self.add_client(habits);
        self.clients[client].stopping = true;
        self.write(client, b"first")?;
        self.wait_for_agreement()
    }

    /// Submits a write to the scripts' key.
    pub fn start_write(&mut self, client: usize, value: &[u8]) {
        self.clients[client].put(self.now, b"key", value);
    }

    /// Writes the scripts' key, and waits for the outcome.
    pub fn write(&mut self, client: usize, value: &[u8]) -> Found {
        self.start_write(client, value);
        self.wait_for_client(client)
    }

    /// The first client puts as many small values, each when the one before was answered and nothing more is under way.
    ///
    /// # Errors
    ///
    /// One is not answered within 5 s, or something is wrong.
    pub fn put_one_by_one(&mut self, count: u64) -> Found {
        for number in 0..count {
            // Longer than what takes no buffer.
            let value = [number.to_be_bytes(); 5].concat();
            self.clients[0].put(self.now, b"key", &value);
            let waits = |cluster: &Self| !cluster.clients[0].is_idle();
            if !self.run_while(Duration::from_secs(5), waits)? {
                let text = format!("put {number} of {count} is not answered");
                return Err(Violation::new("liveness", text));
            }
        }
        Ok(())
    }
}
