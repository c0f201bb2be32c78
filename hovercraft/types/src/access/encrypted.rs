//! The sealed form of protocol level 8: AES-GCM-SIV under a key from HKDF (wire.md 9, "The sealed access list").
//!
//! Invariants, which continue those of [`super`]:
//! - A6. Only the secrets are encrypted. All other bytes are associated data, so they can be read without the key.

use r2p2::signed::ClientKey;
use r2p2_mac::cipher::{Cipher, Nonce};
use zeroize::Zeroizing;

use super::{
    ADDRESSES_MAX, AccessList, AddressGrant, KEYS_MAX, KeyGrant, NAME_MAX, REVOCATIONS_MAX,
    Revocation, SealedKey, count, right, take,
};
use crate::kdf;
use crate::keys::{ClusterKeys, KeyCheck, MacKey};

pub(super) const VERSION: u8 = 3;

/// The flag that records that the cluster requires encryption (HC30).
pub(super) const REQUIRES_ENCRYPTION: u8 = 1;

/// The version, the flags, the four counts and the nonce.
const HEAD_LEN: usize = 18;

const SECRET_LEN: usize = 16;
const TAG_LEN: usize = 16;

pub(super) const LEN_MAX: usize = HEAD_LEN
    + KEYS_MAX * (3 + NAME_MAX + SECRET_LEN)
    + ADDRESSES_MAX * 6
    + REVOCATIONS_MAX * (3 + NAME_MAX)
    + TAG_LEN;

/// The key that seals access lists from protocol level 8 on.
#[derive(Debug)]
pub struct ListKey(Cipher);

impl ListKey {
    /// For each cluster key in order, its check value and the key with which it seals the lists in this cluster's log.
    pub fn of_cluster(
        keys: &ClusterKeys,
        cluster_id: u64,
    ) -> impl Iterator<Item = (KeyCheck, Self)> {
        [Some(keys.first()), keys.second()].into_iter().flatten().map(move |key| {
            let derived = kdf::derive(key, "access list", &cluster_id.to_be_bytes());
            (KeyCheck::of(key), Self(Cipher::new(derived)))
        })
    }

    /// The key that seals a list in a command that `key` authenticates.
    #[must_use]
    pub fn of_command(key: &MacKey) -> Self {
        Self(Cipher::new(*key.subkey("admin access list")))
    }
}

/// A sealed list, parsed but not authenticated.
pub(super) struct Outline<'a> {
    pub(super) keys: Vec<SealedKey>,
    pub(super) addresses: Vec<AddressGrant>,
    pub(super) revoked: Vec<Revocation>,
    nonce: Nonce,
    /// The associated data, the encrypted secrets and the tag.
    parts: (&'a [u8], &'a [u8], &'a [u8; TAG_LEN]),
}

impl<'a> Outline<'a> {
    /// `None` if the bytes are malformed, or have another version.
    pub(super) fn of(sealed: &'a [u8]) -> Option<Self> {
        let mut rest = sealed;
        let [VERSION, 0 | REQUIRES_ENCRYPTION, counts @ ..] = take::<6>(&mut rest)? else {
            return None;
        };
        let ([key_count, address_count, added_count, revoked_count], nonce) =
            (counts, take(&mut rest)?);
        let (mut keys, mut addresses, mut revoked) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..key_count {
            let may = right(*rest.split_off_first()?)?;
            keys.push(SealedKey { name: take_name(&mut rest)?, may, is_added: false });
        }
        for _ in 0..address_count {
            addresses.push(AddressGrant::from_wire(take(&mut rest)?)?);
        }
        for _ in 0..added_count {
            keys.get_mut(usize::from(*rest.split_off_first()?))?.is_added = true;
        }
        for _ in 0..revoked_count {
            let id = format!("{:04x}", u16::from_be_bytes(take(&mut rest)?));
            revoked.push(Revocation { name: take_name(&mut rest)?, id });
        }
        let (secrets, tag) = rest.split_last_chunk()?;
        let parts = (&sealed[..sealed.len() - rest.len()], secrets, tag);
        let is_complete = secrets.len() == keys.len() * SECRET_LEN;
        is_complete.then_some(Self { keys, addresses, revoked, nonce, parts })
    }
}

#[doc(hidden)]
impl AccessList {
    /// Seals the list with its record, and notes whether the cluster requires encryption. A repeated nonce reveals only
    /// whether two lists are equal.
    #[must_use]
    pub fn encrypt(&self, under: &ListKey, nonce: Nonce, requires_encryption: bool) -> Vec<u8> {
        let flags = if requires_encryption { REQUIRES_ENCRYPTION } else { 0 };
        let mut out = vec![VERSION, flags];
        let lengths = [self.keys.len(), self.addresses.len(), self.added.len(), self.revoked.len()];
        out.extend(lengths.map(count));
        out.extend(nonce);
        for one in &self.keys {
            out.push(one.may as u8);
            put_name(&one.name, &mut out);
        }
        out.extend(self.addresses.iter().flat_map(|one| one.to_wire()));
        out.extend(self.added.iter().filter_map(|&id| Some(count(self.find(id)?.0))));
        for Revocation { name, id } in &self.revoked {
            out.extend(u16::from_str_radix(id, 16).unwrap_or(0).to_be_bytes());
            put_name(name, &mut out);
        }
        // A reallocation would leave a copy of the secrets behind.
        out.reserve(self.keys.len() * SECRET_LEN + TAG_LEN);
        let start = out.len();
        out.extend(self.keys.iter().flat_map(|one| one.key.secret()));
        let (associated, secrets) = out.split_at_mut(start);
        let tag = under.0.encrypt(&nonce, associated, secrets);
        out.extend(tag);
        out
    }

    /// The inverse of [`Self::encrypt`]. `None` if the bytes are malformed or were not sealed with this key.
    #[must_use]
    pub fn decrypt(sealed: &[u8], under: &ListKey) -> Option<Self> {
        let Outline { keys, addresses, revoked, nonce, parts } = Outline::of(sealed)?;
        let mut secrets = Zeroizing::new(vec![0; parts.1.len()]);
        if !under.0.decrypt(&nonce, parts, &mut secrets) {
            return None;
        }
        let (mut grants, mut added) = (Vec::new(), Vec::new());
        for (SealedKey { name, may, is_added }, secret) in
            keys.into_iter().zip(secrets.as_chunks().0)
        {
            let key = ClientKey::new(*secret);
            added.extend(is_added.then(|| key.id()));
            grants.push(KeyGrant { name, key, may });
        }
        added.sort();
        Some(Self { added, revoked, ..Self::new(grants, addresses).ok()? })
    }

    /// Decrypts a list from the log of this cluster. Also returns the cluster key that sealed it.
    #[must_use]
    pub fn decrypt_logged(
        sealed: &[u8],
        keys: &ClusterKeys,
        cluster_id: u64,
    ) -> Option<(Self, KeyCheck)> {
        ListKey::of_cluster(keys, cluster_id)
            .find_map(|(check, key)| Some((Self::decrypt(sealed, &key)?, check)))
    }

    /// Whether a sealed list has the form of [`Self::encrypt`].
    #[must_use]
    pub fn has_level_8_form(sealed: &[u8]) -> bool {
        sealed.first() == Some(&VERSION)
    }
}

fn put_name(name: &str, out: &mut Vec<u8>) {
    out.push(count(name.len()));
    out.extend(name.as_bytes());
}

fn take_name(rest: &mut &[u8]) -> Option<String> {
    let len = Some(usize::from(*rest.split_off_first()?)).filter(|&len| len <= NAME_MAX)?;
    Some(str::from_utf8(rest.split_off(..len)?).ok()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{ListChange, Right, SEALED_MAX};

    const KEYS: ClusterKeys = ClusterKeys::new([7; 32], None);

    const NETWORK: AddressGrant = AddressGrant {
        network: core::net::Ipv4Addr::new(10, 0, 0, 0),
        prefix: 8,
        may: Right::Read,
    };

    fn key() -> ListKey {
        ListKey::of_cluster(&KEYS, 5).next().unwrap().1
    }

    fn grant(name: &str, byte: u8) -> KeyGrant {
        KeyGrant { name: name.to_owned(), key: ClientKey::new([byte; 16]), may: Right::Write }
    }

    /// Key `b` was added, and `a` revoked.
    fn example() -> AccessList {
        let list = AccessList::new(vec![grant("a", 1)], vec![NETWORK]).unwrap();
        let list = list.changed(&ListChange::Add(grant("b", 2))).unwrap();
        list.changed(&ListChange::Revoke(grant("a", 1).key.id().to_string())).unwrap()
    }

    /// The secret and the tag are from the Python package `cryptography`.
    #[test]
    fn the_bytes_are_those_of_the_specification() {
        let sealed = example().encrypt(&key(), [9; 12], true);
        let digits = hex::encode(&sealed);
        let expected = "0301 01010101 090909090909090909090909 010162 000a00000008 00 0e0d0161 \
                        da9968e3ebe0315530f65a9789a64072 f49de3502b125ba537a3df982a7e4ee4";
        assert_eq!(digits, expected.replace(' ', ""));
        assert_eq!(AccessList::decrypt(&sealed, &key()), Some(example()));
    }

    #[test]
    fn no_other_key_cluster_or_bytes_open_a_list() {
        let sealed = example().encrypt(&key(), [9; 12], false);
        let opened = |keys, id| AccessList::decrypt_logged(&sealed, &keys, id).map(|it| it.1);
        let second = ClusterKeys::new([8; 32], Some([7; 32]));
        assert_eq!(opened(second, 5), Some(KeyCheck::of(&[7; 32])));
        assert_eq!([opened(KEYS, 6), opened(ClusterKeys::new([8; 32], None), 5)], [None, None]);
        let key = key();
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(AccessList::decrypt(&changed, &key), None, "byte {at}");
            assert_eq!(AccessList::decrypt(&sealed[..at], &key), None, "{at} bytes");
        }
    }

    #[test]
    fn a6_all_but_the_secrets_can_be_read_without_the_key() {
        let [off, required] = [false, true].map(|it| example().encrypt(&key(), [0; 12], it));
        assert!(
            AccessList::requires_encryption(&required) && !AccessList::requires_encryption(&off)
        );
        let (keys, addresses) = AccessList::outline(&off).unwrap();
        assert_eq!((&*keys[0].name, keys[0].is_added, addresses), ("b", true, vec![NETWORK]));
        assert_eq!(AccessList::sealed_revocations(&off).revoked, example().revoked);
        let open = example().changed(&ListChange::Replace(AccessList::default())).unwrap();
        let is_open =
            |list: AccessList| AccessList::is_sealed_open(&list.encrypt(&key(), [0; 12], false));
        let lists = [open, example().without_keys(), example().without_addresses()];
        assert_eq!(lists.map(is_open), [true, false, false]);
    }

    #[test]
    fn the_longest_list_has_the_maximum_length() {
        let name = "n".repeat(NAME_MAX);
        let keys = (1..=64).map(|byte| grant(&name, byte)).collect();
        let mut list = AccessList::new(keys, vec![NETWORK; ADDRESSES_MAX]).unwrap();
        list.added = list.keys.iter().map(|one| one.key.id()).collect();
        list.revoked = vec![Revocation { name, id: "00ab".to_owned() }; REVOCATIONS_MAX];
        let sealed = list.encrypt(&key(), [0; 12], false);
        assert_eq!(sealed.len(), SEALED_MAX);
        assert_eq!(AccessList::decrypt(&sealed, &key()), Some(list));
    }
}
