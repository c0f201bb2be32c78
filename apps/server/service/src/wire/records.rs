//! What happens on a connection.

use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::{Put, Take};

/// One event of a connection. The first field is the connection's number at its proxy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Record<'a> {
    /// A client with this address has connected to this port of the server. Only a proxy sends it.
    Open(u64, u16, SocketAddr),
    /// The sender's next bytes.
    Data(u64, &'a [u8]),
    /// The sender will send no more bytes.
    End(u64),
    /// The sender has forgotten the connection.
    Closed(u64),
    /// The sender has passed on this many bytes in total. It accepts one window more than that.
    Progress(u64, u64),
    /// The [`Self::Closed`] that follows is a reset. Only a node sends it. It has the encoding of the largest
    /// [`Self::Progress`], which does no harm to a proxy of release 0.2.0.
    Reset(u64),
}

impl<'a> Record<'a> {
    /// The most bytes of a record, apart from its data.
    pub const OVERHEAD: usize = 29;

    /// The connection's number.
    #[must_use]
    pub fn connection(&self) -> u64 {
        let (Self::Open(id, ..)
        | Self::Data(id, _)
        | Self::End(id)
        | Self::Closed(id)
        | Self::Reset(id)
        | Self::Progress(id, _)) = *self;
        id
    }

    pub(super) fn is_input(&self) -> bool {
        self.connection() < super::CONNECTION_NUMBERS
    }

    /// Appends the record.
    pub fn put(&self, to: &mut Vec<u8>) {
        to.push(match self {
            Self::Open(..) => 1,
            Self::Data(..) => 2,
            Self::End(_) => 3,
            Self::Closed(_) => 4,
            Self::Progress(..) | Self::Reset(_) => 5,
        });
        to.put_u64(self.connection());
        match *self {
            Self::Open(_, port, peer) => {
                let ip = match peer.ip() {
                    IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                    IpAddr::V6(ip) => ip,
                };
                to.extend(port.to_be_bytes());
                to.extend(ip.octets());
                to.extend(peer.port().to_be_bytes());
            }
            Self::Data(_, bytes) => to.put_bytes(bytes),
            Self::Progress(_, offset) => to.put_u64(offset),
            Self::Reset(_) => to.put_u64(u64::MAX),
            Self::End(_) | Self::Closed(_) => {}
        }
    }

    /// Consumes a record. Returns `None` at the end, and for an invalid one.
    pub fn take(from: &mut &'a [u8]) -> Option<Self> {
        let (kind, id) = (from.u8()?, from.u64()?);
        Some(match kind {
            1 => {
                let (port, ip) = (from.u16()?, Ipv6Addr::from(from.array::<16>()?));
                Self::Open(id, port, SocketAddr::new(ip.to_canonical(), from.u16()?))
            }
            2 => Self::Data(id, from.sized()?),
            3 => Self::End(id),
            4 => Self::Closed(id),
            5 => match from.u64()? {
                u64::MAX => Self::Reset(id),
                offset => Self::Progress(id, offset),
            },
            _ => return None,
        })
    }
}
