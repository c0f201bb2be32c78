//! ReadIndex reads (design HC28): which clients send them.

use r2p2::client::Mode;

use crate::client::Habits;
use crate::cluster::Cluster;
use crate::random::Random;
use crate::workload::Workload;

/// Whether the run of this seed has ReadIndex reads.
#[must_use]
pub fn is_in(seed: u64) -> bool {
    seed >= 16 && seed % 3 == 1
}

impl<W: Workload> Cluster<W> {
    /// Adds a client with a session whose reads use ReadIndex. Its other habits stay.
    pub fn add_read_index_client(&mut self, habits: Habits) {
        self.add_client(Habits { mode: Mode::Session, ..habits });
        self.clients.last_mut().expect("it was just added").enable_read_index();
    }

    /// Whether the next client that the seed has drawn uses ReadIndex. In a run with such reads, most sessions do.
    pub(crate) fn draws_read_index(&self, habits: &Habits) -> bool {
        let (seed, place) = (self.knobs.seed, self.clients.len() as u64);
        is_in(seed) && habits.mode == Mode::Session && Random::new(!seed ^ place << 32).chance(80)
    }
}
