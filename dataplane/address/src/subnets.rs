//! The configured prefix lengths and gateways of a host that bypasses the kernel.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A host's IPv4 and IPv6 subnet. A field is `None` if the operator has not set it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Subnets {
    /// The IPv4 prefix length.
    pub prefix: Option<u8>,
    /// The router for other IPv4 subnets.
    pub gateway: Option<Ipv4Addr>,
    /// The IPv6 prefix length.
    pub ipv6_prefix: Option<u8>,
    /// The router for other IPv6 subnets.
    pub ipv6_gateway: Option<Ipv6Addr>,
}

impl Subnets {
    /// The IPv4 prefix length if none is known.
    pub const PREFIX: u8 = 24;
    /// The IPv6 prefix length if none is known.
    pub const IPV6_PREFIX: u8 = 64;

    /// Takes each field that is not set from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            prefix: self.prefix.or(other.prefix),
            gateway: self.gateway.or(other.gateway),
            ipv6_prefix: self.ipv6_prefix.or(other.ipv6_prefix),
            ipv6_gateway: self.ipv6_gateway.or(other.ipv6_gateway),
        }
    }

    /// The prefix length in the family of `own`, or its default.
    #[must_use]
    pub fn prefix_for(self, own: IpAddr) -> u8 {
        match own {
            IpAddr::V4(_) => self.prefix.unwrap_or(Self::PREFIX),
            IpAddr::V6(_) => self.ipv6_prefix.unwrap_or(Self::IPV6_PREFIX),
        }
    }
}

/// Whether two addresses have the same family, and the same first `prefix` bits.
#[inline]
#[must_use]
pub fn in_same_subnet(a: IpAddr, b: IpAddr, prefix: u8) -> bool {
    let equal_bits = match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    equal_bits >= prefix.into()
}
