//! Whether the name of a directory is busy and stable enough for the kernel to [cache](crate::kernel_cache::names) it.

use super::known::{KernelInode, NameUse};
use keelfs_fs::{Ino, Name};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A name is busy after so many lookups, each within this time of the last. `rm -r` makes fewer for each directory.
const BUSY_LOOKUPS: u32 = 5;
const BUSY_INTERVAL: Duration = Duration::from_millis(25);
/// A late reply with the former name would move the directory back in the kernel, where the time of the new name could
/// then make the former one valid. No thread is so late.
const STABLE_TIME: Duration = Duration::from_secs(60);

impl KernelInode {
    /// A lookup has found the directory at this name.
    pub fn note_lookup(&mut self, parent: Ino, name: &Name) {
        let hash = xxh3_64_with_seed(name.as_bytes(), parent.0);
        let now = self.now;
        let used = self.name.get_or_insert_default();
        match used.last_lookup {
            Some(_) if used.hash != hash => used.moved = Some(now),
            Some(last) if now < last + BUSY_INTERVAL => used.lookups = used.lookups.saturating_add(1),
            _ => used.lookups = 1,
        }
        used.hash = hash;
        used.last_lookup = Some(now);
    }

    /// This mount has tried to rename or remove the directory.
    pub fn note_rename(&mut self) {
        self.name.get_or_insert_default().moved = Some(self.now);
    }

    pub fn has_moved_lately(&self) -> bool {
        self.name.as_ref().and_then(|used| used.moved).is_some_and(|moved| self.now < moved + STABLE_TIME)
    }

    pub fn has_busy_stable_name(&self) -> bool {
        let is_busy = |used: &NameUse| used.lookups >= BUSY_LOOKUPS;
        self.name.as_deref().is_some_and(is_busy) && !self.has_moved_lately()
    }

    /// Whether the kernel certainly has the newest permissions. Otherwise the mount must see each lookup in the directory.
    pub fn has_known_permissions(&self) -> bool {
        !self.needs_reply() && !self.needs_recheck()
    }
}
