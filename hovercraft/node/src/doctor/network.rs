//! Checks the kernel's network settings: the node's interface, multicast, MTU and buffer sizes.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use dataplane::pieces::{HEADERS, IPV6_EXTRA};
use dataplane::udp::{self, Udp, UdpConfig};
use dataplane::xdp::MTU_MAX;
use hovercraft_config::Member;
use hovercraft_host::Route;

use super::devices::{self, Binding};
use super::host::{self, Capability};
use super::{Machine, Subject, Verdict};

const INTERFACES: &str = "sys/class/net";
const ROUTES: &str = "proc/net/route";
const IPV6_ADDRESSES: &str = "proc/net/if_inet6";
const RECEIVE: &str = "proc/sys/net/core/rmem_max";
const MEMBERSHIPS: &str = "proc/sys/net/ipv4/igmp_max_memberships";

/// Flags of an interface.
const UP: u64 = 1;
const MULTICAST: u64 = 1 << 12;

pub(super) const UNKNOWN_MEMBER: &str = "the member is not known: give --config and --id";

/// The node's own data address.
fn own(machine: &Machine) -> Option<IpAddr> {
    Some(machine.subject.member?.data.ip())
}

/// The interface that routes to an address. A live kernel is asked directly. With another machine's files, the longest
/// prefix wins, then the lowest metric. Those files are searched for an IPv6 address only among the interfaces' own.
fn towards(machine: &Machine, address: IpAddr) -> Option<String> {
    if address.is_loopback() {
        return Some("lo".to_owned());
    }
    if machine.root.is_live() {
        return udp::interface_of(address).or_else(|| udp::interface_towards(address));
    }
    let IpAddr::V4(address) = address else {
        let has = |line: &&str| {
            line.get(..32)
                .and_then(|it| u128::from_str_radix(it, 16).ok())
                .is_some_and(|it| Ipv6Addr::from_bits(it) == address)
        };
        return machine
            .root
            .text(IPV6_ADDRESSES)?
            .lines()
            .find(has)?
            .split_whitespace()
            .last()
            .map(str::to_owned);
    };
    let routes = Route::all(&machine.root);
    let first = Route::towards(&routes, address.into()).min_by_key(|route| route.metric);
    first.map(|route| route.interface.clone())
}

fn flags(machine: &Machine, interface: &str) -> Option<u64> {
    let text = machine.root.text(&format!("{INTERFACES}/{interface}/flags"))?;
    u64::from_str_radix(text.strip_prefix("0x")?, 16).ok()
}

/// Whether an interface is down. False if that cannot be read.
pub(super) fn is_down(machine: &Machine, interface: &str) -> bool {
    flags(machine, interface).is_some_and(|flags| flags & UP == 0)
}

/// Checks that the node's data address is on an interface that is up.
pub(super) fn interface(machine: &Machine) -> Verdict {
    let Some(own) = own(machine) else { return Verdict::not_applicable(UNKNOWN_MEMBER) };
    let Some(name) = towards(machine, own) else {
        return Verdict::fail(
            format!("no interface is in the network of {own}"),
            format!(
                "ip address add {own}/{} dev eth0   (with your prefix and interface), or another --id",
                if own.is_ipv4() { 24 } else { 64 }
            ),
        );
    };
    match flags(machine, &name) {
        None => Verdict::unreadable(&format!("{INTERFACES}/{name}/flags")),
        Some(flags) if flags & UP == 0 => Verdict::fail(
            format!("{name}, the interface for {own}, is down"),
            format!("ip link set {name} up"),
        ),
        Some(_) => Verdict::ok(format!("{name} is the interface for {own}")),
    }
}

/// The member whose admin address is on this machine, and the interface that has it.
pub(super) fn local_member(machine: &Machine) -> Option<(Member, String)> {
    let Subject { group, member, .. } = &machine.subject;
    let members = member.as_ref().map_or(&group.as_ref()?.members[..], core::slice::from_ref);
    let interface = |address| {
        if machine.root.is_live() { udp::interface_of(address) } else { towards(machine, address) }
    };
    members.iter().find_map(|member| Some((*member, interface(member.admin.ip())?)))
}

/// The data address of this machine's member, and the kernel interface that has it.
pub(super) fn kernel_with_data_address(machine: &Machine) -> Option<(IpAddr, String)> {
    let address = local_member(machine)?.0.data.ip();
    let interface = match machine.root.is_live() {
        true => udp::interface_of(address),
        false => towards(machine, address).filter(|_| machine.root.has_address(address)),
    };
    Some((address, interface?))
}

/// Checks that the node can listen on its admin address. On DPDK, that needs a NIC that the kernel keeps.
pub(super) fn admin(machine: &Machine) -> Verdict {
    if machine.subject.group.is_none() {
        return Verdict::not_applicable(UNKNOWN_MEMBER);
    }
    if !machine.root.is_live() && machine.root.text(ROUTES).is_none() {
        return Verdict::unreadable(ROUTES);
    }
    match local_member(machine) {
        Some((member, name)) => Verdict::ok(format!("{} is on {name}", member.admin)),
        None => Verdict::fail(
            "no kernel interface has this node's `admin` address",
            "set `admin` in cluster.ron to an address on a NIC that the kernel keeps, as `hovercraft-ctl init --dpdk` does",
        ),
    }
}

/// The group's multicast address, if it has one.
fn group(machine: &Machine) -> Option<IpAddr> {
    Some(machine.subject.group.as_ref()?.multicast?.ip())
}

/// Checks that the node's interface supports multicast.
pub(super) fn multicast(machine: &Machine) -> Verdict {
    let Some(group) = group(machine) else {
        return Verdict::not_applicable(
            "no multicast address is known: give --config with a group in mode hovercraft",
        );
    };
    let Some(own) = own(machine) else { return Verdict::not_applicable(UNKNOWN_MEMBER) };
    if own.is_loopback() {
        return Verdict::ok(format!("{group} on loopback, which needs no flag"));
    }
    let Some(name) = towards(machine, own) else {
        return Verdict::not_applicable(format!("no interface is in the network of {own}"));
    };
    match flags(machine, &name) {
        None => Verdict::unreadable(&format!("{INTERFACES}/{name}/flags")),
        Some(flags) if flags & MULTICAST == 0 => Verdict::fail(
            format!("{name} has no MULTICAST flag, so packets sent to {group} do not arrive"),
            format!("ip link set {name} multicast on"),
        ),
        Some(_) => Verdict::ok(format!(
            "enabled on {name}. Switches must also forward it ({} snooping off, or on with a querier). Client firewalls \
             must accept UDP from port {} of every member, not only from the address that the client sent to",
            if group.is_ipv4() { "IGMP" } else { "MLD" },
            machine.subject.member.map_or(0, |member| member.data.port())
        )),
    }
}

/// Checks that programs that do not select an interface can reach the multicast group.
pub(super) fn route(machine: &Machine) -> Verdict {
    let Some(group) = group(machine) else {
        return Verdict::not_applicable(
            "no multicast address is known: give --config with a group in mode hovercraft",
        );
    };
    if group.is_ipv6() {
        return Verdict::ok("IPv6 routes multicast on every interface");
    }
    if machine.root.text(ROUTES).is_none() {
        return Verdict::unreadable(ROUTES);
    }
    let wanted = own(machine).and_then(|own| towards(machine, own));
    let device = wanted.clone().unwrap_or_else(|| "eth0".to_owned());
    let add = format!("ip route add {group}/32 dev {device}");
    match (towards(machine, group), wanted) {
        (_, Some(wanted)) if wanted == "lo" => {
            Verdict::ok("loopback: HovercRaft's programs select the interface themselves")
        }
        (None, _) => Verdict::warn(
            format!("no route to {group}: clients that do not select an interface cannot send"),
            add,
        ),
        (Some(now), Some(wanted)) if now != wanted => {
            Verdict::warn(format!("{group} is routed via {now}, but the node is on {wanted}"), add)
        }
        (Some(now), _) => Verdict::ok(format!("{group} via {now}")),
    }
}

/// Checks that a node may join its multicast group.
pub(super) fn memberships(machine: &Machine) -> Verdict {
    match machine.root.number(MEMBERSHIPS) {
        None => Verdict::unreadable(MEMBERSHIPS),
        Some(0) => Verdict::fail(
            "a socket may join 0 groups",
            "sysctl -w net.ipv4.igmp_max_memberships=20",
        ),
        Some(most) => Verdict::ok(format!("a socket may join {most} groups, and a node joins one")),
    }
}

/// Checks whether strict reverse path filtering is on.
pub(super) fn reverse_path(machine: &Machine) -> Verdict {
    let filter =
        |name: &str| machine.root.number(&format!("proc/sys/net/ipv4/conf/{name}/rp_filter"));
    let Some(all) = filter("all") else {
        return Verdict::unreadable("proc/sys/net/ipv4/conf/all/rp_filter");
    };
    let name = own(machine).and_then(|own| towards(machine, own));
    let own = name.as_deref().and_then(filter).unwrap_or(0);
    // The higher of the two values applies.
    match all.max(own) {
        1 => Verdict::warn(
            "strict: packets from clients in other networks are dropped if the return route uses another interface",
            format!(
                "sysctl -w net.ipv4.conf.all.rp_filter=2 net.ipv4.conf.{}.rp_filter=2",
                name.as_deref().unwrap_or("default")
            ),
        ),
        2 => Verdict::ok("loose"),
        _ => Verdict::ok("off"),
    }
}

/// Checks that requests from local clients are accepted through a middlebox. They return with a local source address.
pub(super) fn accept_local(machine: &Machine) -> Verdict {
    let accepts =
        |name: &str| machine.root.number(&format!("proc/sys/net/ipv4/conf/{name}/accept_local"));
    let Some(all) = accepts("all") else {
        return Verdict::unreadable("proc/sys/net/ipv4/conf/all/accept_local");
    };
    if machine.subject.group.as_ref().is_none_or(|group| group.middlebox.is_none()) {
        return Verdict::ok("no middlebox is configured, so no local packets return");
    }
    let name = own(machine).and_then(|own| towards(machine, own));
    if all == 1 || name.as_deref().and_then(accepts) == Some(1) {
        return Verdict::ok("accepted");
    }
    Verdict::warn(
        "dropped: the middlebox keeps a request's source address, so the kernel drops requests from clients on this machine",
        format!(
            "sysctl -w net.ipv4.conf.{}.accept_local=1   (if clients run on this machine)",
            name.as_deref().unwrap_or("all")
        ),
    )
}

/// Whether DPDK has the data address's NIC, so that the kernel's route to that address leads through the admin NIC.
fn is_data_nic_hidden(machine: &Machine) -> bool {
    let is_bound = matches!(devices::binding(machine), Some(Binding::Vfio | Binding::Physical));
    let is_routed_via_admin = local_member(machine).is_some_and(|(member, admin_nic)| {
        member.data.ip() != member.admin.ip()
            && towards(machine, member.data.ip()) == Some(admin_nic)
    });
    is_bound && is_routed_via_admin && kernel_with_data_address(machine).is_none()
}

/// Checks that the largest packet fits the MTU.
pub(super) fn mtu(machine: &Machine) -> Verdict {
    if is_data_nic_hidden(machine) {
        return Verdict::not_applicable("the NIC is bound to DPDK, and the node sets its MTU");
    }
    let own = own(machine).or_else(|| Some(local_member(machine)?.0.data.ip()));
    let Some(own) = own else { return Verdict::not_applicable(UNKNOWN_MEMBER) };
    let Some(name) = towards(machine, own) else {
        return Verdict::not_applicable(format!(
            "the kernel has no interface in the network of {own}"
        ));
    };
    let file = format!("{INTERFACES}/{name}/mtu");
    let Some(mtu) = machine.root.number(&file) else { return Verdict::unreadable(&file) };
    let longest =
        (r2p2::header::DATAGRAM_MAX + HEADERS + if own.is_ipv6() { IPV6_EXTRA } else { 0 }) as u64;
    let group = machine.subject.group.as_ref();
    let wanted = group.map_or(longest, |group| longest.min(group.mtu.into()));
    if own.is_ipv6() && wanted < longest && mtu >= wanted {
        return Verdict::ok(format!(
            "{mtu} on {name}. Packets above {wanted} bytes are split in two. An MTU of {longest} on all paths, with `mtu: {longest}` in cluster.ron, avoids that"
        ));
    }
    if mtu >= wanted {
        return Verdict::ok(format!("{mtu} on {name}, packets have up to {wanted} bytes"));
    }
    Verdict::warn(
        format!(
            "{mtu} on {name}, but packets have up to {wanted} bytes. The kernel fragments longer packets. Firewalls, \
             overlays and clouds may drop IP fragments, and DPDK nodes do not accept them"
        ),
        format!(
            "set `mtu: {mtu}` for the group in every cluster.ron, including the clients', or ip link set {name} mtu {wanted}   (also on switches and other machines)"
        ),
    )
}

/// Checks that the interface can be used with AF_XDP rings.
pub(super) fn rings(machine: &Machine) -> Verdict {
    let Some(own) = own(machine) else { return Verdict::not_applicable(UNKNOWN_MEMBER) };
    let Some(name) = towards(machine, own) else {
        return Verdict::not_applicable(format!("no interface is in the network of {own}"));
    };
    if own.is_loopback() {
        return Verdict::fail(
            "loopback has no AF_XDP rings",
            "use --udp, or a member with a NIC's address",
        );
    }
    let file = format!("{INTERFACES}/{name}/mtu");
    let Some(mtu) = machine.root.number(&file) else { return Verdict::unreadable(&file) };
    if mtu <= MTU_MAX as u64 {
        return Verdict::ok(format!("`--xdp {name}`: frames fit with an MTU of {mtu}"));
    }
    Verdict::fail(
        format!("{name} has an MTU of {mtu}: frames of more than {MTU_MAX} bytes do not fit"),
        format!(
            "ip link set {name} mtu 1500   (also on switches and other machines), or use --udp"
        ),
    )
}

/// Whether a socket can exceed the limit. This is tested, because the kernel ignores a user namespace's capabilities
/// here.
fn may_force(machine: &Machine, bytes: u64) -> bool {
    if !machine.root.is_live() {
        return host::may(machine, Capability::NetAdmin) == Some(true);
    }
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let receive_buffer = usize::try_from(bytes).unwrap_or(usize::MAX);
    let socket = Udp::open(UdpConfig { receive_buffer, ..UdpConfig::new(loopback) });
    socket.is_ok_and(|socket| socket.buffers().receive >= receive_buffer)
}

/// Checks that a node gets the receive buffers that it requests.
pub(super) fn buffers(machine: &Machine) -> Verdict {
    let Some(most) = machine.root.number(RECEIVE) else { return Verdict::unreadable(RECEIVE) };
    let any_address = SocketAddr::from(([0; 4], 0));
    let default_size = || UdpConfig::new(any_address).receive_buffer;
    let group = machine.subject.group.as_ref();
    let wanted =
        group.map_or_else(default_size, |group| group.node.resources.receive_buffer) as u64;
    let found =
        format!("the limit is {} KiB, and a node requests {} KiB", most >> 10, wanted >> 10);
    match most >= wanted {
        true => Verdict::ok(found),
        false if may_force(machine, wanted) => {
            Verdict::ok(format!("{found}: CAP_NET_ADMIN lifts the limit"))
        }
        false => Verdict::warn(
            format!("{found}: bursts can be dropped"),
            format!("sysctl -w net.core.rmem_max={wanted}"),
        ),
    }
}
