//! TLS 1.3 on the admin port, for both ends.
//!
//! Our own programs need no certificate authority. Both ends derive an Ed25519 identity from a key that they share. The
//! client names the key in its server name, and the node presents that key's identity as a raw public key (RFC 7250).
//! Every other client gets the operator's certificate. TLS authenticates only the node. The client authenticates inside
//! the tunnel, as it does in clear text.
//!
//! This crate is public only for the other crates of HovercRaft, and can change in any release.
//!
//! Invariants:
//! - T1. A client with a key that encrypts sends nothing but its handshake until the node has proved that it has the key.
//! - T2. Each key has its own identity, so the holder of one key cannot impersonate a node to the holder of another.
//! - T3. Sessions are not resumed, so each connection is checked against the current keys.
//! - T4. A stream that ends without TLS's closing message ends with an error.
//! - T5. A node presents the identity from HKDF if the client offers it, and otherwise that of release 0.3.0. A client
//!   accepts both. Each needs the key, and the node's signature covers the offer, so no one else can force a choice.
#![forbid(unsafe_code)]

mod expiry;
#[doc(hidden)]
pub mod files;
mod identity;
mod refusal;
mod server;
mod stream;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use self::{
    refusal::Refusal,
    server::{Certificate, Hello, Identities, begins_handshake},
    stream::Stream,
};
