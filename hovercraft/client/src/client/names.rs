//! Follows members whose host names resolve to new addresses, while none of them answers.

use core::time::Duration;

use dataplane::backend::Instant;
use hovercraft_config::{Cluster, Group, MemberFinder};
use r2p2::client::Client as Endpoint;

/// The interval at which the client checks whether the cluster answers.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The state of a client whose cluster.ron has host names.
#[derive(Debug)]
pub(super) struct Names {
    finder: MemberFinder,
    check_at: Instant,
    /// The endpoint's totals at the last check.
    answered: u64,
    unanswered: u64,
}

impl Names {
    /// `None` if the file has only addresses.
    pub(super) fn of(cluster: &Cluster, group: &Group) -> Option<Box<Self>> {
        let finder = MemberFinder::new(cluster, group.members.iter().map(|member| member.data));
        let names = Self { finder, check_at: Instant::ZERO, answered: 0, unanswered: 0 };
        names.finder.has_names().then(|| Box::new(names))
    }

    #[inline]
    pub(super) fn tick(&mut self, endpoint: &mut Endpoint, now: Instant) {
        if now >= self.check_at {
            self.check(endpoint, now);
        }
    }

    #[cold]
    fn check(&mut self, endpoint: &mut Endpoint, now: Instant) {
        self.check_at = now + CHECK_EVERY;
        let counters = endpoint.counters();
        let (answered, unanswered) = (counters.answered, counters.repeated + counters.unknown);
        let is_waiting = unanswered > self.unanswered || endpoint.has_lost_contact();
        let is_answered = answered > self.answered || !is_waiting;
        (self.answered, self.unanswered) = (answered, unanswered);
        let moves = self.finder.poll(now, is_answered);
        if !moves.is_empty() {
            let moved = |from| moves.iter().find(|it| it.from == from).map_or(from, |it| it.to);
            endpoint.move_servers(now, moved);
        }
    }
}
