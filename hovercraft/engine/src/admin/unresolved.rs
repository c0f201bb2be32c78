//! Finds the next hops of a node on DPDK that do not answer ARP or neighbour discovery.
//!
//! A configured gateway is always checked. The next hop to a member is checked only while this node has no leader, and
//! counts only if the member answers on its admin port. A stopped member is therefore no finding.

use core::net::IpAddr;
use core::time::Duration;
use std::time::Instant;

use dataplane::net::NextHops;
use dataplane::nic::Routing;
use hovercraft::replica::Role;
use hovercraft_config::Mode;
use hovercraft_health::check::Check;

use super::unrouted::current_group;
use crate::admin_client::ask_status;
use crate::admin_client::responses::Problem;
use crate::control_plane::handle::Handle;
use crate::plan::routing::settings;

/// The timeout of a request to a member's admin port.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The next hops that were unresolved in the last poll.
#[derive(Debug, Default)]
pub(super) struct UnresolvedHops(Vec<Unresolved>);

#[derive(Debug)]
struct Unresolved {
    problem: Problem,
    since: Instant,
}

impl UnresolvedHops {
    pub(super) fn poll(&mut self, handle: &Handle, now: Instant) -> Vec<Problem> {
        let Some(port) = &handle.plan().routes else { return Vec::new() };
        // Without a link, the settings are not the cause.
        if handle.boards().nic.all().iter().any(|it| it.check() == Check::Link) {
            return self.lasting(Vec::new(), now);
        }
        let mut found = Vec::from_iter(port.routing.iter().filter_map(|routing| {
            let gateway = routing.configured_gateway()?;
            (!port.next_hops.resolve(gateway)).then(|| of_gateway(gateway, routing))
        }));
        if let Some(routing) = port.routing.first().filter(|_| lacks_leader(handle)) {
            found.extend(of_members(handle, routing, &port.next_hops));
        }
        self.lasting(found, now)
    }

    /// Returns the problems that every poll has found for as long as a resolution can take, each once.
    fn lasting(&mut self, found: Vec<Problem>, now: Instant) -> Vec<Problem> {
        self.0.retain(|it| found.contains(&it.problem));
        for problem in found {
            if self.0.iter().all(|it| it.problem != problem) {
                self.0.push(Unresolved { problem, since: now });
            }
        }
        let lasting = self.0.iter().filter(|it| now >= it.since + NextHops::TIMEOUT);
        lasting.map(|it| it.problem.clone()).collect()
    }
}

fn lacks_leader(handle: &Handle) -> bool {
    handle.plan().group.mode != Mode::Unreplicated
        && handle
            .view()
            .is_ok_and(|it| it.status.role == Role::Joining || it.status.leader.is_none())
}

fn of_members(handle: &Handle, routing: &Routing, next_hops: &NextHops) -> Vec<Problem> {
    let group = current_group(handle);
    let others = group
        .peers(routing.own())
        .filter(|peer| peer.id != Some(handle.plan().member.id) && peer.address != routing.own());
    let problems = others.filter_map(|peer| {
        let member = group.members.iter().find(|it| Some(it.id) == peer.id)?;
        let hop = routing.next_hop(peer.address).filter(|&hop| !next_hops.resolve(hop))?;
        ask_status(member, TIMEOUT).ok()?;
        Some(if hop == peer.address {
            let advice = "Check that member's link and address. If it is behind a router, correct";
            problem(&format!("{peer} is running but"), advice, routing)
        } else {
            of_gateway(hop, routing)
        })
    });
    problems.collect()
}

fn of_gateway(gateway: IpAddr, routing: &Routing) -> Problem {
    let advice = "Check the router. If it has another address, correct";
    problem(&format!("the gateway {gateway}"), advice, routing)
}

fn problem(subject: &str, advice: &str, routing: &Routing) -> Problem {
    let protocol = if routing.own().is_ipv4() { "ARP" } else { "neighbour discovery" };
    Problem::new(
        Check::Route,
        format!("{subject} does not answer {protocol}: this node has {routing}"),
        &format!("{advice} {}, and restart this node.", settings(routing)),
    )
}
