//! Finds the peers and clients that a node on DPDK has no route to.
//!
//! Peers follow from the membership. A client counts only if it was admitted, and if replies to it had no route in two
//! polls. One stray request is therefore no finding, even in a cluster that admits everyone.

use core::net::IpAddr;
use std::sync::PoisonError;
use std::time::Instant;

use dataplane::net::Unrouted;
use dataplane::nic::Routing;
use hovercraft_config::{Group, Member};
use hovercraft_health::check::Check;
use raft_core::ids::NodeId;

use super::neighbours::REPORTED_FOR;
use crate::admin_client::responses::Problem;
use crate::control_plane::handle::Handle;
use crate::plan::routing::{no_route, settings, unreachable_peers};

/// The state between two polls.
#[derive(Debug, Default)]
pub(super) struct MissingRoutes {
    /// In the order of their first report, so that the finding keeps naming the same one. Reports are limited per poll
    /// and expire, which bounds the list.
    clients: Vec<Client>,
}

#[derive(Debug)]
struct Client {
    address: IpAddr,
    first: Instant,
    last: Instant,
}

impl MissingRoutes {
    pub(super) fn poll(&mut self, handle: &Handle, now: Instant) -> Vec<Problem> {
        let Some(port) = &handle.plan().routes else { return Vec::new() };
        // A node with a default route reaches everyone, so its network thread need not be asked.
        let data = port.routing.first().filter(|it| !it.reaches_network(it.own(), 0));
        let peers =
            data.and_then(|it| Some(problem(unreachable_peers(&current_group(handle), it)?, it)));
        let reports = port.unrouted.lock().unwrap_or_else(PoisonError::into_inner);
        let client =
            self.client(reports.try_iter().take(Unrouted::WAITING_MAX), now).and_then(|address| {
                let routing =
                    port.routing.iter().find(|it| it.own().is_ipv4() == address.is_ipv4())?;
                Some(problem(no_route(&format!("the client {address}"), routing), routing))
            });
        peers.into_iter().chain(client).collect()
    }

    /// Records the reports since the last poll, and returns a client to name.
    fn client(&mut self, reports: impl Iterator<Item = IpAddr>, now: Instant) -> Option<IpAddr> {
        self.clients.retain(|client| now < client.last + REPORTED_FOR);
        for address in reports {
            match self.clients.iter_mut().find(|client| client.address == address) {
                Some(client) => client.last = now,
                None => self.clients.push(Client { address, first: now, last: now }),
            }
        }
        self.clients.iter().find(|client| client.last > client.first).map(|client| client.address)
    }
}

fn problem(trouble: String, routing: &Routing) -> Problem {
    let remedy = format!("Set {}, and restart the node.", settings(routing));
    Problem::new(Check::Route, trouble, &remedy)
}

/// The group with the members in the log, and one that is being added. Before the node joins, it has those of the file.
pub(super) fn current_group(handle: &Handle) -> Group {
    let mut group = handle.plan().group.clone();
    if let Some(known) = handle.members().ok().filter(|known| !known.members.is_empty()) {
        let member = |id, data, admin| Some(Member { id: NodeId::new(id)?, data, admin });
        let logged = known.members.iter().filter_map(|it| member(it.id, it.data, it.admin));
        let added = known.wish.and_then(|it| member(it.id, it.data?, it.admin?));
        group.members = logged.chain(added).collect();
        group.members.dedup();
    }
    group
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[test]
    fn a_client_is_named_from_its_second_poll_until_it_gives_up() {
        let (mut routes, start) = (MissingRoutes::default(), Instant::now());
        let [stray, client] = [1, 2].map(|host| IpAddr::from([10, 9, 0, host]));
        let mut poll = |second, reports: &[IpAddr]| {
            routes.client(reports.iter().copied(), start + Duration::from_secs(second))
        };
        assert_eq!(poll(0, &[stray, stray]), None);
        assert_eq!(poll(1, &[client]), None);
        assert_eq!(poll(2, &[client]), Some(client));
        assert_eq!(poll(31, &[stray]), Some(client));
        assert_eq!(poll(32, &[]), None);
    }
}
