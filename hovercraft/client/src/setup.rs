//! Derives a client's socket and endpoint settings from cluster.ron and its builder.

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::io;

use dataplane::error::BackendError;
use dataplane::udp::{Udp, UdpConfig, stable_source_towards};
use hovercraft_config::{Cluster, Encryption, Family, FanOut, Group, Mode, share_prefix};
use r2p2::client::{ClientConfig, EVERY_SERVER, Mode as Numbering};
use r2p2::signed::ClientKey;

use crate::builder::ClientBuilder;
use crate::error::ConnectError;

/// The interval at which the member list is refreshed.
const MEMBERS_EVERY: Duration = Duration::from_secs(5);

pub(crate) fn group(builder: &ClientBuilder) -> Result<&Group, ConnectError> {
    let (place, groups) = (builder.group, builder.cluster.groups.len());
    builder.cluster.group(place).ok_or(ConnectError::NoGroup { place, groups })
}

pub(crate) fn first_member(group: &Group) -> SocketAddr {
    let first = group.members.first().map(|member| member.data);
    first.or(group.multicast).unwrap_or(SocketAddr::from(([0; 4], 0)))
}

pub(crate) fn own_key(cluster: &Cluster, group: &Group) -> Result<Option<ClientKey>, ConnectError> {
    let file = cluster.load_client_key().map_err(|error| ConnectError::NoRoute {
        to: first_member(group),
        cause: io::Error::new(io::ErrorKind::PermissionDenied, error),
    })?;
    Ok(file.map(|file| file.keys().first_mac().into()))
}

/// The group's addresses in the family of the client's address.
pub(crate) fn seen_from(own: IpAddr, builder: &ClientBuilder) -> Result<Group, ConnectError> {
    let group = group(builder)?;
    let seen = group.in_family(Family::of(own));
    let cause = match seen {
        None => "the members have no address in the family of the client's address",
        Some(_) if builder.plain && own.is_ipv6() => {
            "standard R2P2 needs IPv4, because its packets cannot be made smaller for IPv6"
        }
        Some(seen) => return Ok(seen),
    };
    Err(ConnectError::NoRoute {
        to: first_member(group),
        cause: io::Error::new(io::ErrorKind::InvalidInput, cause),
    })
}

/// Fails if the nodes would drop the signed packets of a client with this address.
pub(crate) fn check_prefix(own: IpAddr, group: &Group) -> Result<(), ConnectError> {
    if group.members.iter().any(|member| share_prefix(own, member.data.ip())) {
        return Ok(());
    }
    let cause = format!(
        "a client with a key needs an IPv6 address in the members' /32, but this one has {own}"
    );
    Err(ConnectError::NoRoute {
        to: first_member(group),
        cause: io::Error::new(io::ErrorKind::InvalidInput, cause),
    })
}

/// The kernel's address from which the client sends.
pub(crate) fn source_address(
    group: &Group,
    builder: &ClientBuilder,
) -> Result<IpAddr, ConnectError> {
    let from = builder.from.map_or_else(|| group.source_address(builder.plain), Ok);
    from.map_err(|cause| ConnectError::NoRoute { to: first_member(group), cause })
}

pub(crate) fn open_socket(group: &Group, builder: &ClientBuilder) -> Result<Udp, ConnectError> {
    let from = source_address(group, builder)?;
    let config = UdpConfig {
        receive_buffer: builder.socket_buffer,
        send_buffer: builder.socket_buffer,
        datagram_max: group.datagram_max(),
        clock: builder.clock,
        ..UdpConfig::new(SocketAddr::new(from, 0))
    };
    // Without a session, nodes identify a request by its source address, and would execute a retry from another again.
    let needs_session = !builder.plain && group.mode != Mode::Unreplicated;
    let seen =
        group.in_family(Family::of(from)).filter(|_| needs_session && builder.from.is_none());
    let mut members = seen.iter().flat_map(|seen| &seen.members).map(|member| member.data);
    let socket = match members.find(|&to| stable_source_towards(to).is_ok_and(|own| own == from)) {
        Some(towards) => Udp::open_roaming(config, towards)?,
        None => Udp::open(config)?,
    };
    #[cfg(feature = "tc")]
    let socket = with_tc(socket, group);
    Ok(socket)
}

/// Attaches the BPF program that copies requests to all nodes, if the group is configured for it.
#[cfg(feature = "tc")]
fn with_tc(mut socket: Udp, group: &Group) -> Udp {
    if group.fan_out == FanOut::Tc && group.mode == Mode::Hovercraft && group.multicast.is_none() {
        // Most clients lack the privileges to load it. They send each copy, as `Udp::copies_by_tc` reports.
        let _ = socket.copy_by_tc();
    }
    socket
}

/// Fails if no server of this group can give the client such a session.
pub(crate) fn check_session(group: &Group, builder: &ClientBuilder) -> Result<(), ConnectError> {
    if builder.plain && builder.cluster.encryption == Encryption::Required {
        let cause = "the cluster requires encryption, and standard R2P2 cannot be encrypted";
        return Err(invalid(group, "use standard R2P2", cause, "do not set `plain`"));
    }
    if builder.keep_alive {
        check_keep_alive(group, builder)?;
    }
    if builder.read_index {
        check_read_index(group, builder)?;
    }
    let (cause, remedy) = if builder.plain {
        ("standard R2P2 has no sessions", "do not set `plain`")
    } else if group.mode == Mode::Unreplicated && group.members.len() > 1 {
        (
            "the servers of an unreplicated group share no state",
            "use one server, or a replicated mode",
        )
    } else {
        return Ok(());
    };
    let error =
        ConnectError::not_ordered(first_member(group), io::ErrorKind::InvalidInput, cause, remedy);
    if builder.ordered { Err(error) } else { Ok(()) }
}

fn check_keep_alive(group: &Group, builder: &ClientBuilder) -> Result<(), ConnectError> {
    let (cause, remedy) = if builder.plain {
        ("standard R2P2 has no sessions", "do not set `plain`")
    } else if builder.open_max < 2 || group.limits.session_window < 2 {
        ("it needs two requests in flight", "raise `open_max` and `limits.session_window` to 2")
    } else {
        return Ok(());
    };
    Err(invalid(group, "open a kept-alive session", cause, remedy))
}

fn check_read_index(group: &Group, builder: &ClientBuilder) -> Result<(), ConnectError> {
    let (cause, remedy) = if builder.plain {
        ("standard R2P2 has only ordered reads", "do not set `plain`")
    } else if builder.ordered || builder.keep_alive {
        (
            "the reads of an ordered or kept-alive session need log entries",
            "set `read_index` on a second client, without `ordered` and `keep_alive`",
        )
    } else {
        return Ok(());
    };
    Err(invalid(group, "use ReadIndex reads", cause, remedy))
}

fn invalid(
    group: &Group,
    operation: &'static str,
    cause: &str,
    remedy: &'static str,
) -> ConnectError {
    let cause = io::Error::new(io::ErrorKind::InvalidInput, cause);
    BackendError { address: first_member(group), operation, cause, remedy }.into()
}

/// Whether the client asks an unreplicated server for a session that it can do without (HC7g). Several servers share no
/// sessions, and a middlebox may have more servers than this client knows. An optional session is replaced silently,
/// which a kept-alive client must never do.
pub(crate) fn has_optional_session(group: &Group, builder: &ClientBuilder) -> bool {
    let is_one_server = group.members.len() == 1 && group.middleboxes().is_empty();
    let is_ordinary = !builder.plain && !builder.ordered && !builder.keep_alive;
    group.mode == Mode::Unreplicated && is_one_server && is_ordinary
}

pub(crate) fn endpoint_config(group: &Group, builder: &ClientBuilder) -> ClientConfig {
    let replicated = group.mode != Mode::Unreplicated;
    let opens_session = replicated || builder.ordered || has_optional_session(group, builder);
    let mode = match (builder.plain, opens_session) {
        (true, _) => Numbering::Plain,
        (false, true) => Numbering::Session,
        (false, false) => Numbering::Sessionless,
    };
    let members = group.members.iter().map(|member| member.data);
    let defaults = ClientConfig::new(mode, members.collect());
    let retry_max = builder.retry_max.max(builder.retry.timer());
    ClientConfig {
        members_every: replicated.then(|| MEMBERS_EVERY.max(retry_max)),
        group: all_nodes(group, mode),
        or_copies: matches!(group.fan_out, FanOut::Auto | FanOut::Tc) && mode == Numbering::Session,
        middleboxes: group.middleboxes().to_vec(),
        open_max: builder.open_max,
        retry_after: builder.retry.timer(),
        retry_max,
        give_up_after: builder.request_timeout,
        plain_window: group.limits.plain_window,
        // A retry may wait on a node for up to `unordered_expiry`, and must still be ordered within the window.
        packet_life: group.limits.packet_life + group.limits.unordered_expiry,
        ..defaults
    }
}

/// The destination that reaches all nodes. Standard R2P2 clients send no copies, so without multicast they use one
/// node.
fn all_nodes(group: &Group, mode: Numbering) -> Option<SocketAddr> {
    if group.mode != Mode::Hovercraft {
        return None;
    }
    let address = group.multicast.filter(|_| group.fan_out != FanOut::Unicast);
    address.or_else(|| (mode != Numbering::Plain).then_some(EVERY_SERVER))
}
