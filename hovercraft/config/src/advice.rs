//! Advice on network problems, shared by the node's log, `health`, `doctor` and clients.

/// Advice for nodes that do not receive multicast packets.
pub const MULTICAST: &str = "see that `multicast` is the same in every cluster.ron, and that nodes and clients share a network segment: no router passes it on. A switch with \
                             IGMP snooping forgets who listens unless the network has an IGMP querier. Most clouds carry no multicast: there write `fan_out: unicast`";

/// Advice for a path that delivers short packets and drops long ones.
pub const MTU: &str = "a link on the way carries less than 1,500 bytes, and drops fragments (`tracepath` names its size): write that as `mtu` into every \
                       cluster.ron, that of clients, too";
