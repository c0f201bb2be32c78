//! Client addresses and request IDs.

use core::net::{IpAddr, SocketAddr};
use planted::Plant;

/// A client's address in the form that entries carry: 16 bytes (IPv4 mapped) and a port.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClientAddress {
    /// IPv6, or IPv4 mapped into it.
    pub ip: [u8; 16],
    /// UDP port.
    pub port: u16,
}

/// Identifies a request. It extends the request IDs of the HovercRaft paper with sessions.
///
/// With a session, the ID consists of session and number. Without one (`session` is 0), it consists of address, port
/// and number. That number is the 16-bit ID of standard R2P2 or the extension's 64-bit number.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RequestId {
    /// The session; 0 = none.
    pub session: u64,
    /// Number within the session, or within the client's address.
    pub number: u64,
    /// The client's address. All zero if there is a session.
    pub client: ClientAddress,
}

impl ClientAddress {
    /// As a socket address, IPv4 where it is one.
    #[inline]
    #[must_use]
    pub fn socket(self) -> SocketAddr {
        let ip = u128::from_le_bytes(self.ip);
        if ip << 32 == 0xFFFF << 112 {
            SocketAddr::from((((ip >> 96) as u32).to_le_bytes(), self.port))
        } else {
            self.socket_v6()
        }
    }

    /// A function of its own, because the compiler would otherwise build both forms and select their bytes.
    #[inline(never)]
    fn socket_v6(&self) -> SocketAddr {
        SocketAddr::from((self.ip, self.port))
    }
}

impl From<SocketAddr> for ClientAddress {
    #[inline]
    fn from(address: SocketAddr) -> Self {
        // A number stays in two registers, whereas the compiler would split an array into many pieces.
        let ip = match address.ip() {
            IpAddr::V4(ip) => u128::from(u32::from_le_bytes(ip.octets())) << 96 | 0xFFFF << 80,
            IpAddr::V6(ip) => u128::from_le_bytes(ip.octets()),
        };
        Self { ip: ip.to_le_bytes(), port: address.port() }
    }
}

impl RequestId {
    /// The id of a request from `client`.
    #[inline]
    #[must_use]
    pub fn new(client: ClientAddress, session: u64, number: u64) -> Self {
        if session != 0 || planted::is(Plant::H7) {
            return Self { session, number, client: ClientAddress::default() };
        }
        Self { session, number, client }
    }
}
