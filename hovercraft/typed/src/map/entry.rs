//! The place of one key in a map.
//!
//! Invariants:
//! - E1. The map of an [`OccupiedEntry`] has its key. The entry's borrow keeps it so.

use super::Map;
use crate::State;

impl<K: State + Ord, V: State> Map<K, V> {
    /// The place of a key, to insert a value if it has none.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { map: self, key }
    }

    /// The entry with the lowest key, to change or remove it.
    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        let key = self.first_key_value()?.0.clone();
        Some(OccupiedEntry { map: self, key })
    }

    /// The entry with the highest key, to change or remove it.
    pub fn last_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        let key = self.last_key_value()?.0.clone();
        Some(OccupiedEntry { map: self, key })
    }
}

/// The place of a key, from [`Map::entry`].
#[must_use]
pub struct Entry<'a, K: State + Ord, V: State> {
    map: &'a mut Map<K, V>,
    key: K,
}

impl<'a, K: State + Ord, V: State> Entry<'a, K, V> {
    /// The key in the map, or else the one that was given.
    #[must_use]
    pub fn key(&self) -> &K {
        self.map.get_key_value(&self.key).map_or(&self.key, |(stored, _)| stored)
    }

    /// Changes the key's value if it has one.
    pub fn and_modify(self, change: impl FnOnce(&mut V)) -> Self {
        if let Some(value) = self.map.get_mut(&self.key) {
            change(value);
        }
        self
    }

    /// The key's value, which is the result of `make` for the key if it had none.
    pub fn or_insert_with_key(self, make: impl FnOnce(&K) -> V) -> &'a mut V {
        self.map.get_or_insert(self.key, make)
    }

    /// The key's value, which is the result of `make` if it had none.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        self.or_insert_with_key(|_| make())
    }

    /// The key's value, which is `value` if it had none.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// The key's value, which is the default if it had none.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

/// An entry that exists, from [`Map::first_entry`] or [`Map::last_entry`].
pub struct OccupiedEntry<'a, K: State + Ord, V: State> {
    map: &'a mut Map<K, V>,
    key: K,
}

impl<'a, K: State + Ord, V: State> OccupiedEntry<'a, K, V> {
    /// The key.
    #[must_use]
    pub fn key(&self) -> &K {
        &self.key
    }

    /// The value.
    #[must_use]
    pub fn get(&self) -> &V {
        present(self.map.get(&self.key))
    }

    /// The value, to change it.
    pub fn get_mut(&mut self) -> &mut V {
        present(self.map.get_mut(&self.key))
    }

    /// The value, to change it for as long as the map is borrowed.
    #[must_use]
    pub fn into_mut(self) -> &'a mut V {
        present(self.map.get_mut(&self.key))
    }

    /// Sets the value, and returns the old one.
    pub fn insert(&mut self, value: V) -> V {
        core::mem::replace(self.get_mut(), value)
    }

    /// Removes the entry, and returns its value.
    pub fn remove(self) -> V {
        self.remove_entry().1
    }

    /// Removes the entry, and returns it.
    pub fn remove_entry(self) -> (K, V) {
        let value = present(self.map.remove(&self.key));
        (self.key, value)
    }
}

fn present<T>(value: Option<T>) -> T {
    value.unwrap_or_else(|| unreachable!("E1: the order of the keys is not consistent"))
}
