//! Whether the kernel may [cache](crate::kernel_cache::names) the name of an inode.

use super::known::{DecisiveAttributes, KernelInode};
use keelfs_fs::Location;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// For this time after a move, the kernel may not cache the inode's name. A late reply with the former name would move
/// a directory back in the kernel, and the cache time of the new name could then make the former name valid. No thread
/// processes a reply later than this.
const STABLE_TIME: Duration = Duration::from_secs(60);

impl KernelInode {
    /// Record that a lookup has found the inode at this name. Returns whether that is its only name, and it has not
    /// moved lately. With several names, a command could change the inode without touching the inode or this name.
    pub fn note_lookup(&mut self, at: &Location) -> bool {
        let hash = xxh3_64_with_seed(at.name.as_bytes(), at.parent.0);
        let former_hash = self.name.hash.replace(hash);
        if former_hash.is_some_and(|former| former != hash) {
            self.note_move();
        }
        DecisiveAttributes::of(&self.newest).nlink <= 1 && !self.has_moved_lately()
    }

    /// Whether a thread may sleep while it processes the reply to its lookup, before the name's cache time begins.
    ///
    /// The mount takes a sleep as proof that the thread has processed its reply, so the kernel may not cache such a
    /// name. The thread may sleep to create the kernel's inode, and to drop the pages of a file whose size or
    /// modification time is new. An open file can get pages at any moment.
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
