//! Keeps a program's addresses of the members current. Clients, listeners, proxies and observers all use it.
//!
//! The cluster reports its members to a program that reaches one of them. A program that reaches none can only resolve
//! the host names of its cluster.ron again.
//!
//! Invariants:
//! - F1. The addresses from cluster.ron are always among the candidates. Behind NAT, only they may be reachable.
//! - F2. No call blocks. A lookup runs on a thread of its own, which exists only while no member answers.
//! - F3. A name that does not resolve keeps its last address.

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::{Arc, OnceLock};
use std::thread;

use raft_core::Instant;

use crate::cluster::Cluster;
use crate::names::Host;

/// The pause between two lookups doubles from the first value to the second. Resolvers cache a name for some seconds.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// A lookup is given up after this time. Its thread does not exist in the child of a `fork`.
const LOOKUP_MAX: Duration = Duration::from_secs(30);

/// The addresses at which a program looks for the members, on one kind of port.
#[derive(Clone, Debug)]
pub struct MemberFinder {
    configured: Vec<Host>,
    reported: Vec<SocketAddr>,
    lookup: Option<Lookup>,
    /// No lookup starts before this time.
    due: Instant,
    pause: Duration,
}

#[derive(Clone, Debug)]
struct Lookup {
    began: Instant,
    /// An address for each configured host.
    found: Arc<OnceLock<Vec<SocketAddr>>>,
}

/// A host name that resolves to another address than before.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Move {
    /// The previous address.
    pub from: SocketAddr,
    /// The present address.
    pub to: SocketAddr,
}

impl MemberFinder {
    /// Starts with these addresses of `cluster`. Those that the file gives as host names can change later.
    #[must_use]
    pub fn new(cluster: &Cluster, addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        let configured = addresses.into_iter().map(|it| Host::of(cluster, it)).collect();
        Self {
            configured,
            reported: Vec::new(),
            lookup: None,
            due: Instant::ZERO,
            pause: PAUSE_MIN,
        }
    }

    /// Whether any address comes from a host name.
    #[must_use]
    pub fn has_names(&self) -> bool {
        self.configured.iter().any(Host::has_name)
    }

    /// Replaces the addresses that the cluster has reported.
    pub fn set_reported(&mut self, members: Vec<SocketAddr>) {
        self.reported = members;
    }

    /// The reported addresses, and then the other ones of cluster.ron (F1). Each is listed once.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let configured = self.configured.iter().map(|host| host.address);
        let mut all = Vec::new();
        for address in self.reported.iter().copied().chain(configured) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }

    /// Call this after each attempt to reach the members. While none answers, it resolves their names again (F2).
    /// Returns the changes that it has just learned of. [`Self::addresses`] includes them. `now` may be of any
    /// monotonic clock.
    pub fn poll(&mut self, now: Instant, is_answered: bool) -> Vec<Move> {
        let moves = self.finish_lookup(now);
        if is_answered {
            self.pause = PAUSE_MIN;
        } else if self.lookup.is_none() && self.has_names() && now >= self.due {
            self.start_lookup(now);
        }
        moves
    }

    fn start_lookup(&mut self, now: Instant) {
        self.due = now + self.pause;
        self.pause = (2 * self.pause).min(PAUSE_MAX);
        let (hosts, found) = (self.configured.clone(), Arc::new(OnceLock::new()));
        let result = Arc::clone(&found);
        let look_up = move || {
            let address = |host: &Host| host.look_up().unwrap_or(host.address); // F3
            result.get_or_init(|| hosts.iter().map(address).collect());
        };
        // Without a thread, the next attempt follows the pause.
        let thread = thread::Builder::new().name("resolver".to_owned()).spawn(look_up);
        self.lookup = thread.ok().map(|_| Lookup { began: now, found });
    }

    fn finish_lookup(&mut self, now: Instant) -> Vec<Move> {
        let has_ended = |it: &mut Lookup| it.found.get().is_some() || now >= it.began + LOOKUP_MAX;
        let lookup = self.lookup.take_if(has_ended);
        let Some(found) = lookup.as_ref().and_then(|it| it.found.get()) else { return Vec::new() };
        assert_eq!(found.len(), self.configured.len(), "a lookup covers every host");
        let mut moves = Vec::new();
        for (host, &to) in self.configured.iter_mut().zip(found) {
            let from = core::mem::replace(&mut host.address, to);
            if from != to {
                moves.push(Move { from, to });
            }
        }
        moves
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    /// A finder whose first member was at another address when its name was resolved.
    fn finder() -> MemberFinder {
        let text = r#"(groups: [(mode: "raft", members: [
            (id: 1, data: "127.0.0.7:8000", admin: "127.0.0.7:9000"),
            (id: 2, data: "127.0.0.8:8000", admin: "127.0.0.8:9000")])])"#;
        let mut cluster = Cluster::from_str_at(Path::new("c.ron"), text).unwrap();
        cluster.names.push((at("127.0.0.7:8000"), "localhost:8000".to_owned()));
        MemberFinder::new(&cluster, cluster.groups[0].members.iter().map(|it| it.data))
    }

    fn finish(finder: &mut MemberFinder, now: Instant) -> Vec<Move> {
        finder.lookup.as_ref().unwrap().found.wait();
        finder.poll(now, false)
    }

    #[test]
    fn names_are_resolved_again_only_while_no_member_answers() {
        let (mut finder, now) = (finder(), Instant::ZERO);
        finder.set_reported(vec![at("127.0.0.8:8000"), at("127.0.0.9:8000")]);
        assert!(finder.poll(now, true).is_empty() && finder.lookup.is_none());
        assert!(finder.poll(now, false).is_empty());
        let moved = Move { from: at("127.0.0.7:8000"), to: at("127.0.0.1:8000") };
        assert_eq!(finish(&mut finder, now), [moved]);
        assert_eq!(
            finder.addresses(),
            ["127.0.0.8:8000", "127.0.0.9:8000", "127.0.0.1:8000"].map(at)
        );
    }

    #[test]
    fn lookups_back_off() {
        let mut finder = finder();
        let mut starts = Vec::new();
        for millis in (0..12_000).step_by(250) {
            let now = Instant::from_millis(millis);
            finder.poll(now, false);
            if finder.lookup.is_some() {
                starts.push(millis);
                finish(&mut finder, now);
            }
        }
        assert_eq!(starts, [0, 250, 750, 1_750, 3_750, 7_750, 11_750]);
    }
}
