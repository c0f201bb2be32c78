//! An ordered copy-on-write set.

use core::borrow::Borrow;
use core::ops::RangeBounds;
use core::{fmt, iter};

use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::map::{Iter, Map};
use crate::state::{Decoder, Encoder, LoadError, State};

/// An ordered set for a replicated state. Its methods are those of `BTreeSet`, and it is cloned like a [`Map`].
#[derive(Clone, Eq, PartialEq)]
pub struct Set<K: State + Ord>(Map<K, ()>);

impl<K: State + Ord> Set<K> {
    /// An empty set. It does not allocate.
    #[must_use]
    pub fn new() -> Self {
        Self(Map::new())
    }

    /// The number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set has no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set has this value.
    pub fn contains<Q: Ord + ?Sized>(&self, value: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.contains_key(value)
    }

    /// Adds a value. Returns whether it is new.
    pub fn insert(&mut self, value: K) -> bool {
        self.0.insert(value, ()).is_none()
    }

    /// Removes a value. Returns whether the set had it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, value: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.remove(value).is_some()
    }

    /// The lowest value.
    #[must_use]
    pub fn first(&self) -> Option<&K> {
        self.iter().next()
    }

    /// The highest value.
    #[must_use]
    pub fn last(&self) -> Option<&K> {
        self.iter().next_back()
    }

    /// Removes the lowest value.
    pub fn pop_first(&mut self) -> Option<K> {
        self.0.pop_first().map(|(value, ())| value)
    }

    /// Removes the highest value.
    pub fn pop_last(&mut self) -> Option<K> {
        self.0.pop_last().map(|(value, ())| value)
    }

    /// Removes all values.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Removes the values for which `keep` returns `false`.
    pub fn retain(&mut self, mut keep: impl FnMut(&K) -> bool) {
        self.0.retain(|value, ()| keep(value));
    }

    /// The values in ascending order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &K> {
        self.0.keys()
    }

    /// The values in this range.
    pub fn range<'a, Q: Ord + ?Sized + 'a>(
        &'a self,
        range: impl RangeBounds<Q> + 'a,
    ) -> impl DoubleEndedIterator<Item = &'a K>
    where
        K: Borrow<Q>,
    {
        self.0.range(range).map(|(value, ())| value)
    }
}

impl<K: State + Ord> State for Set<K> {
    const NEWEST: u16 = Map::<K, ()>::NEWEST;

    fn save(&self, output: &mut Encoder) {
        output.array(self.len());
        self.0.save_entries(output, |value, (), output| value.save(output));
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        let len = input.array()?;
        input.keys(len)
    }

    #[inline]
    fn commit(&mut self) {
        self.0.commit();
    }
}

impl<K: State + Ord> Default for Set<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: State + Ord + fmt::Debug> fmt::Debug for Set<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self).finish()
    }
}

impl<K: State + Ord> Extend<K> for Set<K> {
    fn extend<I: IntoIterator<Item = K>>(&mut self, values: I) {
        self.0.extend(values.into_iter().map(|value| (value, ())));
    }
}

impl<K: State + Ord> FromIterator<K> for Set<K> {
    fn from_iter<I: IntoIterator<Item = K>>(values: I) -> Self {
        Self(values.into_iter().map(|value| (value, ())).collect())
    }
}

impl<'a, K: State + Ord> IntoIterator for &'a Set<K> {
    type Item = &'a K;
    type IntoIter = iter::Map<Iter<'a, K, ()>, fn((&'a K, &'a ())) -> &'a K>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter().map(|(value, ())| value)
    }
}

impl<K: State + Ord + Serialize> Serialize for Set<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut sequence = serializer.serialize_seq(Some(self.len()))?;
        self.iter().try_for_each(|value| sequence.serialize_element(value))?;
        sequence.end()
    }
}

impl<'de, K: State + Ord + Deserialize<'de>> Deserialize<'de> for Set<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from_iter)
    }
}
