//! Changes of single keys, and the record of them that a list carries (design HC16h).
//!
//! The record is stored in the names of a sealed list's keys. Every release can therefore read such a list, and keeps
//! the record when it seals the list again. A name in cluster.ron has no colon.
//!
//! | name | entry |
//! |---|---|
//! | `added:NAME` | a key that was added singly |
//! | `revoked:ID:NAME` | a revocation. Earlier releases take it for a read-only key, whose secret no client has. |
//!
//! Invariants, which continue those of [`super`]:
//! - A3. Keys and revocations together number at most [`KEYS_MAX`]. A new key displaces the oldest revocation.
//! - A4. No change admits a key whose revocation is recorded. Only a revocation or an empty list removes an added key.
//! - A5. Adding or revoking a key never switches between a list with keys and one without.
//! - A6. No change gives a key a name with these prefixes. A sealed list with any entry never unseals as an open list.

use r2p2::signed::{ClientKey, KeyId};
use thiserror::Error;

use super::{AccessList, KEYS_MAX, KeyGrant, ListError, NAME_MAX, Right};
use crate::keys::MacKey;

/// The maximum length of an added key's name, in bytes. A revocation keeps as much of a longer name.
const ADDED_NAME_MAX: usize = NAME_MAX - "revoked:0000:".len();

/// The record of a revoked key. It has no secret.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Revocation {
    /// The key's name, cut to the maximum length of an added key's name.
    pub name: String,
    /// Its ID, as displayed.
    pub id: String,
}

/// A change of an access list.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ListChange {
    /// Replace the keys and addresses with these.
    Replace(AccessList),
    /// Add a key.
    Add(KeyGrant),
    /// Revoke the key with this ID, as displayed.
    Revoke(String),
}

/// Why a list does not allow a change.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum ListChangeError {
    /// The result would be invalid.
    #[error(transparent)]
    List(#[from] ListError),
    /// The list has no key (A5).
    #[error(
        "the cluster has no client keys, and a first one could lock out its clients. Enable client authentication as \
         docs/operations/security.md describes"
    )]
    NoKeys,
    /// The list would have no key (A5).
    #[error("key {0} is the last client key. Add another one first")]
    LastKey(String),
    /// No key has this ID.
    #[error("no key has the ID {0}. Run `hovercraft-ctl clients list`")]
    Unknown(String),
    /// Another key has this name.
    #[error(
        "the cluster already has a key named {0}. Choose another name, or revoke that key first"
    )]
    NameInUse(String),
    /// The key is in the list, with another name or right.
    #[error("the cluster already has this key's ID as {0}, which may {1}. Choose another key file")]
    KeyInUse(String, Right),
    /// The name of an added key is invalid.
    #[error(
        "the name of an added key must have 1 to {ADDED_NAME_MAX} letters, digits, hyphens and underscores"
    )]
    Name,
    /// The name of a key could be taken for a part of the record.
    #[error(
        "key {0} needs another name, because the prefixes `added:` and `revoked:` are reserved"
    )]
    Reserved(String),
    /// The key to add was revoked (A4).
    #[error("the key in this file was revoked. Choose another file with --output")]
    AddsRevoked,
    /// The new list contradicts the record (A4). The text names each key and its remedy.
    #[error("the file is outdated. {0}")]
    Outdated(String),
}

impl Revocation {
    /// The part of a name that a revocation keeps.
    #[must_use]
    pub fn recorded_name(name: &str) -> &str {
        &name[..name.floor_char_boundary(ADDED_NAME_MAX)]
    }
}

/// Checks the name of a key to add.
///
/// # Errors
///
/// [`ListChangeError::Name`].
pub fn check_added_name(name: &str) -> Result<(), ListChangeError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_valid = (1..=ADDED_NAME_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    is_valid.then_some(()).ok_or(ListChangeError::Name)
}

/// What the name of a sealed key says.
pub(super) enum Entry<'a> {
    Listed(&'a str),
    Added(&'a str),
    Revoked(Revocation),
}

impl<'a> Entry<'a> {
    pub(super) fn of(name: &'a str) -> Self {
        match name.strip_prefix("revoked:").and_then(|rest| rest.split_once(':')) {
            Some((id, name)) => Self::Revoked(Revocation { name: name.into(), id: id.into() }),
            None => name.strip_prefix("added:").map_or(Self::Listed(name), Self::Added),
        }
    }
}

#[doc(hidden)]
impl AccessList {
    /// Whether this key was added singly.
    #[must_use]
    pub fn is_added(&self, id: KeyId) -> bool {
        self.added.contains(&id)
    }

    /// Whether a key with this ID was revoked.
    #[must_use]
    pub fn is_revoked(&self, id: KeyId) -> bool {
        self.revoked.iter().any(|one| one.id == id.to_string())
    }

    /// The revocations, oldest first.
    #[must_use]
    pub fn revocations(&self) -> &[Revocation] {
        &self.revoked
    }

    /// Checks that no key's name has a prefix of the record.
    ///
    /// # Errors
    ///
    /// [`ListChangeError::Reserved`].
    pub fn check_names(&self) -> Result<(), ListChangeError> {
        let is_reserved =
            |one: &&KeyGrant| one.name.starts_with("added:") || one.name.starts_with("revoked:");
        let reserved = self.keys.iter().find(is_reserved);
        reserved.map_or(Ok(()), |one| Err(ListChangeError::Reserved(one.name.clone())))
    }

    /// A list with only the revocations of a sealed list. They need no key, and are not authenticated.
    #[must_use]
    pub fn sealed_revocations(sealed: &[u8]) -> Self {
        let mut revoked = Vec::new();
        if let Some((rest, _)) = sealed.split_last_chunk::<16>() {
            Self::parse(rest, |_, _, key| {
                if let Entry::Revoked(one) = Entry::of(&key.name) {
                    revoked.push(one);
                }
            });
        }
        Self { revoked, ..Self::default() }
    }

    /// The list after a change. It is equal to this one if the change was already made.
    ///
    /// # Errors
    ///
    /// [`ListChangeError`].
    pub fn changed(&self, change: &ListChange) -> Result<Self, ListChangeError> {
        match change {
            ListChange::Replace(new) if new.is_open() => Ok(Self::default()),
            ListChange::Replace(new) => self.replaced(new),
            _ if self.keys.is_empty() => Err(ListChangeError::NoKeys),
            ListChange::Add(new) => self.with_key(new),
            ListChange::Revoke(id) => self.without_key(id),
        }
    }

    /// The list of a file, after the revocations that this list records, and optionally its additions. A key of the file
    /// displaces an added key with its name or ID. The result is open if no client is left.
    ///
    /// # Errors
    ///
    /// [`ListChangeError`] if the keys do not fit into a list.
    pub fn replayed_on(&self, file: &Self, with_additions: bool) -> Result<Self, ListChangeError> {
        let mut keys = file.keys.clone();
        keys.retain(|one| !self.is_revoked(one.key.id()));
        for added in self.added_keys().filter(|_| with_additions) {
            if !keys.iter().any(|one| one.name == added.name || one.key.id() == added.key.id()) {
                keys.push(added.clone());
            }
        }
        self.recorded_in(Self::new(keys, file.addresses.clone())?)
    }

    fn added_keys(&self) -> impl Iterator<Item = &KeyGrant> {
        self.keys.iter().filter(|one| self.is_added(one.key.id()))
    }

    fn has_secret_of(&self, other: &KeyGrant) -> bool {
        self.key(other.key.id()).is_some_and(|one| one.key == other.key)
    }

    /// Gives `new` the record of this list (A3).
    fn recorded_in(&self, mut new: Self) -> Result<Self, ListChangeError> {
        let kept = Vec::from_iter(self.added_keys().filter(|one| new.has_secret_of(one)));
        new.added = kept.iter().map(|one| one.key.id()).collect();
        new.added_keys().try_for_each(|one| check_added_name(&one.name))?;
        let displaced = (new.keys.len() + self.revoked.len()).saturating_sub(KEYS_MAX);
        new.revoked = self.revoked[displaced..].to_vec();
        Ok(new)
    }

    fn replaced(&self, new: &Self) -> Result<Self, ListChangeError> {
        new.check_names()?;
        let revoked = new.keys.iter().filter(|one| self.is_revoked(one.key.id()));
        let revoked = revoked.map(|KeyGrant { name, .. }| {
            format!("Key {name} was revoked: remove it from the file")
        });
        let dropped = self.added_keys().filter(|one| !new.has_secret_of(one));
        let dropped = dropped.map(|KeyGrant { name, .. }| {
            format!(
                "Key {name} was added: list it in the file, or run `hovercraft-ctl clients revoke {name}`"
            )
        });
        let conflicts = Vec::from_iter(revoked.chain(dropped));
        if !conflicts.is_empty() {
            return Err(ListChangeError::Outdated(conflicts.join(". ")));
        }
        self.recorded_in(new.clone())
    }

    fn with_key(&self, new: &KeyGrant) -> Result<Self, ListChangeError> {
        check_added_name(&new.name)?;
        match self.key(new.key.id()) {
            Some(old) if old == new => return Ok(self.clone()),
            Some(old) => return Err(ListChangeError::KeyInUse(old.name.clone(), old.may)),
            None if self.is_revoked(new.key.id()) => return Err(ListChangeError::AddsRevoked),
            None if self.keys.iter().any(|old| old.name == new.name) => {
                return Err(ListChangeError::NameInUse(new.name.clone()));
            }
            None => {}
        }
        let keys = self.keys.iter().chain([new]).cloned().collect();
        let mut list = self.recorded_in(Self::new(keys, self.addresses.clone())?)?;
        list.added.push(new.key.id());
        list.added.sort();
        Ok(list)
    }

    fn without_key(&self, id: &str) -> Result<Self, ListChangeError> {
        let mut list = self.clone();
        let Some(place) = self.keys.iter().position(|one| one.key.id().to_string() == id) else {
            let is_done = self.revoked.iter().any(|one| one.id == id);
            return is_done.then_some(list).ok_or_else(|| ListChangeError::Unknown(id.to_owned()));
        };
        let old = list.keys.remove(place);
        if list.keys.is_empty() {
            return Err(ListChangeError::LastKey(old.name));
        }
        list.added.retain(|&added| added != old.key.id());
        let name = Revocation::recorded_name(&old.name).to_owned();
        list.revoked.push(Revocation { name, id: id.to_owned() });
        Ok(list)
    }

    /// The keys and the record, as the keys of a sealed list.
    pub(super) fn entries(&self, under: &MacKey, nonce: &[u8; 16]) -> Vec<KeyGrant> {
        let mut entries = self.keys.clone();
        for one in entries.iter_mut().filter(|one| self.is_added(one.key.id())) {
            one.name.insert_str(0, "added:");
        }
        let secret =
            |count: u32| under.mac(&[b"revoked", &nonce[..], &count.to_be_bytes()].concat());
        let mut unknown_keys = (0..).map(secret).map(ClientKey::new);
        for Revocation { name, id } in &self.revoked {
            // Earlier releases apply A1 to all entries.
            let is_free = |key: &ClientKey| {
                !self.is_revoked(key.id()) && entries.iter().all(|one| one.key.id() != key.id())
            };
            let Some(key) = unknown_keys.find(is_free) else { unreachable!("A3: IDs are free") };
            entries.push(KeyGrant { name: format!("revoked:{id}:{name}"), key, may: Right::Read });
        }
        entries
    }

    /// The inverse of [`Self::entries`].
    pub(super) fn of_entries(
        entries: Vec<KeyGrant>,
        addresses: Vec<super::AddressGrant>,
    ) -> Option<Self> {
        if entries.len() > KEYS_MAX || entries.iter().any(|one| one.name.len() > NAME_MAX) {
            return None;
        }
        let (mut keys, mut added, mut revoked) = (Vec::new(), Vec::new(), Vec::new());
        for one in entries {
            match Entry::of(&one.name) {
                Entry::Listed(_) => keys.push(one),
                Entry::Added(name) => {
                    added.push(one.key.id());
                    keys.push(KeyGrant { name: name.to_owned(), ..one });
                }
                Entry::Revoked(revocation) => revoked.push(revocation),
            }
        }
        added.sort();
        let list = Self { added, revoked, ..Self::new(keys, addresses).ok()? };
        (!list.is_open() || list.revoked.is_empty()).then_some(list) // A6
    }
}

#[cfg(test)]
mod tests {
    use super::ListChange::{Add, Replace, Revoke};
    use super::*;

    fn key(byte: u8) -> KeyGrant {
        KeyGrant { name: format!("k{byte}"), key: ClientKey::new([byte; 16]), may: Right::Write }
    }

    fn list(bytes: &[u8]) -> AccessList {
        AccessList::new(bytes.iter().copied().map(key).collect(), Vec::new()).unwrap()
    }

    fn revoke(byte: u8) -> ListChange {
        Revoke(key(byte).key.id().to_string())
    }

    /// Keys 1 and 2 were listed. Then 3 was added, and 2 revoked.
    fn changed() -> AccessList {
        list(&[1, 2]).changed(&Add(key(3))).unwrap().changed(&revoke(2)).unwrap()
    }

    #[test]
    fn a4_changes_can_be_repeated_and_no_file_undoes_them() {
        let now = changed();
        assert_eq!(now.keys(), list(&[1, 3]).keys());
        for again in [Add(key(3)), revoke(2), Replace(list(&[1, 3]))] {
            assert_eq!(now.changed(&again).as_ref(), Ok(&now));
        }
        assert_eq!(now.replayed_on(&list(&[1, 2]), true).as_ref(), Ok(&now));
        assert_eq!(now.replayed_on(&list(&[1, 2]), false).unwrap().keys(), [key(1)]);
        assert_eq!(now.changed(&Add(key(2))), Err(ListChangeError::AddsRevoked));
        let namesake = Add(KeyGrant { name: "k1".into(), ..key(4) });
        assert_eq!(now.changed(&namesake), Err(ListChangeError::NameInUse("k1".into())));
        // The record outlasts a replacement.
        let now = now.changed(&Replace(list(&[3, 4]))).unwrap();
        let error = now.changed(&Replace(list(&[1, 2]))).unwrap_err().to_string();
        assert!(error.contains("k2 was revoked") && error.contains("k3 was added"), "{error}");
    }

    #[test]
    fn a5_no_single_key_opens_or_closes_a_cluster() {
        assert_eq!(list(&[]).changed(&Add(key(1))), Err(ListChangeError::NoKeys));
        assert_eq!(list(&[1]).changed(&revoke(1)), Err(ListChangeError::LastKey("k1".into())));
    }

    #[test]
    fn a6_a_reserved_name_is_refused_and_never_opens_a_list() {
        let under = MacKey::derive(&[1; 32]);
        for name in ["revoked:a:b", "added:a"] {
            let sole = AccessList::new(vec![KeyGrant { name: name.into(), ..key(1) }], Vec::new())
                .unwrap();
            assert!(
                AccessList::unseal(&sole.seal(&under, 1), &under).is_none_or(|it| !it.is_open())
            );
            assert_eq!(
                list(&[2]).changed(&Replace(sole)),
                Err(ListChangeError::Reserved(name.into()))
            );
        }
    }

    #[test]
    fn a3_a_new_key_displaces_the_oldest_revocation() {
        let full = list(&Vec::from_iter(1..=64));
        assert_eq!(full.changed(&Add(key(65))), Err(ListError::TooLarge.into()));
        let changes = [revoke(9), revoke(5), Add(key(65))];
        let now = changes.iter().fold(full, |list, change| list.changed(change).unwrap());
        assert_eq!([9, 5].map(|byte| now.is_revoked(key(byte).key.id())), [false, true]);
    }

    #[test]
    fn earlier_releases_keep_the_record_and_admit_no_revoked_key() {
        let (now, under) = (changed(), MacKey::derive(&[1; 32]));
        let sealed = now.seal(&under, 1);
        assert_eq!(AccessList::unseal(&sealed, &under).as_ref(), Some(&now));
        assert_eq!(AccessList::sealed_revocations(&sealed).revoked, now.revoked);
        assert_eq!(AccessList::outline(&sealed).unwrap().0.len(), 2);

        // They take each entry for a key.
        let earlier = AccessList::new(now.entries(&under, &[0; 16]), Vec::new()).unwrap();
        let mut names = Vec::from_iter(earlier.keys().iter().map(|one| one.name.as_str()));
        names.sort_unstable();
        assert_eq!(names, ["added:k3", "k1", &format!("revoked:{}:k2", key(2).key.id())]);
        assert_eq!(earlier.key(key(2).key.id()), None);
        assert_eq!(AccessList::unseal(&earlier.seal(&under, 2), &under), Some(now));
    }
}
