//! The cluster keys that a node keeps for itself, and how they relate to its key file (design HC13).
//!
//! Invariants:
//! - K1. A retired key is never used again. A key file that has one is stale, and is ignored.
//! - K2. During a rotation, a key file with only that rotation's keys never takes the node back a step. At a start, it
//!   drops no key either, because the log may need it.
//! - K3. Any other key file decides, so a rotation by hand works as it does on a node without a keyring.
//! - K4. A node takes part in one rotation at a time. Each change can be repeated.

use core::fmt;

use hovercraft::wire::{ClusterKeys, KeyCheck};

use super::{Action, Goal};

/// A node's cluster keys and their history.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Keyring {
    keys: ClusterKeys,
    /// The key that an unfinished rotation leads to.
    target: Option<KeyCheck>,
    /// It is never shortened, because a read-only key file keeps the oldest key.
    retired: Vec<KeyCheck>,
    /// The first key that a reload has made the second one. It is not stored.
    demoted: Option<KeyCheck>,
}

/// What the tool tells a node. It has no `Debug`, because it can hold a key.
#[derive(Clone)]
#[non_exhaustive]
pub struct Change {
    pub action: Action,
    pub goal: Goal,
    /// The goal's key. Only [`Action::Accept`] needs it.
    pub secret: Option<[u8; 32]>,
    /// The keys that other nodes have retired. [`Action::Drop`] retires them too.
    pub retired: Vec<KeyCheck>,
}

impl Change {
    pub fn new(action: Action, goal: Goal, secret: Option<[u8; 32]>) -> Self {
        Self { action, goal, secret, retired: Vec::new() }
    }
}

/// Why a node refuses a [`Change`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum ChangeError {
    Retired(KeyCheck),
    /// The node has this key of another rotation.
    OtherKey(KeyCheck),
    /// The node lacks this key, or does not send with it yet.
    Skipped(KeyCheck),
    /// The state still needs this key.
    InUse(KeyCheck),
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Retired(key) => write!(f, "the key {key} is retired"),
            Self::OtherKey(key) => write!(f, "the node has the key {key} of another rotation"),
            Self::Skipped(key) => write!(f, "the node has missed a step towards the key {key}"),
            Self::InUse(key) => write!(f, "the node's state still needs the key {key}"),
        }
    }
}

/// What a reload does with a key file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Reload {
    /// The file decides.
    Take,
    /// The file is outdated, and has nothing new.
    Ignore,
    /// The file has a new key beside this retired one.
    Refuse(KeyCheck),
}

fn checks(keys: &ClusterKeys) -> impl Iterator<Item = KeyCheck> {
    [keys.first()].into_iter().chain(keys.second()).map(KeyCheck::of)
}

impl Keyring {
    /// The keyring of a node that has only its key file.
    pub fn new(keys: ClusterKeys) -> Self {
        Self::stored(keys, None, Vec::new())
    }

    pub fn stored(keys: ClusterKeys, target: Option<KeyCheck>, retired: Vec<KeyCheck>) -> Self {
        Self { keys, target, retired, demoted: None }
    }

    pub fn keys(&self) -> &ClusterKeys {
        &self.keys
    }

    pub fn target(&self) -> Option<KeyCheck> {
        self.target
    }

    pub fn retired(&self) -> &[KeyCheck] {
        &self.retired
    }

    fn holds(&self, key: KeyCheck) -> bool {
        checks(&self.keys).any(|held| held == key)
    }

    fn is_of_rotation(&self, file: &ClusterKeys) -> bool {
        self.target.is_some() && checks(file).all(|key| self.holds(key))
    }

    fn listing(&self, first: &[u8; 32], second: Option<&[u8; 32]>) -> ClusterKeys {
        ClusterKeys::listed(Some(*first), second.map(|key| Some(*key)), self.keys.encryption())
    }

    /// The same keys, with `key` first.
    fn sending(&self, key: KeyCheck) -> ClusterKeys {
        match self.keys.second().filter(|second| KeyCheck::of(second) == key) {
            Some(second) => self.listing(second, Some(self.keys.first())),
            None => self.keys.clone(),
        }
    }

    /// The keyring of a node that starts with this one stored, and with this key file.
    #[must_use]
    pub fn at_start(self, file: &ClusterKeys) -> Self {
        match self.on_reload(file) {
            Reload::Take if self.is_of_rotation(file) => {
                Self { keys: self.sending(KeyCheck::of(file.first())), ..self } // K2
            }
            Reload::Take => Self { keys: file.clone(), target: None, ..self }, // K3
            _ => self,
        }
    }

    pub fn on_reload(&self, file: &ClusterKeys) -> Reload {
        let is_known = |key| self.holds(key) || self.retired.contains(&key);
        let is_behind = self.target != Some(KeyCheck::of(file.first()));
        match checks(file).find(|key| self.retired.contains(key)) {
            Some(retired) if !checks(file).all(is_known) => Reload::Refuse(retired),
            Some(_) => Reload::Ignore, // K1
            None if self.is_of_rotation(file) && is_behind => Reload::Ignore, // K2
            None => Reload::Take,
        }
    }

    /// The keyring after a reload has taken this file.
    #[must_use]
    pub fn reloaded(&self, file: &ClusterKeys) -> Self {
        let mut next = Self { keys: file.clone(), ..self.clone() };
        if !self.is_of_rotation(file) {
            next.target = None;
            // K3: a node that has never retired a key lets a file bring any key back.
            let dropped = self.demoted.filter(|&key| !next.holds(key) && !self.retired.is_empty());
            next.retired.extend(dropped);
            let first =
                (self.keys.first() != file.first()).then_some(KeyCheck::of(self.keys.first()));
            next.demoted = first.or(self.demoted).filter(|&key| next.holds(key));
        } else if file.second().is_none() {
            next.retired.extend(checks(&self.keys).filter(|&key| Some(key) != self.target));
            next.target = None;
        }
        next
    }

    /// The keyring after a change (K4). `is_rewrapped` says whether the state needs only the first key.
    pub fn changed(&self, change: &Change, is_rewrapped: bool) -> Result<Self, ChangeError> {
        let Goal { key, old } = change.goal;
        if self.retired.contains(&key) {
            return Err(ChangeError::Retired(key));
        }
        let other = checks(&self.keys).filter(|&held| held != key);
        let other = Vec::from_iter(other);
        if let Some(&foreign) = other.iter().find(|&&held| old.is_some_and(|old| held != old)) {
            return Err(ChangeError::OtherKey(foreign));
        }
        let (first, mut retired) = (self.keys.first(), self.retired.clone());
        let secret = change.secret.filter(|secret| old.is_some() && KeyCheck::of(secret) == key);
        let keys = match (change.action, secret) {
            (Action::Accept, _) if self.holds(key) => self.keys.clone(),
            (Action::Accept, Some(secret)) => self.listing(first, Some(&secret)),
            (Action::Send, _) if self.holds(key) => self.sending(key),
            (Action::Drop, _) if KeyCheck::of(first) == key => {
                if let Some(&second) = other.first().filter(|_| !is_rewrapped) {
                    return Err(ChangeError::InUse(second));
                }
                let dropped = other.first().copied().or(old);
                for &it in change.retired.iter().chain(&dropped) {
                    if it != key && !retired.contains(&it) {
                        retired.push(it);
                    }
                }
                self.listing(first, None)
            }
            _ => return Err(ChangeError::Skipped(key)),
        };
        let target = keys.second().map(|_| key);
        Ok(Self::stored(keys, target, retired))
    }
}
