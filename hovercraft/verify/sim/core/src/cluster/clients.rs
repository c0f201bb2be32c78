//! Configures the clients of a simulated cluster.

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::replica::Mode;
use hovercraft::wire::keys::Encryption;
use r2p2::client::{ClientConfig, EVERY_SERVER, Mode as ClientMode};

use super::{Cluster, address, group};
use crate::client::{Habits, SimClient};
use crate::random::Random;
use crate::switch;
use crate::workload::Workload;

impl<W: Workload> Cluster<W> {
    /// One more client.
    ///
    /// # Panics
    ///
    /// Habits that make no client.
    pub fn add_client(&mut self, habits: Habits) {
        // Under random faults, a client falls back from multicast to a copy for each node, as the client library does.
        let or_copies = habits.mode == ClientMode::Session && !self.knobs.storm.is_zero();
        let name = self.clients.len() as u64;
        let host = u8::try_from(name + 1).expect("few clients");
        let own = SocketAddr::from(([10, 0, 2, host], 4_000));
        let endpoint = self.network.add_endpoint(own, &[]);
        let servers = (1..=self.knobs.nodes).map(address).collect();
        let limits = &self.knobs.limits;
        let longest = limits.plain_window.saturating_sub(limits.packet_life);
        let give_up_after = match habits.mode {
            // HC7c, as r2p2-clients.md asks: what waits on a node may yet be ordered.
            ClientMode::Plain => {
                habits.give_up_after.min(longest.saturating_sub(limits.unordered_expiry))
            }
            _ => habits.give_up_after,
        };
        // HC7c: published clients do not repeat, and the network copies within what the cluster allows for. Whoever passes requests on
        // gives each copy a way of its own.
        let published = habits.mode == ClientMode::Plain && !limits.copies_within.is_zero();
        // Of what a follower passes on each copy has a way of its own, too.
        let multicast = self.knobs.mode == Mode::Hovercraft && (published || !habits.at_nodes);
        let inlines = crate::without_multicast::applies(&self.knobs, self.workload.depth());
        let copies = (habits.copies || inlines)
            && self.knobs.middlebox.is_none()
            && habits.mode == ClientMode::Session;
        if published {
            let direct = self.knobs.mode == Mode::Hovercraft && self.knobs.middlebox.is_none();
            let within = if direct { limits.copies_within * 9 / 10 } else { Duration::ZERO };
            self.network.set_copies_within(within);
        }
        let usual = ClientConfig::new(habits.mode, servers);
        let config = ClientConfig {
            tries_max: if published { 1 } else { u32::MAX },
            group: multicast.then(|| if copies { EVERY_SERVER } else { group() }),
            middleboxes: self
                .knobs
                .middlebox
                .filter(|_| multicast)
                .map(|_| switch::address())
                .into_iter()
                .collect(),
            or_copies: or_copies && multicast,
            members_every: Some(Duration::from_secs(1)),
            pool_bytes: 16 << 20,
            plain_window: limits.plain_window,
            packet_life: limits.packet_life,
            ..usual
        };
        let habits = Habits { give_up_after, ..habits };
        let (seed, at) = (self.knobs.seed, (endpoint, own));
        let client = SimClient::new(name, seed, at, config, habits, self.now);
        let mut client = client.expect("habits that make a client");
        client.set_reachability_checks(!self.has_released_clients());
        // The clients that the seed has given copies are those of an earlier release.
        if inlines && !habits.copies {
            client.send_short_requests_to_leader();
        }
        if self.knobs.closed && habits.mode == ClientMode::Session {
            let key = crate::access::key_of(host - 1);
            let encrypts = crate::access::encryption(&self.knobs) != Encryption::Off;
            client.set_key(if encrypts { key.encrypting() } else { key });
        }
        self.clients.push(client);
    }

    /// Whether the clients report no silent members, like those of 0.3.0. That is so in some runs with random faults.
    pub(crate) fn has_released_clients(&self) -> bool {
        !self.knobs.storm.is_zero() && Random::new(self.knobs.seed ^ 0x4EAC).chance(10)
    }
}
