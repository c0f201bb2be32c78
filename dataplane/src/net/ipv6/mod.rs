//! The IPv6 counterpart of the [IPv4 stack](super), with the same usage and the same invariants E1 to E4. It is public
//! only for tests and fuzzers.
//!
//! The stack has one configured address, and a link-local address that it derives from that and the MAC address.
//! It handles neighbour discovery (RFC 4861), MLD (RFC 3810) and echo requests. It ignores router advertisements and
//! redirects. It accepts no extension header but hop-by-hop options, which MLD needs.
//!
//! UDP checksums are mandatory (RFC 8200, 8.1). The stack computes them in software.

mod addressing;
mod config;
mod discovery;
mod mld;
mod packet;
mod stack;

pub use addressing::{Addressing, HEADERS_MAX};
pub use config::{Config, ConfigError};
pub(super) use packet::Header;
pub use stack::{Stack, is_ipv6};

#[cfg(feature = "xdp")]
pub(super) use {addressing::Template, packet::Packet};
