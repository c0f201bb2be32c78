//! Client authentication (design HC16): access lists, and the signing of replies.
//!
//! [`hovercraft_types::access`] defines the lists and documents their format and invariants (A1, A2).

use core::net::SocketAddr;
use std::sync::Arc;

pub use hovercraft_types::access::{
    ADDRESSES_MAX, AccessList, AddressGrant, KEYS_MAX, KeyGrant, ListError, Right, SEALED_MAX,
};
use r2p2::header::DATAGRAM_MAX;
use r2p2::request_id::ClientAddress;
use r2p2::signed::{Buffer, Sender};
pub use r2p2::signed::{ClientKey, KeyId};

/// The client of an entry whose body is a sealed list: no packet has this source.
pub(crate) const CLUSTER: ClientAddress =
    ClientAddress { ip: (0xFF_u128 << 120).to_be_bytes(), port: 0 };

/// Signs what a node sends to clients with keys. A driver gives it [`Replica::access`](crate::replica::Replica::access) when that is
/// another, and passes all packets of the application half through it.
#[derive(Clone, Debug, Default)]
pub struct Signer {
    /// The list in force, and the one before: what was ordered under that is still answered.
    lists: [Option<Arc<AccessList>>; 2],
    packet: Option<Box<Buffer>>,
}

impl Signer {
    /// This list is in force; harmless when it was before.
    pub fn follow(&mut self, list: &Arc<AccessList>) {
        if !self.lists[0].as_ref().is_some_and(|known| Arc::ptr_eq(known, list)) {
            self.lists = [Some(Arc::clone(list)), self.lists[0].take()];
        }
        if !list.keys().is_empty() {
            self.packet.get_or_insert_with(|| Box::new([0; DATAGRAM_MAX]));
        }
    }

    /// Where a packet goes on the network, and its two parts; `None` for a key that is gone.
    #[inline]
    pub fn sign<'a>(
        &'a mut self,
        to: SocketAddr,
        parts: [&'a [u8]; 2],
    ) -> Option<(SocketAddr, [&'a [u8]; 2])> {
        let client = to.is_ipv6().then(|| ClientAddress::from(to));
        let Some((client, id)) = client.and_then(|client| Some((client, client.key()?))) else {
            return Some((to, parts));
        };
        let grant = self.lists.iter().flatten().find_map(|list| list.key(id))?;
        let signed = grant.key.sign(Sender::Server, parts, self.packet.as_mut()?)?;
        Some((client.without_key().socket(), [signed, &[]]))
    }
}
