//! A persistent ordered map that maintains a hash of its contents.
//!
//! Replicas compare hashes of their states to detect errors. The state is too large to hash for each comparison, so
//! each of its maps updates its own hash with every change.
//!
//! The hash is the wrapping sum of the hashes of the items. It does not depend on the order of changes, and an
//! insertion or removal hashes one or two items. This is incremental multiset hashing by addition (Bellare and
//! Micciancio 1997), without the protection against an adversary: it has to detect errors of replicas, not attacks.
//!
//! A clone shares all data with its original. Changes of one do not affect the other.

use super::hash::hash_of;
use super::packed_map::{Difference, PackedMap, differing};
use itertools::Either;
use serde::Serialize;
use std::ops::RangeBounds;

/// `sum` is always the wrapping sum of the hashes of all items. That is invariant I11 in the list at
/// [`State`](super::State).
#[derive(Clone)]
pub(crate) struct HashedMap<K, V> {
    map: PackedMap<K, V>,
    sum: u128,
}

impl<K, V> Default for HashedMap<K, V> {
    fn default() -> Self {
        HashedMap { map: PackedMap::default(), sum: 0 }
    }
}

impl<K: Ord + Clone + Serialize, V: Clone + Serialize> HashedMap<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.map.get(key)
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.map.contains_key(key)
    }

    /// Insert an item. Returns the value that it replaced.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.sum = self.sum.wrapping_add(hash_of(&(&key, &value)));
        let old = self.map.insert(key.clone(), value);
        if let Some(old) = &old {
            self.sum = self.sum.wrapping_sub(hash_of(&(&key, old)));
        }
        old
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let old = self.map.remove(key)?;
        self.sum = self.sum.wrapping_sub(hash_of(&(key, &old)));
        Some(old)
    }

    /// Insert an item, or remove it if `value` is `None`.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        };
    }

    /// Insert many items.
    pub(crate) fn extend(&mut self, items: impl Iterator<Item = (K, V)>) {
        let items: Vec<_> = items.collect();
        // The items from a Raft snapshot come in order and replace nothing. So no old hash has to be subtracted, and
        // the map can take the items all at once.
        if self.map.can_append(&items) {
            self.sum = items.iter().fold(self.sum, |sum, item| sum.wrapping_add(hash_of(item)));
            self.map.extend(items);
        } else {
            for (key, value) in items {
                self.insert(key, value);
            }
        }
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.map.iter()
    }

    /// The items in a range of keys, in order. The start of the range must not be above its end.
    pub(crate) fn range(&self, range: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.map.range(range)
    }

    pub(crate) fn len(&self) -> usize {
        self.map.len()
    }

    /// The contribution of this map to the hash of the state: the number of items, and the sum of their hashes.
    pub(crate) fn digest(&self) -> (u64, u128) {
        (self.map.len() as u64, self.sum)
    }

    /// Whether `sum` is correct. O(n).
    pub(crate) fn sum_is_correct(&self) -> bool {
        self.sum == self.map.iter().fold(0, |sum, item| sum.wrapping_add(hash_of(&item)))
    }
}

impl<K: Ord + Clone + Serialize, V: Clone + Eq + Serialize> HashedMap<K, V> {
    /// The items that differ between the two maps, in order, from the key `from` on. Each difference is a key, its
    /// value in this map, and its value in `other`. The comparison is fast, because it skips the memory that the maps
    /// share.
    pub(crate) fn diff<'a>(&'a self, other: &'a Self, from: Option<K>) -> impl Iterator<Item = Difference<'a, K, V>> {
        self.map.diff(&other.map, from)
    }

    /// Whether [`HashedMap::diff`] finds all differences: applying them to the sum of this map must give the sum of
    /// `other`.
    pub(crate) fn diff_is_complete(&self, other: &Self) -> bool {
        let hash = |key, value: Option<&V>| value.map_or(0, |value| hash_of(&(key, value)));
        let mut sum = self.sum;
        for (key, own_value, other_value) in self.diff(other, None) {
            sum = sum.wrapping_sub(hash(key, own_value)).wrapping_add(hash(key, other_value));
        }
        sum == other.sum
    }

    /// As [`HashedMap::diff`], but for the case that this fast comparison has a bug: if the sums show that it misses a
    /// difference, all items are compared one by one instead.
    ///
    /// This is for writing a Raft snapshot, which stores each snapshot of the tree as its differences from a newer
    /// tree. A missing difference would be noticed only when the Raft snapshot is loaded. By then, the entries from
    /// which the tree could be rebuilt are purged.
    pub(crate) fn verified_diff<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = Difference<'a, K, V>> {
        if self.diff_is_complete(other) {
            Either::Left(self.diff(other, None))
        } else {
            Either::Right(differing(self.iter(), other.iter()))
        }
    }
}
