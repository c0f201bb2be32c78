//! Checks that a node on DPDK would have a route to its peers, and to the clients that cluster.ron lists.

use hovercraft_config::Clients;
use hovercraft_engine::plan::routing::{
    CORRECT_NETWORK, no_route, of_member, settings, unreachable_peers,
};

use super::ports;
use crate::doctor::{Machine, Verdict, network};

pub(in crate::doctor) fn routes(machine: &Machine) -> Verdict {
    let subject = &machine.subject;
    let member = subject.member.or_else(|| Some(network::local_member(machine)?.0));
    let Some((member, group)) = member.zip(subject.group.as_ref()) else {
        return Verdict::not_applicable(network::UNKNOWN_MEMBER);
    };
    let Some(port) = ports::choice(machine) else {
        return Verdict::not_applicable("the routes depend on the port, and there is none");
    };
    let all = match of_member(group, member, port.shared.as_ref()) {
        Ok(all) => all,
        Err(cause) => return Verdict::fail(cause, CORRECT_NETWORK),
    };
    if let Some(found) = unreachable_peers(group, &all[0]) {
        return Verdict::fail(found, format!("set {}", settings(&all[0])));
    }
    let mut listed = subject.clients.iter().flat_map(Clients::addresses);
    if let Some(ipv4) = all.iter().find(|it| it.own().is_ipv4())
        && let Some(far) = listed.find(|it| !ipv4.reaches_network(it.network.into(), it.prefix))
    {
        let clients = format!("clients in {}/{}", far.network, far.prefix);
        return Verdict::warn(no_route(&clients, ipv4), format!("set {}", settings(ipv4)));
    }
    let without_default = all.iter().filter(|it| !it.reaches_network(it.own(), 0));
    let hints =
        without_default.map(|it| format!("For clients in other subnets, set {}", settings(it)));
    Verdict::ok(Vec::from_iter(all.iter().map(ToString::to_string).chain(hints)).join(". "))
}
