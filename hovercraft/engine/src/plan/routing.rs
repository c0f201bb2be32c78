//! The routes of a node on DPDK, and the texts about missing ones. The node and `doctor` share them.

use core::net::IpAddr;
use std::sync::Mutex;
use std::sync::mpsc::Receiver;

use dataplane::net::NextHops;
use dataplane::nic::{Routing, SharedNic};
use hovercraft_config::{Group, Member, Mode};

/// The remedy for an error of [`of_member`].
pub const CORRECT_NETWORK: &str = "correct `dpdk` in cluster.ron. A member in another subnet than the group's \
    needs its own `dpdk: (prefix: …, gateway: …)`";

/// The routes of an open port.
#[derive(Debug)]
pub(crate) struct PortRoutes {
    /// The result of [`of_member`].
    pub(crate) routing: Vec<Routing>,
    /// The admitted clients whose replies had no route.
    pub(crate) unrouted: Mutex<Receiver<IpAddr>>,
    pub(crate) next_hops: NextHops,
}

/// The routing of a member's data address, followed by that of its secondary address.
///
/// # Errors
///
/// Why the node cannot start with these settings.
pub fn of_member(
    group: &Group,
    member: Member,
    shared: Option<&SharedNic>,
) -> Result<Vec<Routing>, String> {
    let addresses = [member.data].into_iter().chain(group.secondary(member.id));
    let all = Vec::from_iter(
        addresses.map(|own| Routing::new(own.ip(), group.subnets_of(member.id), shared)),
    );
    if all[0].is_cut_off() {
        let cause =
            "with `dpdk.prefix: 32`, every other host is behind the router, so set `dpdk.gateway`";
        return Err(cause.to_owned());
    }
    all.iter().try_for_each(Routing::check)?;
    Ok(all)
}

/// Describes the members and switches that a node has no route to, if there are any.
#[must_use]
pub fn unreachable_peers(group: &Group, routing: &Routing) -> Option<String> {
    // Unreplicated servers do not send to each other.
    let peers = group
        .peers(routing.own())
        .filter(|peer| peer.id.is_none() || group.mode != Mode::Unreplicated);
    let names = Vec::from_iter(
        peers.filter(|peer| !routing.reaches(peer.address)).map(|peer| peer.to_string()),
    );
    (!names.is_empty()).then(|| no_route(&names.join(", "), routing))
}

/// Describes a destination without a route.
#[must_use]
pub fn no_route(destination: &str, routing: &Routing) -> String {
    format!("no route to {destination}: the node has {routing}")
}

/// The settings that would add a route, as the object of "set".
#[must_use]
pub fn settings(routing: &Routing) -> String {
    let family = if routing.own().is_ipv4() { "" } else { "ipv6_" };
    format!(
        "`dpdk.{family}prefix` and `dpdk.{family}gateway` of this member or its group in cluster.ron"
    )
}
