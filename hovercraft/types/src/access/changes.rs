//! Changes of single keys, and the record of them that a list carries (design HC16h).
//!
//! Only the sealed form of protocol level 8 holds the record.
//!
//! Invariants, which continue those of [`super`]:
//! - A3. A list records at most [`REVOCATIONS_MAX`] revocations. A further one displaces the oldest.
//! - A4. No change admits a key whose revocation is recorded. Only a revocation or an empty list removes an added key.
//! - A5. Adding or revoking a key never switches between a list with keys and one without.

use r2p2::signed::KeyId;
use thiserror::Error;

use super::encrypted::Outline;
use super::{AccessList, KeyGrant, ListError, NAME_MAX, REVOCATIONS_MAX, Right};

/// The record of a revoked key. It has no secret.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Revocation {
    /// The key's name.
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
        "the name of an added key must have 1 to {NAME_MAX} letters, digits, hyphens and underscores"
    )]
    Name,
    /// The key to add was revoked (A4).
    #[error("the key in this file was revoked. Choose another file with --output")]
    AddsRevoked,
    /// The new list contradicts the record (A4). The text names each key and its remedy.
    #[error("the file is outdated. {0}")]
    Outdated(String),
}

/// Checks the name of a key to add.
///
/// # Errors
///
/// [`ListChangeError::Name`].
pub fn check_added_name(name: &str) -> Result<(), ListChangeError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_valid = (1..=NAME_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    is_valid.then_some(()).ok_or(ListChangeError::Name)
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

    /// Whether it records an addition or a revocation.
    #[must_use]
    pub fn has_record(&self) -> bool {
        !self.added.is_empty() || !self.revoked.is_empty()
    }

    /// A list with only the revocations of a sealed list. They need no key, and are not authenticated.
    #[must_use]
    pub fn sealed_revocations(sealed: &[u8]) -> Self {
        let revoked = Outline::of(sealed).map(|it| it.revoked).unwrap_or_default();
        Self { revoked, ..Self::default() }
    }

    /// The list after a change. It is equal to this one if the change was already made.
    ///
    /// # Errors
    ///
    /// [`ListChangeError`].
    pub fn changed(&self, change: &ListChange) -> Result<Self, ListChangeError> {
        match change {
            ListChange::Replace(new) if new.is_open() => Ok(self.recorded_in(new.clone())),
            ListChange::Replace(new) => self.replaced(new),
            _ if self.keys.is_empty() => Err(ListChangeError::NoKeys),
            ListChange::Add(new) => self.with_key(new),
            ListChange::Revoke(id) => self.without_key(id),
        }
    }

    /// The list of a file, after the revocations that this list records, and its additions with these names. A key of
    /// the file displaces an added key with its name or ID. The result is open if no client is left.
    ///
    /// # Errors
    ///
    /// [`ListChangeError`] if the keys do not fit into a list.
    pub fn replayed_on(&self, file: &Self, additions: &[String]) -> Result<Self, ListChangeError> {
        let mut keys = file.keys.clone();
        keys.retain(|one| !self.is_revoked(one.key.id()));
        for added in self.added_keys().filter(|one| additions.contains(&one.name)) {
            if !keys.iter().any(|one| one.name == added.name || one.key.id() == added.key.id()) {
                keys.push(added.clone());
            }
        }
        Ok(self.recorded_in(Self::new(keys, file.addresses.clone())?))
    }

    fn added_keys(&self) -> impl Iterator<Item = &KeyGrant> {
        self.keys.iter().filter(|one| self.is_added(one.key.id()))
    }

    fn has_secret_of(&self, other: &KeyGrant) -> bool {
        self.key(other.key.id()).is_some_and(|one| one.key == other.key)
    }

    /// Gives `new` the record of this list.
    fn recorded_in(&self, new: Self) -> Self {
        let kept = self.added_keys().filter(|one| new.has_secret_of(one));
        Self { added: kept.map(|one| one.key.id()).collect(), revoked: self.revoked.clone(), ..new }
    }

    fn replaced(&self, new: &Self) -> Result<Self, ListChangeError> {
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
        Ok(self.recorded_in(new.clone()))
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
        let mut list = self.recorded_in(Self::new(keys, self.addresses.clone())?);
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
        if list.revoked.len() >= REVOCATIONS_MAX {
            list.revoked.remove(0);
        }
        list.revoked.push(Revocation { name: old.name, id: id.to_owned() });
        Ok(list)
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use r2p2::signed::ClientKey;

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
        let names = Vec::from_iter(now.keys().iter().map(|one| one.name.clone()));
        assert_eq!(now.replayed_on(&list(&[1, 2]), &names).as_ref(), Ok(&now));
        assert_eq!(now.replayed_on(&list(&[1, 2]), &[]).unwrap().keys(), [key(1)]);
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
    fn a4_revocations_outlast_an_open_list() {
        let open = changed().changed(&Replace(list(&[]))).unwrap();
        assert!(open.is_open());
        assert_matches!(open.changed(&Replace(list(&[2]))), Err(ListChangeError::Outdated(_)));
        assert_eq!(open.changed(&Replace(list(&[1]))).unwrap().keys(), [key(1)]);
    }

    #[test]
    fn a3_only_a_revocation_displaces_the_oldest_one() {
        let mut full = list(&Vec::from_iter(1..=64));
        assert_eq!(full.changed(&Add(key(65))), Err(ListError::TooLarge.into()));
        full.revoked =
            vec![Revocation { name: "old".into(), id: "0000".into() }; REVOCATIONS_MAX - 1];
        let now = full.changed(&revoke(9)).unwrap().changed(&Add(key(65))).unwrap();
        assert_eq!((now.keys.len(), now.revoked.len()), (64, REVOCATIONS_MAX));
        let now = now.changed(&revoke(5)).unwrap();
        assert_eq!(now.revoked.len(), REVOCATIONS_MAX);
        assert!([9, 5].iter().all(|&byte| now.is_revoked(key(byte).key.id())));
    }
}
