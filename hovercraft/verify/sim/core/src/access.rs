//! Clusters that are closed to strangers (design HC16): each session client has a key, and plain ones are let in by their network.

use hovercraft::access::{AccessList, AddressGrant, ClientKey, KeyGrant, Right};
use hovercraft::wire::keys::Encryption;
use hovercraft::wire::{MacKey, PACKET_MAX};
use r2p2::client::Mode as ClientMode;

use crate::knobs::Knobs;

/// Keys of a cluster.
const KEYS: u8 = 3;

/// That of the client with this number.
#[must_use]
pub fn key_of(client: u8) -> ClientKey {
    ClientKey::new([1 + client % KEYS; 16])
}

/// The keys of the first clients, with these rights.
#[must_use]
pub fn list_of(rights: &[Right]) -> AccessList {
    let grant = |(client, &may)| KeyGrant { name: format!("c{client}"), key: key_of(client), may };
    let plain = AddressGrant { network: [10, 0, 2, 0].into(), prefix: 24, may: Right::Write };
    AccessList::new((0..).zip(rights).map(grant).collect(), vec![plain])
        .expect("few keys, all different")
}

/// What each node's file says.
pub(crate) fn first_list() -> AccessList {
    list_of(&[Right::Write; KEYS as usize])
}

/// From seed 100 on, half of the closed clusters encrypt (design HC30). They require it if all their clients can.
pub(crate) fn encryption(knobs: &Knobs) -> Encryption {
    if !knobs.closed || knobs.seed < 100 || knobs.seed.is_multiple_of(8) {
        Encryption::Off
    } else if knobs.clients.iter().all(|habits| habits.mode == ClientMode::Session) {
        Encryption::Required
    } else {
        Encryption::Preferred
    }
}

/// An encrypted message in clear text, and without a MAC. `None` for any other packet.
pub(crate) fn decrypted(packet: &[u8], key: Option<&MacKey>) -> Option<Vec<u8>> {
    hovercraft::wire::decrypt(packet, key?, &mut [0; PACKET_MAX]).map(<[u8]>::to_vec)
}
