//! A bounded map whose entries expire.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// The limit is not meant to be reached: a typical map gets one short-lived entry for each reply, and a mount cannot
/// send so many replies before the first entries expire.
const ENTRIES_MAX: usize = 100_000;
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

pub struct Expiring<K, V> {
    entries: HashMap<K, (V, Instant)>,
    swept: Instant,
}

impl<K, V> Default for Expiring<K, V> {
    fn default() -> Self {
        Expiring { entries: HashMap::new(), swept: Instant::now() }
    }
}

impl<K: Hash + Eq, V> Expiring<K, V> {
    /// `false`: the map is full, and the value was not inserted.
    pub fn insert(&mut self, key: K, value: V, until: Instant) -> bool {
        let now = Instant::now();
        if now >= self.swept + SWEEP_INTERVAL {
            self.entries.retain(|_, (_, until)| *until > now);
            self.swept = now;
        }
        let fits = self.entries.len() < ENTRIES_MAX;
        if fits {
            self.entries.insert(key, (value, until));
        }
        fits
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.get_at(key, Instant::now())
    }

    pub(crate) fn get_at(&self, key: &K, now: Instant) -> Option<&V> {
        self.entries.get(key).filter(|(_, until)| *until > now).map(|(value, _)| value)
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.entries.remove(key).filter(|(_, until)| *until > Instant::now()).map(|(value, _)| value)
    }

    /// Remove these keys, or all keys if `keys` is `None`. Returns the removed values that had not expired.
    pub fn take(&mut self, keys: Option<&[K]>) -> Vec<V> {
        let now = Instant::now();
        match keys {
            Some(keys) => keys.iter().filter_map(|key| self.remove(key)).collect(),
            None => {
                let unexpired = self.entries.drain().filter(|(_, (_, until))| *until > now);
                unexpired.map(|(_, (value, _))| value).collect()
            }
        }
    }
}
