//! A persistent ordered map that maintains a hash of its contents, because the state is too large to hash for each
//! comparison of replicas.
//!
//! The hash is the wrapping sum of the hashes of the items, and so does not depend on the order of changes. This is
//! incremental multiset hashing by addition (Bellare and Micciancio 1997), without the protection against an adversary:
//! it has to detect errors of replicas, not attacks.

use super::hash::hash_of;
use super::packed_map::{Difference, PackedMap, differing};
use itertools::Either;
use serde::Serialize;
use std::ops::RangeBounds;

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

    pub(crate) fn set(&mut self, key: K, value: Option<V>) {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        };
    }

    pub(crate) fn extend(&mut self, items: impl Iterator<Item = (K, V)>) {
        let items: Vec<_> = items.collect();
        // The items from a Raft snapshot come in order and replace nothing.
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

    /// The start of the range must not be above its end.
    pub(crate) fn range(&self, range: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.map.range(range)
    }

    pub(crate) fn len(&self) -> usize {
        self.map.len()
    }

    /// The contribution of this map to the hash of the state.
    pub(crate) fn digest(&self) -> (u64, u128) {
        (self.map.len() as u64, self.sum)
    }

    /// O(n).
    pub(crate) fn sum_is_correct(&self) -> bool {
        self.sum == self.map.iter().fold(0, |sum, item| sum.wrapping_add(hash_of(&item)))
    }
}

impl<K: Ord + Clone + Serialize, V: Clone + Eq + Serialize> HashedMap<K, V> {
    /// The items that differ, in order, from the key `from` on. The comparison skips the memory that the maps share.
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

    /// As [`HashedMap::diff`], but if the sums show that a bug makes it miss a difference, all items are compared one
    /// by one.
    ///
    /// This is for writing a Raft snapshot. A missing difference would be noticed only when it is loaded, and by then
    /// the entries from which the tree could be rebuilt are purged.
    pub(crate) fn verified_diff<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = Difference<'a, K, V>> {
        if self.diff_is_complete(other) {
            Either::Left(self.diff(other, None))
        } else {
            Either::Right(differing(self.iter(), other.iter()))
        }
    }
}
