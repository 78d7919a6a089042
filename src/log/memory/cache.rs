//! The bytes of recent entries, so that Raft can replicate and apply them without reading the disk.
//!
//! Until an entry is durable, reads find it only here, so it must not be evicted. Durable entries are evicted lowest
//! index first.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Memory per entry in addition to its command and body: its place in the map, and the bookkeeping of two `Bytes`.
/// Measured with entries of 170 bytes.
const ENTRY_BYTES: usize = 200;
/// Without this limit, very many small entries would stay until they reach the limit of bytes, although they are rarely
/// read again.
const ENTRIES_MAX: usize = 32_768;

pub struct CachedEntry {
    pub serial: u64,
    pub command: Bytes,
    pub body: Bytes,
    pub durable: bool,
}

impl CachedEntry {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.command.len() + self.body.len()
    }
}

/// Recent entries by their index.
///
/// Caveat: a `Bytes` may be a slice of a larger buffer, and then keeps all of that buffer alive. The limit of bytes
/// counts only the slice.
pub struct Cache {
    entries: BTreeMap<u64, CachedEntry>,
    bytes: usize,
    bytes_max: usize,
}

impl Cache {
    pub fn new(bytes_max: usize) -> Cache {
        Cache { entries: BTreeMap::new(), bytes: 0, bytes_max }
    }

    pub fn insert(&mut self, index: u64, cached: CachedEntry) {
        self.bytes += cached.bytes();
        if let Some(old) = self.entries.insert(index, cached) {
            self.bytes -= old.bytes();
        }
        self.evict();
    }

    pub fn get(&self, index: u64) -> Option<&CachedEntry> {
        self.entries.get(&index)
    }

    /// Returns false, and changes nothing, if the entry with this serial was truncated or replaced meanwhile.
    pub fn set_durable(&mut self, index: u64, serial: u64) -> bool {
        match self.entries.get_mut(&index) {
            Some(cached) if cached.serial == serial => {
                cached.durable = true;
                true
            }
            _ => false,
        }
    }

    /// Remove all entries from `first` on, also queued ones.
    pub fn remove_from(&mut self, first: u64) {
        let removed = self.entries.split_off(&first);
        self.bytes -= removed.values().map(CachedEntry::bytes).sum::<usize>();
    }

    pub fn evict(&mut self) {
        while self.bytes > self.bytes_max || self.entries.len() > ENTRIES_MAX {
            match self.entries.first_entry() {
                Some(oldest) if oldest.get().durable => self.bytes -= oldest.remove().bytes(),
                _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_durable_entries_is_limited() {
        let mut cache = Cache::new(usize::MAX);
        for index in 0..ENTRIES_MAX as u64 + 2 {
            cache.insert(
                index,
                CachedEntry { serial: index, command: Bytes::new(), body: Bytes::new(), durable: false },
            );
        }
        assert!(cache.get(0).is_some(), "queued entries stay");
        (0..10).for_each(|index| assert!(cache.set_durable(index, index)));
        cache.evict();
        assert!(cache.get(1).is_none() && cache.get(2).is_some());
    }
}
