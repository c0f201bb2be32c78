//! Types that the replica and the configuration file share: limits, keys, access lists and middlebox settings.
//!
//! `hovercraft-config` depends on this crate instead of `hovercraft`, so a client does not build the replica.
//! `hovercraft` re-exports the documented items. Items marked `#[doc(hidden)]` are for this workspace only and may change.
#![forbid(unsafe_code)]

pub mod access;
pub mod date;
pub mod fast_mac;
pub mod keys;
pub mod limits;
pub mod middlebox;
#[doc(hidden)]
pub mod steps;

pub use r2p2::service::events::SETTINGS_MAX;
#[doc(hidden)]
pub use r2p2_mac::kdf;

/// The maximum number of voters in a cluster.
pub const VOTERS_MAX: u8 = 9;

/// The maximum UDP payload of a message between nodes, in bytes.
pub const PACKET_MAX: usize = 1_472;

/// The length of the MAC that follows a message when the cluster has a key, in bytes.
pub const MAC_LEN: usize = 16;

/// The message version with the layout of version 1 and a faster MAC. It is sent only to peers that advertise support.
pub const FAST_VERSION: u8 = 2;

/// The message version with the layout of version 1 and an encrypted payload.
#[doc(hidden)]
pub const ENCRYPTED_VERSION: u8 = 3;

/// The message version with the layout of version 1 and a MAC under the keys of protocol level 8.
#[doc(hidden)]
pub const HKDF_VERSION: u8 = 4;

/// The message version with the layout of version 1 and a payload that is encrypted under the keys of protocol level 8.
#[doc(hidden)]
pub const HKDF_ENCRYPTED_VERSION: u8 = 5;

/// Whether the messages of this version have an encrypted payload.
#[doc(hidden)]
#[inline(always)]
#[must_use]
pub const fn is_encrypted_version(version: u8) -> bool {
    matches!(version, ENCRYPTED_VERSION | HKDF_ENCRYPTED_VERSION)
}
