//! A follower forwards the requests that do not seem to reach the leader (design HC27c).

use planted::Bug;
use r2p2::Instant;
use r2p2::reassembly::Request as Incoming;
use r2p2::request_id::ClientAddress;

use super::{HOSTS, host_of, place_of};
use crate::replica::Replica;
use crate::replica::intake::deaf_leader;

impl Replica {
    /// Whether this follower should forward a request that its client has sent to all nodes. Counts a retry.
    pub(in crate::replica::intake) fn needs_relay(
        &mut self,
        now: Instant,
        request: &Incoming,
    ) -> bool {
        if self.is_relayed(request.client) {
            return !request.plain;
        }
        // A session's later requests would only displace the records of other clients.
        if request.id.session != 0 && request.above_floor > 0 {
            return false;
        }
        let interval = self.sample_interval();
        let detours = &mut self.intake.detours;
        let retried = detours.count_retry(now, request, interval);
        if retried.is_none() && !request.flags.repeats {
            return false;
        }
        // A leader that no client reaches should rather transfer leadership, so that comes first.
        let patience = interval.max(2 * deaf_leader::PATIENCE);
        let is_overdue = retried.is_some_and(|retried| {
            // This node may be the leader when the next retry comes.
            retried.is_heard = true;
            retried.is_overdue(patience)
        });
        // The retries of an overload displace each other's records, so a report is evidence too.
        let host = host_of(request.client);
        let slot = detours.hosts.get(place_of(host, HOSTS));
        if !is_overdue && slot.is_none_or(|it| now >= it.misses_leader_until) {
            return false;
        }
        let forward_at = &mut detours.place_for(host).forward_at;
        let is_due = now >= *forward_at && !Bug::NoRelay.is_planted();
        if is_due {
            *forward_at = now + interval;
        }
        is_due
    }

    /// Whether this follower forwards all requests of the client's host.
    #[inline]
    pub(in crate::replica::intake) fn is_relayed(&self, client: ClientAddress) -> bool {
        self.intake.detours.host(client).is_some_and(|it| it.relayed_in == Some(self.core.term()))
    }
}
