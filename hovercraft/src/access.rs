//! Client authentication (design HC16): access lists, and the signing of replies.
//!
//! [`hovercraft_types::access`] defines the lists and documents their format and invariants (A1, A2).

use core::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

pub use hovercraft_types::access::{
    ADDRESSES_MAX, AccessList, AddressGrant, KEYS_MAX, KeyGrant, ListError, Right, SEALED_MAX,
};
#[doc(hidden)]
pub use hovercraft_types::access::{
    ListChange, ListChangeError, ListKey, Revocation, check_added_name,
};
use r2p2::header::DATAGRAM_MAX;
use r2p2::request_id::ClientAddress;
use r2p2::signed::{Buffer, MacCaches, Sender};
pub use r2p2::signed::{ClientKey, KeyId};

/// The client address of an entry whose body is a sealed access list. No packet can have this source.
pub(crate) const CLUSTER: ClientAddress =
    ClientAddress { ip: (0xFF_u128 << 120).to_be_bytes(), port: 0 };

/// Signs a node's packets to authenticated clients, and encrypts them for clients that encrypt. The driver gives it
/// [`Replica::access`](crate::replica::Replica::access) whenever that changes, and passes all packets of the
/// application half through it.
#[derive(Clone, Debug, Default)]
pub struct Signer {
    /// The current list and the previous one. Requests that were ordered under the previous list still get replies.
    lists: [Option<Arc<AccessList>>; 2],
    packet: Option<Box<Buffer>>,
    caches: MacCaches,
    pub(crate) own_ipv6: Option<Ipv6Addr>,
}

impl Signer {
    /// Sets the node's IPv6 address. It completes the addresses of IPv6 clients that have keys.
    pub fn set_own_ipv6(&mut self, own: Option<Ipv6Addr>) {
        self.own_ipv6 = own;
    }

    /// Makes `list` the current list. Repeating the call is harmless.
    pub fn follow(&mut self, list: &Arc<AccessList>) {
        if !self.lists[0].as_ref().is_some_and(|known| Arc::ptr_eq(known, list)) {
            self.lists = [Some(Arc::clone(list)), self.lists[0].take()];
        }
        if !list.keys().is_empty() {
            self.packet.get_or_insert_with(|| Box::new([0; DATAGRAM_MAX]));
            self.caches.reserve();
        }
    }

    /// The packet's network destination and its two parts. `None` if the client's key was removed.
    #[inline(always)]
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
        let out = self.packet.as_mut()?;
        let signed = if client.encrypts() {
            grant.key.encrypt_under(client.has_hkdf_keys(), Sender::Server, parts, out)
        } else if client.has_hkdf_keys() {
            grant.key.sign_hkdf((Sender::Server, &mut self.caches), parts, out)
        } else {
            grant.key.sign(Sender::Server, parts, out)
        }?;
        Some((client.without_key_near(self.own_ipv6).socket(), [signed, &[]]))
    }
}
