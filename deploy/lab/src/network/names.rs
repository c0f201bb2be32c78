//! Names and descriptions of networks.

use super::Network;

impl Network {
    /// The name of the wire in JSON output.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Namespaces | Self::NamespacesAtSwitch | Self::Bmv2 => "udp",
            Self::Xdp | Self::XdpAtSwitch => "xdp",
            Self::AfPacket | Self::AfPacketAtSwitch => "af_packet",
            Self::Vhost => "vhost",
            Self::Inproc { .. } => "inproc",
            Self::Loopback { .. } => "loopback",
        }
    }

    /// A one-line description for the user.
    #[must_use]
    pub fn describe(self) -> String {
        match self {
            Self::Namespaces => {
                "kernel UDP, a network namespace for each node on one bridge (10.71.0.0/24), real IP multicast"
                    .to_owned()
            }
            Self::Xdp => {
                "nodes on AF_XDP, each with a veth in its own network namespace on one bridge (10.71.0.0/24), real IP multicast, \
                 clients on kernel UDP"
                    .to_owned()
            }
            Self::XdpAtSwitch => {
                "nodes on AF_XDP, each with a veth in its own network namespace (10.71.0.0/24) on a software switch \
                 (net_af_packet), real IP multicast, fault injection on all links, clients on kernel UDP"
                    .to_owned()
            }
            Self::AfPacket => {
                "nodes on DPDK (net_af_packet, no hugepages), each with a veth in its own network namespace on one bridge \
                 (10.71.0.0/24), real IP multicast, clients on kernel UDP"
                    .to_owned()
            }
            Self::NamespacesAtSwitch => {
                "kernel UDP, a network namespace for each node (10.71.0.0/24) on a software switch (net_af_packet), real \
                 IP multicast, fault injection on all links"
                    .to_owned()
            }
            Self::AfPacketAtSwitch => {
                "nodes on DPDK (net_af_packet, no hugepages), each with a veth in its own network namespace (10.71.0.0/24) on \
                 a software switch (net_af_packet), real IP multicast, fault injection on all links, clients on kernel UDP"
                    .to_owned()
            }
            Self::Bmv2 => {
                "kernel UDP, a network namespace for each node (10.71.0.0/24) at BMv2, which runs the P4 program of the switch"
                    .to_owned()
            }
            Self::Vhost => {
                "nodes on DPDK (net_virtio_user, no hugepages) on a software switch (net_vhost), each in its own network \
                 namespace (10.71.0.0/24), real IP multicast, clients on kernel UDP, over an uplink of the switch"
                    .to_owned()
            }
            Self::Inproc { .. } => {
                "nodes and client on DPDK (net_ring, no hugepages) in one process, stepped in turn by one thread, on a wire that \
                 copies frames (killing a node stops stepping it and drops its memory)"
                    .to_owned()
            }
            Self::Loopback { number } => format!(
                "kernel UDP, loopback addresses 127.71.{number}.x of this host, with IP multicast over the loopback interface"
            ),
        }
    }
}
