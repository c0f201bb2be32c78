//! Socket addresses.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{AF_INET, AF_INET6, AF_UNIX};
use crate::abi::{EAFNOSUPPORT, EINVAL, Result, ensure};
use crate::fs::InodeId;
use crate::sys::{read_u32, read_user, until_nul, write_u32, write_user};

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Address {
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
    /// The name of a Unix socket. An abstract one starts with a zero byte.
    pub(super) name: Vec<u8>,
    /// The file of a Unix socket, or 0.
    pub(super) inode: InodeId,
}

impl Address {
    pub(super) fn loopback(port: u16) -> Self {
        Self { ip: Some(Ipv4Addr::LOCALHOST.into()), port, ..Self::default() }
    }

    pub(super) fn read(domain: u16, at: u64, len: u64) -> Result<Self> {
        let mut bytes = [0; 128];
        let len = len as u32 as usize;
        read_user(at, bytes.get_mut(..len).ok_or(EINVAL)?)?;
        ensure(len >= 2 && bytes[..2] == domain.to_le_bytes(), EAFNOSUPPORT)?;
        let port = u16::from_be_bytes([bytes[2], bytes[3]]);
        let ip = match domain {
            AF_UNIX => {
                let name = if bytes[2] == 0 { &bytes[2..len] } else { until_nul(&bytes[2..]) };
                return Ok(Self { name: name.to_vec(), ..Self::default() });
            }
            AF_INET => IpAddr::from(core::array::from_fn::<u8, 4, _>(|index| bytes[4 + index])),
            _ => IpAddr::from(core::array::from_fn::<u8, 16, _>(|index| bytes[8 + index]))
                .to_canonical(),
        };
        Ok(Self { ip: Some(ip), port, ..Self::default() })
    }

    /// Writes it for a socket of this domain. An IPv4 socket sees an IPv6 client as the loopback address.
    pub(super) fn write(&self, domain: u16, at: u64, len_at: u64) -> Result {
        if at == 0 {
            return Ok(0);
        }
        let (family, port) = (domain.to_le_bytes(), self.port.to_be_bytes());
        let (four, six) = match self.ip {
            Some(IpAddr::V4(ip)) => (ip, ip.to_ipv6_mapped()),
            Some(IpAddr::V6(ip)) => (Ipv4Addr::LOCALHOST, ip),
            None => (Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED),
        };
        let bytes = match domain {
            AF_INET => [&family[..], &port, &four.octets(), &[0; 8]].concat(),
            AF_INET6 => [&family[..], &port, &[0; 4], &six.octets(), &[0; 4]].concat(),
            _ => [&family[..], &self.name, &[0][..usize::from(self.inode != 0)]].concat(),
        };
        write_user(at, &bytes[..bytes.len().min(read_u32(len_at)? as usize)])?;
        write_u32(len_at, bytes.len() as u32)
    }
}
