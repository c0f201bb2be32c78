//! Advice on network problems, shared by the node's log, `health`, `doctor` and clients.

/// Advice for nodes that do not receive multicast packets.
pub const MULTICAST: &str = "check that `multicast` is the same in every cluster.ron, and that nodes and clients \
 share a network segment, because routers do not forward it. A switch with IGMP snooping drops group memberships \
 unless the network has an IGMP querier. Most clouds do not support multicast, so use `fan_out: unicast` there";

/// Advice for a path that delivers short packets and drops long ones.
pub const MTU: &str = "a link on the path has an MTU below 1,500 bytes and drops IP fragments. Find the path MTU with \
 `tracepath`, and set it as `mtu` in every cluster.ron, including the clients' copies";
