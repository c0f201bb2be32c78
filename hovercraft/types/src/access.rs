//! Access lists (design HC16): the rights of client keys, and of addresses that need no key.
//!
//! A list is *sealed* (its secrets encrypted, and all of it authenticated) in the log, in snapshots, and when an
//! operator sends it to the leader. The module `encrypted` has the form of protocol level 8. This module has the form
//! of earlier levels, which has no record of added and revoked keys. The numbers are lengths in bytes:
//!
//! ```text
//! version 1 · nonce 16 · count 1 of keys, each: right 1, secret 16, name's length 1, name
//!                      · count 1 of addresses, each: right 1, IPv4 address 4, prefix 1 · MAC 16 of all before it
//! ```
//!
//! Secret `n` is XORed with the MAC of "pad", the nonce and `n`. Version 2 has the same layout, and records that the
//! cluster requires encryption (HC30).
//!
//! Invariants:
//! - A1. The keys of a list have distinct IDs. A list has at most [`KEYS_MAX`] keys and [`ADDRESSES_MAX`] addresses.
//! - A2. An empty list admits every client. Any other list denies all clients that it does not name.

use core::fmt;
use core::net::{IpAddr, Ipv4Addr};

use r2p2::request_id::ClientAddress;
use r2p2::signed::{ClientKey, KeyId};
use thiserror::Error;

#[doc(hidden)]
pub use self::changes::{ListChange, ListChangeError, Revocation, check_added_name};
#[doc(hidden)]
pub use self::encrypted::ListKey;
use self::encrypted::Outline;
use crate::keys::MacKey;

mod changes;
mod encrypted;

/// The maximum number of keys in a list.
pub const KEYS_MAX: usize = 64;

/// The maximum number of addresses and networks in a list.
pub const ADDRESSES_MAX: usize = 32;

/// The maximum number of revocations that a list records.
const REVOCATIONS_MAX: usize = 255;

/// The maximum length of a key's name, in bytes.
const NAME_MAX: usize = 63;

/// The length of a list of version 1 or 2 without keys and addresses, in bytes.
const SEALED_MIN: usize = 35;

/// The maximum length of a sealed list, in bytes.
pub const SEALED_MAX: usize = encrypted::LEN_MAX;

const VERSION: u8 = 1;
const REQUIRES_ENCRYPTION: u8 = 2;

/// An access right. Each right includes the ones before it.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum Right {
    /// Send read-only requests, and read from the admin port.
    Read,
    /// Change the service's state.
    Write,
    /// Send commands to the admin port.
    Operate,
}

/// A client key and its right.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KeyGrant {
    /// The key's name.
    pub name: String,
    /// The secret.
    pub key: ClientKey,
    /// Its right.
    pub may: Right,
}

/// A [`KeyGrant`] without its secret.
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SealedKey {
    /// The key's name.
    pub name: String,
    /// Its right.
    pub may: Right,
    /// Whether it was added singly.
    pub is_added: bool,
}

/// A network, and the right of its clients that have no key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AddressGrant {
    /// The network's first address.
    pub network: Ipv4Addr,
    /// The prefix length, up to 32.
    pub prefix: u8,
    /// The right. It does not apply to the admin port.
    pub may: Right,
}

/// The keys and addresses that a cluster admits.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct AccessList {
    /// Sorted by ID.
    keys: Vec<KeyGrant>,
    addresses: Vec<AddressGrant>,
    /// The keys that were added singly, sorted.
    added: Vec<KeyId>,
    /// Oldest first.
    revoked: Vec<Revocation>,
}

/// An error in building an [`AccessList`].
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum ListError {
    /// The list exceeds a size limit.
    #[error(
        "at most {KEYS_MAX} keys with names of {NAME_MAX} bytes, and {ADDRESSES_MAX} addresses with prefixes of 32 bits"
    )]
    TooLarge,
    /// The same key occurs twice, or the IDs of two keys collide.
    #[error("keys {0} and {1} have the same ID")]
    SameId(String, String),
}

impl AccessList {
    /// Builds a list from grants.
    ///
    /// # Errors
    ///
    /// [`ListError`] if the list would violate A1.
    pub fn new(mut keys: Vec<KeyGrant>, addresses: Vec<AddressGrant>) -> Result<Self, ListError> {
        let fit = keys.len() <= KEYS_MAX && keys.iter().all(|one| one.name.len() <= NAME_MAX);
        if !fit || addresses.len() > ADDRESSES_MAX || addresses.iter().any(|one| one.prefix > 32) {
            return Err(ListError::TooLarge);
        }
        keys.sort_by_key(|one| one.key.id());
        match keys.windows(2).find(|two| two[0].key.id() == two[1].key.id()) {
            Some(two) => Err(ListError::SameId(two[0].name.clone(), two[1].name.clone())),
            None => Ok(Self { keys, addresses, ..Self::default() }),
        }
    }

    /// Whether any client may read and write (A2).
    #[must_use]
    #[inline]
    pub fn is_open(&self) -> bool {
        self.keys.is_empty() && self.addresses.is_empty()
    }

    /// Its keys.
    #[must_use]
    #[inline]
    pub fn keys(&self) -> &[KeyGrant] {
        &self.keys
    }

    /// Its addresses.
    #[must_use]
    pub fn addresses(&self) -> &[AddressGrant] {
        &self.addresses
    }

    /// The key with this id.
    #[must_use]
    #[inline]
    pub fn key(&self, id: KeyId) -> Option<&KeyGrant> {
        self.find(id).map(|(_, grant)| grant)
    }

    /// The same, with its position in [`Self::keys`].
    #[doc(hidden)]
    #[must_use]
    #[inline(always)]
    pub fn find(&self, id: KeyId) -> Option<(usize, &KeyGrant)> {
        self.keys.binary_search_by_key(&id, |one| one.key.id()).ok().map(|at| (at, &self.keys[at]))
    }

    /// The right of a client. Its key decides if it has one. Otherwise the longest matching prefix decides.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn right_of(&self, client: ClientAddress) -> Option<Right> {
        match client.key() {
            Some(id) => self.key(id).map(|one| one.may),
            None => self.right_of_address(client),
        }
    }

    fn right_of_address(&self, client: ClientAddress) -> Option<Right> {
        let IpAddr::V4(ip) = client.socket().ip() else { return None };
        let has = |one: &&AddressGrant| {
            (one.network.to_bits() ^ ip.to_bits()).leading_zeros() >= one.prefix.into()
        };
        self.addresses.iter().filter(has).max_by_key(|one| one.prefix).map(|one| one.may)
    }

    /// A copy with only the addresses.
    #[doc(hidden)]
    #[must_use]
    pub fn without_keys(&self) -> Self {
        Self { addresses: self.addresses.clone(), ..Self::default() }
    }

    /// This list with only the keys.
    #[doc(hidden)]
    #[must_use]
    pub fn without_addresses(self) -> Self {
        Self { addresses: Vec::new(), ..self }
    }

    /// Encodes and seals the keys and addresses, in the form that all releases read.
    /// Never use a `nonce` twice with the same key.
    #[must_use]
    pub fn seal(&self, under: &MacKey, nonce: u128) -> Vec<u8> {
        self.seal_recording(under, nonce, false)
    }

    /// Like [`Self::seal`], and records whether the cluster requires encryption.
    #[doc(hidden)]
    #[must_use]
    pub fn seal_recording(&self, under: &MacKey, nonce: u128, is_required: bool) -> Vec<u8> {
        let version = if is_required { REQUIRES_ENCRYPTION } else { VERSION };
        let nonce = nonce.to_be_bytes();
        let mut out = [&[version], &nonce[..], &[count(self.keys.len())]].concat();
        for (place, one) in (0..).zip(&self.keys) {
            out.push(one.may as u8);
            out.extend(masked(one.key.secret(), under, &nonce, place));
            out.push(count(one.name.len()));
            out.extend(one.name.as_bytes());
        }
        out.push(count(self.addresses.len()));
        out.extend(self.addresses.iter().flat_map(|one| one.to_wire()));
        out.extend(under.mac(&out));
        out
    }

    /// Whether a sealed list [is open](Self::is_open). This needs no key.
    #[must_use]
    pub fn is_sealed_open(sealed: &[u8]) -> bool {
        match sealed {
            [encrypted::VERSION, _, keys, addresses, ..] => (*keys, *addresses) == (0, 0),
            _ => sealed.len() == SEALED_MIN,
        }
    }

    /// Whether a sealed list records that its cluster requires encryption. This needs no key.
    #[doc(hidden)]
    #[must_use]
    pub fn requires_encryption(sealed: &[u8]) -> bool {
        matches!(
            sealed,
            [REQUIRES_ENCRYPTION, ..] | [encrypted::VERSION, encrypted::REQUIRES_ENCRYPTION, ..]
        )
    }

    /// The inverse of [`Self::seal`]. Returns `None` if the bytes are malformed or were not sealed with this key.
    #[must_use]
    pub fn unseal(sealed: &[u8], under: &MacKey) -> Option<Self> {
        let (rest, mac) = sealed.split_last_chunk()?;
        if !under.is_mac_of(rest, mac) {
            return None;
        }
        let mut keys = Vec::new();
        let addresses = Self::parse(rest, |nonce, place, SealedKey { name, may, .. }, secret| {
            keys.push(KeyGrant {
                name,
                key: ClientKey::new(masked(&secret, under, nonce, place)),
                may,
            });
        })?;
        Self::new(keys, addresses).ok()
    }

    /// The parts of a sealed list that need no key. They are not authenticated. `None` if the bytes are malformed.
    #[doc(hidden)]
    #[must_use]
    pub fn outline(sealed: &[u8]) -> Option<(Vec<SealedKey>, Vec<AddressGrant>)> {
        if let Some(Outline { keys, addresses, .. }) = Outline::of(sealed) {
            return Some((keys, addresses));
        }
        let mut keys = Vec::new();
        let addresses =
            Self::parse(sealed.split_last_chunk::<16>()?.0, |_, _, key, _| keys.push(key))?;
        Some((keys, addresses))
    }

    /// Parses a sealed list without its MAC. `found` gets the nonce, and each key with its position and secret.
    fn parse(
        mut rest: &[u8],
        mut found: impl FnMut(&[u8; 16], u8, SealedKey, [u8; 16]),
    ) -> Option<Vec<AddressGrant>> {
        let [VERSION | REQUIRES_ENCRYPTION, nonce @ .., count] = take::<18>(&mut rest)? else {
            return None;
        };
        for place in 0..count {
            let [may, secret @ .., len] = take::<18>(&mut rest)?;
            let name = str::from_utf8(rest.split_off(..usize::from(len))?).ok()?.to_owned();
            found(&nonce, place, SealedKey { name, may: right(may)?, is_added: false }, secret);
        }
        let mut addresses = Vec::new();
        for _ in 0..*rest.split_off_first()? {
            addresses.push(AddressGrant::from_wire(take(&mut rest)?)?);
        }
        rest.is_empty().then_some(addresses)
    }
}

impl AddressGrant {
    fn to_wire(self) -> [u8; 6] {
        let [a, b, c, d] = self.network.octets();
        [self.may as u8, a, b, c, d, self.prefix]
    }

    fn from_wire([may, network @ .., prefix]: [u8; 6]) -> Option<Self> {
        Some(Self { network: network.into(), prefix, may: right(may)? })
    }
}

fn right(byte: u8) -> Option<Right> {
    [Right::Read, Right::Write, Right::Operate].get(usize::from(byte)).copied()
}

fn count(len: usize) -> u8 {
    u8::try_from(len).unwrap_or(u8::MAX)
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn masked(secret: &[u8; 16], under: &MacKey, nonce: &[u8; 16], place: u8) -> [u8; 16] {
    let pad = under.mac(&[b"pad", &nonce[..], &[place]].concat());
    core::array::from_fn(|at| secret[at] ^ pad[at])
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["read", "write", "operate"][*self as usize])
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;
    use core::net::SocketAddr;

    use super::*;

    #[test]
    fn the_longest_list_is_sealed_within_its_bound_and_shows_no_secret() {
        let key = |n| KeyGrant {
            name: "n".repeat(NAME_MAX),
            key: ClientKey::new([n; 16]),
            may: Right::Write,
        };
        let address = AddressGrant { network: [10, 0, 0, 0].into(), prefix: 8, may: Right::Read };
        let list =
            AccessList::new((1..=64).map(key).collect(), vec![address; ADDRESSES_MAX]).unwrap();
        let under = MacKey::derive(&[1; 32]);
        let sealed = list.seal(&under, 5);
        assert_eq!(sealed.len(), 5_411, "the bound of earlier releases");
        assert!(
            !sealed
                .windows(16)
                .any(|bytes| list.keys().iter().any(|one| one.key.secret() == bytes))
        );
        assert_eq!(AccessList::unseal(&sealed, &under), Some(list));
        assert!(!AccessList::is_sealed_open(&sealed));
        assert!(AccessList::is_sealed_open(&AccessList::default().seal(&under, 1)));
        assert_eq!(AccessList::unseal(&sealed, &MacKey::derive(&[2; 32])), None);
        assert_eq!(
            AccessList::new((0..=64).map(key).collect(), Vec::new()),
            Err(ListError::TooLarge)
        );
        assert_matches!(
            AccessList::new(vec![key(1), key(1)], Vec::new()),
            Err(ListError::SameId(..))
        );
    }

    #[test]
    fn the_narrowest_network_decides_and_none_helps_an_unknown_key() {
        let grant = |prefix, may| AddressGrant { network: [10, 0, 0, 0].into(), prefix, may };
        let list =
            AccessList::new(Vec::new(), vec![grant(24, Right::Read), grant(8, Right::Write)])
                .unwrap();
        let at = |ip: [u8; 4]| ClientAddress::from(SocketAddr::from((ip, 1)));
        let rights =
            [[10, 0, 0, 255], [10, 0, 1, 0], [11, 0, 0, 0]].map(|ip| list.right_of(at(ip)));
        assert_eq!(rights, [Some(Right::Read), Some(Right::Write), None]);
        assert_eq!(list.right_of(at([10, 0, 1, 0]).with_key(ClientKey::new([1; 16]).id())), None);
    }
}
