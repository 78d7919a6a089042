//! Whether the kernel may [cache](crate::kernel_cache::names) the name of an inode.

use super::known::{DecisiveAttributes, KernelInode};
use keelfs_fs::Location;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A late reply with the former name would move a directory back in the kernel, where the time of the new name could
/// then make the former one valid. No thread is so late.
const STABLE_TIME: Duration = Duration::from_secs(60);

impl KernelInode {
    /// A lookup has found the inode at this name. Returns whether that is its only name, and has been so for long. With
    /// several names, a command could change the inode without touching the inode or this name.
    pub fn note_lookup(&mut self, at: &Location) -> bool {
        let hash = xxh3_64_with_seed(at.name.as_bytes(), at.parent.0);
        if self.name.hash.replace(hash).is_some_and(|former| former != hash) {
            self.note_move();
        }
        DecisiveAttributes::of(&self.newest).nlink <= 1 && !self.has_moved_lately()
    }

    /// Whether a thread may sleep between the reply to its lookup and the start of the name's cache time. The mount would
    /// take that sleep for a proof of progress. The kernel may sleep to create the inode, and to drop the pages of a file
    /// whose size or modification time is new. An open file can get pages at any moment.
    pub fn may_delay_lookup(&self, is_open: bool) -> bool {
        let is_new = self.name.hash.is_none() && !self.caching.is_created;
        let may_drop_pages = (is_open || self.uses_pages()) && !self.caching.is_settled;
        is_new || may_drop_pages
    }

    pub fn note_move(&mut self) {
        self.name.moved = Some(self.now);
    }

    pub(super) fn has_moved_lately(&self) -> bool {
        self.name.moved.is_some_and(|moved| self.now < moved + STABLE_TIME)
    }

    /// Whether the kernel certainly has the newest mode, owner and number of links.
    pub fn has_known_permissions(&self) -> bool {
        let newest = DecisiveAttributes::of(&self.newest);
        self.accepted.permissions == newest.permissions && self.accepted.nlink == newest.nlink && !self.needs_recheck()
    }
}
