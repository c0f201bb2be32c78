//! A map in snapshots and in messages.

use core::ops::Bound;
use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Map;
use super::tree::NODE_LEN;
use crate::interface::{Shape, Types};
use crate::state::{Decoder, Deferred, Encoder, LoadError, Major, State, newest};

/// An insert moves the entries of a node, and the first write after a snapshot copies them.
const ENTRY_SIZE_MAX: usize = 2 << 10;

impl<K: State + Ord, V: State> State for Map<K, V> {
    const NEWEST: u16 = {
        assert!(
            size_of::<K>() + size_of::<V>() <= ENTRY_SIZE_MAX,
            "a key and a value of a `Map` may have 2 KiB inline. Put a large array into an `Arc`"
        );
        newest(&[K::NEWEST, V::NEWEST])
    };

    fn shape(types: &mut Types) -> Shape {
        Shape::Map { key: K::shape(types).into(), value: V::shape(types).into() }
    }

    fn save(&self, output: &mut Encoder) {
        output.head(Major::Map, self.len as u64);
        self.save_entries(output, |key, value, output| {
            key.save(output);
            value.save(output);
        });
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        let len = input.head(Major::Map, "a map")?;
        input.entries(len)
    }

    #[inline]
    fn commit(&mut self) {
        self.finish_write();
    }
}

type SaveEntry<K, V> = fn(&K, &V, &mut Encoder);

impl<K: State + Ord, V: State> Map<K, V> {
    pub(crate) fn save_entries(&self, output: &mut Encoder, save: SaveEntry<K, V>) {
        if self.len <= NODE_LEN {
            self.iter().for_each(|(key, value)| save(key, value, output));
        } else {
            output.defer(Unsaved { map: self.clone(), start: Bound::Unbounded, save });
        }
    }
}

/// The entries that a snapshot has yet to write.
struct Unsaved<K: State + Ord, V: State> {
    map: Map<K, V>,
    start: Bound<K>,
    save: SaveEntry<K, V>,
}

impl<K: State + Ord, V: State> Deferred for Unsaved<K, V> {
    fn save_next(&mut self, output: &mut Encoder) -> bool {
        for (key, value) in self.map.range((self.start.clone(), Bound::Unbounded)) {
            (self.save)(key, value, output);
            if output.is_full() {
                self.start = Bound::Excluded(key.clone());
                return true;
            }
        }
        false
    }
}

impl<K: State + Ord + Serialize, V: State + Serialize> Serialize for Map<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeMap as _;

        let mut map = serializer.serialize_map(Some(self.len))?;
        self.iter().try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de, K, V> Deserialize<'de> for Map<K, V>
where
    K: State + Ord + Deserialize<'de>,
    V: State + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::from_iter)
    }
}
