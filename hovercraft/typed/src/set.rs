//! An ordered copy-on-write set.
//!
//! It is a [`Map`] without values, and has the same invariants. Of two equal values, a method yields the one in `self`.

#[cfg(test)]
mod tests;

use core::borrow::Borrow;
use core::cmp::Ordering;
use core::ops::RangeBounds;
use core::{fmt, iter};

use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::interface::{Shape, Types};
use crate::map::{IntoIter, Iter, Map};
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

    /// The value in the set that equals this one.
    pub fn get<Q: Ord + ?Sized>(&self, value: &Q) -> Option<&K>
    where
        K: Borrow<Q>,
    {
        self.0.get_key_value(value).map(|(stored, ())| stored)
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

    /// Removes the value that equals this one, and returns it.
    pub fn take<Q: Ord + ?Sized>(&mut self, value: &Q) -> Option<K>
    where
        K: Borrow<Q>,
    {
        self.0.remove_entry(value).map(|(stored, ())| stored)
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

    /// Removes and yields the values in this range for which `extract` returns `true`, in ascending order.
    ///
    /// The values that the iterator has not reached stay.
    pub fn extract_if(
        &mut self,
        range: impl RangeBounds<K>,
        mut extract: impl FnMut(&K) -> bool,
    ) -> impl Iterator<Item = K> {
        self.0.extract_if(range, move |value, ()| extract(value)).map(|(value, ())| value)
    }

    /// Removes the values from this one on, and returns them. The cost follows the size of the smaller part.
    pub fn split_off<Q: Ord + ?Sized>(&mut self, value: &Q) -> Self
    where
        K: Borrow<Q>,
    {
        Self(self.0.split_off(value))
    }

    /// Moves all values of `other` into this set. The cost follows the size of the smaller set.
    pub fn append(&mut self, other: &mut Self) {
        self.0.append(&mut other.0);
    }

    /// The values in ascending order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &K> + ExactSizeIterator {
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

    /// The values that both sets have, in ascending order. The cost follows the size of the smaller set.
    pub fn intersection<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a K> {
        let is_smaller = self.len() <= other.len();
        let smaller = if is_smaller { self } else { other };
        smaller.iter().filter_map(move |value| {
            if is_smaller { other.contains(value).then_some(value) } else { self.get(value) }
        })
    }

    /// The values that `other` lacks, in ascending order.
    pub fn difference<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a K> {
        self.iter().filter(|value| !other.contains(*value))
    }

    /// The values that either set has, in ascending order.
    pub fn union<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a K> {
        self.pairs(other).filter_map(|(ours, theirs)| ours.or(theirs))
    }

    /// The values that exactly one of the sets has, in ascending order.
    pub fn symmetric_difference<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a K> {
        self.pairs(other).filter_map(|(ours, theirs)| ours.xor(theirs))
    }

    /// Whether `other` has all values of this set.
    #[must_use]
    pub fn is_subset(&self, other: &Self) -> bool {
        self.len() <= other.len() && self.difference(other).next().is_none()
    }

    /// Whether this set has all values of `other`.
    #[must_use]
    pub fn is_superset(&self, other: &Self) -> bool {
        other.is_subset(self)
    }

    /// Whether the sets have no value in common.
    #[must_use]
    pub fn is_disjoint(&self, other: &Self) -> bool {
        self.intersection(other).next().is_none()
    }

    /// Each value of the union in ascending order, as this set and as `other` have it.
    fn pairs<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a K>, Option<&'a K>)> {
        let mut ours = self.iter().peekable();
        let mut theirs = other.iter().peekable();
        iter::from_fn(move || {
            let order = match (ours.peek(), theirs.peek()) {
                (Some(our_value), Some(their_value)) => our_value.cmp(their_value),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return None,
            };
            Some((ours.next_if(|_| order.is_le()), theirs.next_if(|_| order.is_ge())))
        })
    }
}

impl<K: State + Ord> State for Set<K> {
    const NEWEST: u16 = Map::<K, ()>::NEWEST;

    fn shape(types: &mut Types) -> Shape {
        Shape::Set(K::shape(types).into())
    }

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

impl<K: State + Ord, const N: usize> From<[K; N]> for Set<K> {
    fn from(values: [K; N]) -> Self {
        Self::from_iter(values)
    }
}

impl<K: State + Ord> IntoIterator for Set<K> {
    type Item = K;
    type IntoIter = iter::Map<IntoIter<K, ()>, fn((K, ())) -> K>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter().map(|(value, ())| value)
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
