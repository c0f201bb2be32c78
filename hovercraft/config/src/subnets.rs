//! The prefix lengths and gateways in the `dpdk` settings of a group and of its members.

use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::collections::BTreeMap;

use hovercraft_address::{Subnets, in_same_subnet};
use raft_core::ids::NodeId;

use crate::bounds::{Check, PLAIN};
use crate::cluster::{Group, Member};
use crate::error::{ConfigError, Problem};
use crate::file::{DpdkFile, File, GroupFile, MemberFile, SubnetsFile};
use crate::names::is_placeholder;

/// The values that the file sets, without defaults.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct WrittenSubnets {
    pub(crate) group: Subnets,
    /// By node ID.
    members: BTreeMap<u64, Subnets>,
}

impl WrittenSubnets {
    pub(crate) fn of_member(&self, id: NodeId) -> Option<Subnets> {
        self.members.get(&id.number().into()).copied()
    }
}

/// A member or a switch that a host sends to. It displays as `node 2 at 10.0.0.2`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Peer {
    /// `None` for a switch.
    pub id: Option<NodeId>,
    /// Its data address.
    pub address: IpAddr,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(f, "node {} at {}", id.number(), self.address),
            None => write!(f, "the switch at {}", self.address),
        }
    }
}

impl Group {
    /// The group's own settings. A program may have changed the public fields since the file was read.
    pub(crate) fn subnets(&self) -> Subnets {
        let (dpdk, nic, mut subnets) = (self.node.dpdk, self.node.nic, self.node.subnets.group);
        let set = |written: Option<u8>, value, default| {
            (written.is_some() || value != default).then_some(value)
        };
        subnets.prefix = set(subnets.prefix, dpdk.prefix, Subnets::PREFIX);
        subnets.ipv6_prefix = set(subnets.ipv6_prefix, nic.ipv6_prefix, Subnets::IPV6_PREFIX);
        (subnets.gateway, subnets.ipv6_gateway) = (dpdk.gateway, nic.ipv6_gateway);
        subnets
    }

    /// The subnets of a member on DPDK. Each of its own settings overrides the group's.
    #[must_use]
    pub fn subnets_of(&self, id: NodeId) -> Subnets {
        self.node.subnets.of_member(id).unwrap_or_default().or(self.subnets())
    }

    /// The subnets of a client or a switch on DPDK: those of a member in the same subnet, or else the group's.
    #[must_use]
    pub fn subnets_at(&self, own: IpAddr) -> Subnets {
        let of_neighbour = |member: &Member| {
            let subnets = self.subnets_of(member.id);
            in_same_subnet(self.address_for(member, own)?.ip(), own, subnets.prefix_for(own))
                .then_some(subnets)
        };
        self.members.iter().find_map(of_neighbour).unwrap_or(self.subnets())
    }

    /// The members and switches that a host sends to from the address `own`. Unresolved host names are left out.
    pub fn peers(&self, own: IpAddr) -> impl Iterator<Item = Peer> {
        let peer = move |id, at: SocketAddr| {
            (at.is_ipv4() == own.is_ipv4() && !is_placeholder(at))
                .then_some(Peer { id, address: at.ip() })
        };
        let members =
            self.members.iter().filter_map(move |it| peer(Some(it.id), self.address_for(it, own)?));
        members.chain(self.switches.iter().filter_map(move |&at| peer(None, at)))
    }

    /// A member's data address in the family of `own`.
    fn address_for(&self, member: &Member, own: IpAddr) -> Option<SocketAddr> {
        [member.data]
            .into_iter()
            .chain(self.secondary(member.id))
            .find(|it| it.is_ipv4() == own.is_ipv4())
    }
}

impl From<Subnets> for SubnetsFile {
    fn from(subnets: Subnets) -> Self {
        Self {
            prefix: subnets.prefix.map(u64::from),
            gateway: subnets.gateway.map(|gateway| gateway.to_string()),
            ipv6_prefix: subnets.ipv6_prefix.map(u64::from),
            ipv6_gateway: subnets.ipv6_gateway.map(|gateway| gateway.to_string()),
        }
    }
}

impl Check<'_> {
    pub(crate) fn written_subnets(
        &self,
        base: &str,
        settings: &GroupFile,
    ) -> Result<WrittenSubnets, ConfigError> {
        let mut members = BTreeMap::new();
        for (place, member) in settings.members.iter().enumerate() {
            if let Some(written) = &member.dpdk {
                members
                    .insert(member.id, self.subnets(&format!("{base}.members[{place}]"), written)?);
            }
        }
        let DpdkFile { prefix, gateway, ipv6_prefix, ipv6_gateway, .. } = settings.dpdk.clone();
        let group =
            self.subnets(base, &SubnetsFile { prefix, gateway, ipv6_prefix, ipv6_gateway })?;
        Ok(WrittenSubnets { group, members })
    }

    fn subnets(&self, base: &str, written: &SubnetsFile) -> Result<Subnets, ConfigError> {
        let field = |name| format!("{base}.dpdk.{name}");
        let prefix = |name, value: Option<u64>, bits| {
            value.map(|it| self.count(&field(name), it, 1..=bits, PLAIN)).transpose()
        };
        let gateway = |text: &String| {
            let is_host =
                |ip: &Ipv4Addr| !(ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast());
            let problem = Problem::NoGateway { found: text.clone() };
            text.parse().ok().filter(is_host).ok_or_else(|| self.error(&field("gateway"), problem))
        };
        let ipv6_gateway = |text: &String| {
            let is_host = |ip: &Ipv6Addr| !(ip.is_unspecified() || ip.is_multicast());
            let remedy = "give the router's unicast IPv6 address, such as \"fe80::1\"";
            let problem = Problem::NotServed { found: format!("{text:?}"), remedy };
            text.parse()
                .ok()
                .filter(is_host)
                .ok_or_else(|| self.error(&field("ipv6_gateway"), problem))
        };
        let mut subnets = Subnets::default();
        subnets.prefix = prefix("prefix", written.prefix, 32)?;
        subnets.gateway = written.gateway.as_ref().map(gateway).transpose()?;
        subnets.ipv6_prefix = prefix("ipv6_prefix", written.ipv6_prefix, 128)?;
        subnets.ipv6_gateway = written.ipv6_gateway.as_ref().map(ipv6_gateway).transpose()?;
        Ok(subnets)
    }

    /// Refuses a member whose IPv4 address, prefix and gateway contradict each other. This runs before host names are
    /// resolved, so that a change in DNS cannot make the file invalid. The node checks all other cases when it starts.
    pub(crate) fn member_gateways(&self, file: &File) -> Result<(), ConfigError> {
        for (group, settings) in file.groups.iter().enumerate() {
            for (place, member) in settings.members.iter().enumerate() {
                if let Some(found) = wrong_gateway(member) {
                    let field = format!("groups[{group}].members[{place}].dpdk.gateway");
                    let remedy = "the gateway must be another host in the member's subnet. Correct it or the prefix";
                    return Err(self.error(&field, Problem::NotServed { found, remedy }));
                }
            }
        }
        Ok(())
    }
}

fn wrong_gateway(member: &MemberFile) -> Option<String> {
    let (own, written) = (*member.data.parse::<SocketAddrV4>().ok()?.ip(), member.dpdk.as_ref()?);
    let gateway: Ipv4Addr = written.gateway.as_ref()?.parse().ok()?;
    let prefix = u8::try_from(written.prefix?).ok()?;
    let is_outside = prefix < 32 && !in_same_subnet(own.into(), gateway.into(), prefix);
    (is_outside || gateway == own).then(|| format!("\"{gateway}\" for {own}/{prefix}"))
}

#[cfg(test)]
mod tests {
    use crate::{Cluster, Settings};

    fn read(group: &str, second: &str) -> Result<Cluster, String> {
        let text = format!(
            r#"(groups: [(dpdk: ({group}), members: [
                (id: 2, data: "10.0.2.5:1", secondary: "[fd02::5]:1", admin: "10.1.0.2:1", dpdk: ({second})),
                (id: 1, data: "10.0.1.5:1", secondary: "[fd01::5]:1", admin: "10.1.0.1:1")])])"#
        );
        Cluster::from_str_at("cluster.ron".as_ref(), &text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_member_overrides_the_group_also_for_its_neighbours() {
        let own = r#"gateway: "10.0.2.1", ipv6_prefix: 48, ipv6_gateway: "fe80::2""#;
        let group = &read(r#"prefix: 25, gateway: "10.0.1.1""#, own).unwrap().groups[0];
        let [first, second] = [0, 1].map(|at| group.subnets_of(group.members[at].id));
        assert_eq!((first.gateway, first.ipv6_prefix), ("10.0.1.1".parse().ok(), None));
        assert_eq!((second.prefix, second.gateway), (Some(25), "10.0.2.1".parse().ok()));
        assert_eq!((second.ipv6_prefix, second.ipv6_gateway), (Some(48), "fe80::2".parse().ok()));
        let hosts = ["10.0.2.127", "fd02:0:0:7::1", "10.0.2.128"];
        assert_eq!(hosts.map(|it| group.subnets_at(it.parse().unwrap())), [second, second, first]);
    }

    #[test]
    fn printing_neither_loses_a_setting_nor_adds_one() {
        for (group, prefix) in [("", None), ("prefix: 24, ipv6_prefix: 64", Some(24))] {
            let cluster =
                read(group, r#"prefix: 32, gateway: "10.9.0.1", ipv6_prefix: 64"#).unwrap();
            assert_eq!(cluster.groups[0].subnets().prefix, prefix);
            // Earlier releases read only a plain number.
            assert_eq!(cluster.to_ron().contains(" prefix: 24,"), prefix.is_some());
            for text in [cluster.to_ron(), Settings::from(&cluster).to_ron_over(&cluster)] {
                assert_eq!(Cluster::from_str_at(&cluster.file, &text).unwrap(), cluster);
            }
        }
    }

    #[test]
    fn an_error_names_the_members_field() {
        for (own, reason) in [
            ("prefix: 33", "prefix = 33 must be at most 32"),
            ("ipv6_prefix: 0", "ipv6_prefix = 0 must be at least 1"),
            (r#"gateway: "fe80::1""#, r#"gateway = "fe80::1" is not a unicast IPv4 address"#),
            (r#"prefix: 24, gateway: "10.0.1.1""#, r#"gateway = "10.0.1.1" for 10.0.2.5/24"#),
            (r#"prefix: 32, gateway: "10.0.2.5""#, r#"gateway = "10.0.2.5" for 10.0.2.5/32"#),
            ("vlan: 7", "vlan"),
        ] {
            let error = read("", own).unwrap_err();
            assert!(error.contains(&format!("members[0].dpdk.{reason}")), "{error}");
        }
    }
}
