//! The settings `dpdk` and `xdp` of a group.

use core::net::Ipv6Addr;
use core::ops::RangeInclusive;

use crate::Subnets;
use crate::bounds::{Check, PLAIN, Remedies};
use crate::cluster::Dpdk;
use crate::error::ConfigError;
use crate::file::{DpdkFile, XdpFile};

/// Descriptors of a device's queue.
const QUEUE: RangeInclusive<u64> = 64..=16_384;

/// The MTU ranges from IPv4's minimum to the largest jumbo frames.
const MTU: RangeInclusive<u64> = 576..=9_216;

const MTU_REMEDIES: Remedies = ["every IPv4 network supports that size", "lower it"];

const VLAN: Remedies = ["omit it for untagged frames", "a VLAN ID has 12 bits"];

/// Settings that work around a NIC or its driver, and DPDK's IPv6 network.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Nic {
    /// `dpdk.transmit_queues`. With `None`, the number follows from the driver.
    pub transmit_queues: Option<u16>,
    /// `dpdk.offloads`: whether the NIC computes checksums, gathers segments and filters multicast groups.
    pub offloads: bool,
    /// `xdp.zero_copy`: whether AF_XDP uses zero-copy mode where the driver supports it.
    pub zero_copy: bool,
    /// `dpdk.ipv6_prefix`: the length of the prefix whose hosts are resolved by neighbour discovery.
    pub ipv6_prefix: u8,
    /// `dpdk.ipv6_gateway`: the router for other IPv6 addresses. With `None`, they are unreachable.
    pub ipv6_gateway: Option<Ipv6Addr>,
}

impl Default for Nic {
    fn default() -> Self {
        Self {
            transmit_queues: None,
            offloads: true,
            zero_copy: true,
            ipv6_prefix: Subnets::IPV6_PREFIX,
            ipv6_gateway: None,
        }
    }
}

impl Check<'_> {
    pub(crate) fn nic(
        &self,
        base: &str,
        dpdk: &DpdkFile,
        xdp: Option<&XdpFile>,
        subnets: Subnets,
    ) -> Result<Nic, ConfigError> {
        let field = format!("{base}.dpdk.transmit_queues");
        let remedies = ["raise it", "a node has only two sending threads, so lower it"];
        let queues = dpdk.transmit_queues.map(|count| self.count(&field, count, 1..=2, remedies));
        let default = Nic::default();
        Ok(Nic {
            ipv6_prefix: subnets.ipv6_prefix.unwrap_or(default.ipv6_prefix),
            ipv6_gateway: subnets.ipv6_gateway,
            transmit_queues: queues.transpose()?,
            offloads: dpdk.offloads.unwrap_or(default.offloads),
            zero_copy: xdp.and_then(|xdp| xdp.zero_copy).unwrap_or(default.zero_copy),
        })
    }

    pub(crate) fn dpdk(
        &self,
        base: &str,
        settings: &DpdkFile,
        subnets: Subnets,
    ) -> Result<Dpdk, ConfigError> {
        let field = |name| format!("{base}.{name}");
        let vlan = settings.vlan;
        let vlan =
            vlan.map(|vlan| self.count(&field("vlan"), vlan, 1..=4_094, VLAN)).transpose()?;
        let queue = |name, count| self.count(&field(name), count, QUEUE, PLAIN);
        Ok(Dpdk {
            prefix: subnets.prefix.unwrap_or(Subnets::PREFIX),
            gateway: subnets.gateway,
            vlan,
            mtu: self.count(&field("mtu"), settings.mtu, MTU, MTU_REMEDIES)?,
            receive_descriptors: queue("receive_descriptors", settings.receive_descriptors)?,
            transmit_descriptors: queue("transmit_descriptors", settings.transmit_descriptors)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cluster, Settings};

    fn read(fields: &str) -> Result<Cluster, String> {
        let members = r#"members: [(id: 1, data: "10.0.0.1:8000", admin: "10.1.0.1:9000")]"#;
        let text = format!("(groups: [({members}, {fields})])");
        Cluster::from_str_at("cluster.ron".as_ref(), &text).map_err(|error| error.to_string())
    }

    #[test]
    fn the_workarounds_are_read_and_printed() {
        let cluster =
            read("dpdk: (transmit_queues: 1, offloads: false), xdp: (zero_copy: false)").unwrap();
        let wanted =
            Nic { transmit_queues: Some(1), offloads: false, zero_copy: false, ..Nic::default() };
        assert_eq!(cluster.groups[0].node.nic, wanted);
        assert_eq!(Cluster::from_str_at(&cluster.file, &cluster.to_ron()).unwrap(), cluster);
        let error = read("dpdk: (transmit_queues: 3)").unwrap_err();
        assert!(
            error.contains("dpdk.transmit_queues = 3") && error.contains("at most 2"),
            "{error}"
        );
    }

    #[test]
    fn the_mtus_of_clouds_are_accepted() {
        for mtu in [576, 1_460, 9_001, 9_216] {
            assert_eq!(read(&format!("dpdk: (mtu: {mtu})")).unwrap().groups[0].node.dpdk.mtu, mtu);
        }
        assert!(read("dpdk: (mtu: 9217)").unwrap_err().contains("at most 9216"));
    }

    /// The frozen struct refuses unknown fields, as the parser of an earlier release does.
    #[test]
    fn a_printed_file_without_them_has_only_the_frozen_fields() {
        let cluster = read("dpdk: (offloads: true), xdp: ()").unwrap();
        assert_eq!(cluster.groups[0].node.nic, Nic::default());
        let frozen: Settings = crate::settings::ron_options().from_str(&cluster.to_ron()).unwrap();
        assert_eq!(frozen, Settings::from(&cluster));
    }
}
