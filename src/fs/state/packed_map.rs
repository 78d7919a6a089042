//! A persistent ordered map for millions of small items.
//!
//! An [`OrdMap`] alone would waste memory: ascending keys, such as inode numbers, cookies and log indexes, leave every
//! node of its B-tree half empty. So this map stores neighbouring items together in a *run*, a sorted vector whose
//! capacity follows its length, and only the runs are in an `OrdMap`. Runs also let the map load sorted items without a
//! search for each one.
//!
//! Decision: short runs are not merged. A run with one item takes about as much memory as an item in the emptiest node
//! of an `OrdMap`. Cost: after most items were removed, the remaining ones take more memory until the next start.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use itertools::{EitherOrBoth, Itertools};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeBounds;
use std::sync::Arc;

/// The first change after a clone copies a whole run, and longer runs would save little memory.
pub(crate) const RUN_ITEMS_MAX: usize = 32;

type Run<K, V> = Arc<Vec<(K, V)>>;

#[derive(Clone)]
pub(crate) struct PackedMap<K, V> {
    /// Each run is sorted and not empty, and is stored under a *run key*. The keys of its items are at or above that
    /// run key, and below the next run key. A run keeps its run key when its first item is removed.
    runs: OrdMap<K, Run<K, V>>,
    len: usize,
}

impl<K, V> Default for PackedMap<K, V> {
    fn default() -> Self {
        PackedMap { runs: OrdMap::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> PackedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let (_, run) = self.run_of(key)?;
        run.get(search(run, key).ok()?).map(|(_, value)| value)
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.runs.values().flat_map(|run| run.iter()).map(|(key, value)| (key, value))
    }

    pub(crate) fn range(&self, range: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        // The run that contains the start of the range may have a lower run key.
        let start = match range.start_bound() {
            Included(key) | Excluded(key) => self.run_of(key).map_or(Unbounded, |(run_key, _)| Included(run_key)),
            Unbounded => Unbounded,
        };
        let runs = self.runs.range::<_, K>((start, range.end_bound()));
        runs.flat_map(move |(_, run)| within(run, &range)).map(|(key, value)| (key, value))
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let run_key = match self.run_of(&key) {
            Some((run_key, _)) => run_key.clone(),
            // The key is below all runs, so the item will begin the first run.
            None => self.lower_first_key(key.clone()),
        };
        // Neither `?` in this function can return: the run and the position in it were just found.
        let run = self.runs.get_mut(&run_key)?;

        match search(run, &key) {
            Ok(position) => {
                let (_, old) = writable(run).get_mut(position)?;
                Some(std::mem::replace(old, value))
            }
            Err(position) if run.len() < RUN_ITEMS_MAX => {
                writable_with_space(run, 1).insert(position, (key, value));
                self.len = self.len.saturating_add(1);
                None
            }
            Err(_) => {
                let (lower, upper) = run.split_at(RUN_ITEMS_MAX / 2);
                let upper = upper.to_vec();
                *run = Arc::new(lower.to_vec());
                self.add_run(upper);
                self.insert(key, value)
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (run_key, run) = self.run_of(key)?;
        let position = search(run, key).ok()?;
        let run_key = run_key.clone();

        let run = writable(self.runs.get_mut(&run_key)?);
        let (_, value) = run.remove(position);
        if run.is_empty() {
            self.runs.remove(&run_key);
        }
        self.len = self.len.saturating_sub(1);
        Some(value)
    }

    /// Whether these items are in order, without equal keys, and above all items of the map.
    pub(crate) fn can_append(&self, items: &[(K, V)]) -> bool {
        let last = self.runs.get_max().and_then(|(_, run)| run.last());
        last.into_iter().chain(items).is_sorted_by(|(a, _), (b, _)| a < b)
    }

    /// Much faster than single insertions if the map [can append](Self::can_append) the items.
    pub(crate) fn extend(&mut self, items: impl IntoIterator<Item = (K, V)>) {
        let mut items = items.into_iter().peekable();
        while items.peek().is_some() {
            let mut run = Vec::with_capacity(RUN_ITEMS_MAX);
            run.extend(items.by_ref().take(RUN_ITEMS_MAX));
            if self.can_append(&run) {
                self.len = self.len.saturating_add(run.len());
                self.add_run(run);
            } else {
                for (key, value) in run {
                    self.insert(key, value);
                }
            }
        }
    }

    /// The run to which a key belongs, with its run key. The last run is tried first, because a search of the `OrdMap`
    /// allocates memory, and new items usually belong there.
    fn run_of(&self, key: &K) -> Option<(&K, &Run<K, V>)> {
        match self.runs.get_max()? {
            (last_run_key, run) if last_run_key <= key => Some((last_run_key, run)),
            _ => self.runs.get_prev(key),
        }
    }

    /// Make this lower key the run key of the first run, and return the key. In an empty map this adds an empty run,
    /// which the caller must fill.
    fn lower_first_key(&mut self, key: K) -> K {
        let first = self.runs.get_min().map(|(first, _)| first.clone());
        let run = first.and_then(|first| self.runs.remove(&first)).unwrap_or_default();
        self.runs.insert(key.clone(), run);
        key
    }

    fn add_run(&mut self, run: Vec<(K, V)>) {
        if let Some((first, _)) = run.first() {
            self.runs.insert(first.clone(), Arc::new(run));
        }
    }
}

/// A key, its value in the first of two compared maps, and its value in the second.
pub(crate) type Difference<'a, K, V> = (&'a K, Option<&'a V>, Option<&'a V>);

impl<K: Ord + Clone, V: Clone + Eq> PackedMap<K, V> {
    /// The items that differ, in order, from a key on. The work grows with the runs that the maps do not share.
    pub(crate) fn diff<'a>(&'a self, other: &'a Self, from: Option<K>) -> impl Iterator<Item = Difference<'a, K, V>> {
        differing(self.unshared(other, from.clone()), other.unshared(self, from))
    }

    /// The items in those runs of this map that `other` lacks or has changed, from a key on.
    fn unshared<'a>(&'a self, other: &'a Self, from: Option<K>) -> impl Iterator<Item = (&'a K, &'a V)> {
        let range = (from.map_or(Unbounded, Included), Unbounded);
        // The difference leads from this map to `other`: a removed run is only here, and an added run only there.
        let items = self.runs.diff(&other.runs).flat_map(move |difference| match difference {
            DiffItem::Remove(_, run) | DiffItem::Update { old: (_, run), .. } => within(run, &range),
            DiffItem::Add(..) => &[],
        });
        items.map(|(key, value)| (key, value))
    }
}

/// The items that differ between two sorted lists.
pub(crate) fn differing<'a, K: Ord + 'a, V: Eq + 'a>(
    one: impl Iterator<Item = (&'a K, &'a V)>,
    other: impl Iterator<Item = (&'a K, &'a V)>,
) -> impl Iterator<Item = Difference<'a, K, V>> {
    one.merge_join_by(other, |(a, _), (b, _)| a.cmp(b)).filter_map(|pair| match pair {
        EitherOrBoth::Left((key, value)) => Some((key, Some(value), None)),
        EitherOrBoth::Right((key, value)) => Some((key, None, Some(value))),
        EitherOrBoth::Both((key, first), (_, second)) => (first != second).then_some((key, Some(first), Some(second))),
    })
}

/// The items may be in any order. Of items with equal keys, any one remains.
impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for PackedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(items: I) -> Self {
        let mut items: Vec<_> = items.into_iter().collect();
        items.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        let mut map = PackedMap::default();
        map.extend(items);
        map
    }
}

/// Maps with equal items are equal, wherever their runs begin.
impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for PackedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

/// The run is copied first if a clone of the map shares it.
fn writable<K: Clone, V: Clone>(run: &mut Run<K, V>) -> &mut Vec<(K, V)> {
    writable_with_space(run, 0)
}

/// As [`writable`], with space for `more` items. The capacity becomes the smallest power of two that suffices, because
/// allocations of many different sizes leave gaps in the heap.
fn writable_with_space<K: Clone, V: Clone>(run: &mut Run<K, V>, more: usize) -> &mut Vec<(K, V)> {
    let capacity = run.len().saturating_add(more).next_power_of_two();
    let is_shared = Arc::get_mut(run).is_none();
    if is_shared || run.capacity() != capacity {
        let mut copy = Vec::with_capacity(capacity);
        copy.extend_from_slice(run);
        *run = Arc::new(copy);
    }
    // The run is no longer shared, so this call copies nothing.
    Arc::make_mut(run)
}

fn search<K: Ord, V>(run: &[(K, V)], key: &K) -> Result<usize, usize> {
    run.binary_search_by(|(other, _)| other.cmp(key))
}

fn within<'a, K: Ord, V>(run: &'a [(K, V)], range: &impl RangeBounds<K>) -> &'a [(K, V)] {
    let from_start = (range.start_bound(), Unbounded);
    let up_to_end = (Unbounded, range.end_bound());
    let from = run.partition_point(|(key, _)| !from_start.contains(key));
    let to = run.partition_point(|(key, _)| up_to_end.contains(key));
    run.get(from..to).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const KEYS: u32 = 3000;

    fn compare(map: &PackedMap<u32, u32>, model: &BTreeMap<u32, u32>) {
        assert!(map.iter().eq(model) && map.len() == model.len());
        assert!(map.runs.values().all(|run| !run.is_empty() && run.capacity() <= RUN_ITEMS_MAX));
    }

    fn compare_range(map: &PackedMap<u32, u32>, model: &BTreeMap<u32, u32>, random: &mut fastrand::Rng) {
        let from = random.u32(..KEYS);
        let to = from.saturating_add(random.u32(..100));
        let mut bound = |key| random.choice([Included(key), Excluded(key), Unbounded]).unwrap_or(Unbounded);
        let range = (bound(from), bound(to));
        let expected = || model.iter().filter(|(key, _)| range.contains(*key));
        assert!(map.range(range).take(150).eq(expected().take(150)), "{range:?}");
        assert!(map.range(range).rev().take(150).eq(expected().rev().take(150)), "{range:?}");
    }

    #[test]
    fn it_behaves_like_an_ordinary_map_and_its_clones_do_not_change() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut map, mut model) = (PackedMap::default(), BTreeMap::new());
        // The map grows, becomes almost empty, and grows again.
        for insertions in [90, 50, 0, 0, 0, 10, 90] {
            let before = (map.clone(), model.clone());
            for value in 0..2 * KEYS {
                let key = random.u32(..KEYS);
                assert_eq!(map.get(&key), model.get(&key));
                match random.u32(..100) < insertions {
                    true => assert_eq!(map.insert(key, value), model.insert(key, value)),
                    false => assert_eq!(map.remove(&key), model.remove(&key)),
                }
                if value.is_multiple_of(10) {
                    compare_range(&map, &model, &mut random);
                }
                if value.is_power_of_two() {
                    let pairs = (key..KEYS).map(|key| (key, before.1.get(&key), model.get(&key)));
                    let found = before.0.diff(&map, Some(key)).map(|(key, old, new)| (*key, old, new));
                    assert!(found.eq(pairs.filter(|(_, old, new)| old != new)), "after {value} changes");
                }
            }
            compare(&map, &model);
            compare(&before.0, &before.1);
        }
    }

    #[test]
    fn memory_follows_the_number_of_items() {
        let capacity = |map: &PackedMap<u32, ()>| map.runs.values().map(|run| run.capacity()).sum::<usize>();
        let mut map = PackedMap::default();
        (0..KEYS).for_each(|key| assert!(map.insert(key, ()).is_none()));
        assert!(capacity(&map) < map.len().saturating_add(RUN_ITEMS_MAX));
        (0..KEYS).filter(|key| !key.is_multiple_of(20)).for_each(|key| assert!(map.remove(&key).is_some()));
        assert!(capacity(&map) <= map.len().saturating_mul(2));
    }

    #[test]
    fn it_is_extended_by_items_in_any_order() {
        let (mut map, mut model) = (PackedMap::default(), BTreeMap::new());
        let batches: [Vec<u32>; 6] =
            [vec![], (100..200).collect(), (199..300).collect(), (0..150).rev().collect(), vec![400, 400], vec![500]];
        for (value, keys) in (0..).zip(batches) {
            map.extend(keys.iter().map(|key| (*key, value)));
            model.extend(keys.iter().map(|key| (*key, value)));
            compare(&map, &model);
        }
    }
}
