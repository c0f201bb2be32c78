//! The switch of a run that has one: an aggregator between the nodes, a middlebox in front of their group, or both; and what happens to
//! it: it is switched off and on, and knows nothing then; in a quarter of the runs it is off for good in the end.

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::backend::Arrival;
use dataplane::sim::{EndpointId, SimNetwork};
use hovercraft::middlebox::{Middlebox, Routing, Sent, Settings};
use hovercraft::switch;
use hovercraft::wire::ClusterKeys;

use crate::cluster::{self, group};
use crate::knobs::Knobs;
use crate::node::CLUSTER_KEY;
use crate::random::Random;

/// How often a leader tells it how many requests there are.
pub const RESYNC: Duration = Duration::from_millis(10);

/// Where nodes find it.
#[must_use]
pub fn address() -> SocketAddr {
    SocketAddr::from(([10, 0, 3, 1], 8_000))
}

pub(crate) fn keys(knobs: &Knobs) -> Option<ClusterKeys> {
    knobs
        .key
        .then(|| ClusterKeys::listed(Some(CLUSTER_KEY), None, crate::access::encryption(knobs)))
}

/// See the module.
pub struct Switch {
    /// Where it is.
    pub endpoint: EndpointId,
    core: switch::Switch,
    keys: Option<ClusterKeys>,
    middlebox: Option<Settings>,
    /// Requests admitted and refused before it was last switched on.
    past: (u64, u64),
    /// When it is off, from and until, the next one last.
    off: Vec<(Duration, Duration)>,
}

impl Switch {
    /// With the faults of this run's storm, which begins when the cluster has a leader.
    #[must_use]
    pub fn new(knobs: &Knobs, endpoint: EndpointId) -> Self {
        let mut random = Random::new(knobs.seed ^ 0x5717_C400);
        let keys = keys(knobs);
        let mut off = Vec::new();
        let often = random.one_of(&[60, 300, 5_000]);
        let (mut at, end) =
            (Duration::from_millis(900), Duration::from_millis(1_200) + knobs.storm);
        while at < end && !knobs.storm.is_zero() {
            at += Duration::from_millis(1 + random.below(2 * often));
            let span = Duration::from_millis(random.one_of(&[0, 0, 20, 200]));
            off.push((at, (at + span).min(end)));
            at += span;
        }
        if !knobs.storm.is_zero() && random.chance(25) {
            off.push((end, Duration::MAX));
        }
        off.reverse();
        let middlebox = knobs.middlebox.map(|limit| Settings {
            group: Some(group()),
            limit,
            resync: RESYNC,
            expiry: knobs.limits.unordered_expiry,
            servers: (1..=knobs.nodes).map(cluster::address).collect(),
            routing: Routing::default(),
            slots: 8,
        });
        let core = switch::Switch::new(keys.as_ref(), middlebox.clone());
        Self { endpoint, core, keys, middlebox, past: (0, 0), off }
    }

    /// A packet for it.
    pub fn receive(&mut self, now: Duration, arrival: &Arrival<'_>, network: &mut SimNetwork) {
        while let Some(&(from, until)) = self.off.last()
            && now >= from
        {
            self.past = self.admitted();
            self.core = switch::Switch::new(self.keys.as_ref(), self.middlebox.clone());
            if now < until {
                return;
            }
            self.off.pop();
        }
        let mut send = sender(now, self.endpoint, network);
        self.core.receive(now, arrival.from, arrival.bytes, &mut send);
    }

    /// Time passed. Harmless when early.
    pub fn tick(&mut self, now: Duration, network: &mut SimNetwork) {
        self.core.tick(now, &mut sender(now, self.endpoint, network));
    }

    /// When [`Self::tick`] next has something to do.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        self.core.deadline()
    }

    /// Requests in the system by its count; none while it is off, or has no middlebox.
    #[must_use]
    pub fn in_system(&self, now: Duration) -> Option<u32> {
        let is_off = self.off.last().is_some_and(|&(from, _)| now >= from);
        self.core.middlebox().filter(|_| !is_off).map(Middlebox::in_system)
    }

    /// Requests that it let in, and that it refused.
    #[must_use]
    pub fn admitted(&self) -> (u64, u64) {
        let totals = self.core.middlebox().map(Middlebox::totals).unwrap_or_default();
        (self.past.0 + totals.admitted, self.past.1 + totals.refused)
    }
}

fn sender(now: Duration, endpoint: EndpointId, network: &mut SimNetwork) -> impl FnMut(Sent<'_>) {
    move |sent| {
        let from = sent.from.unwrap_or_else(address);
        sent.to.iter().for_each(|&to| network.send_as(now, (endpoint, from), to, sent.bytes));
    }
}
