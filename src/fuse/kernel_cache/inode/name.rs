//! Whether an inode's history allows the kernel to [cache its name](crate::kernel_cache::names).
//!
//! The reply to a lookup can let the kernel cache the name for a short time. That time begins only when the thread
//! that has asked runs again and processes the reply, which may be much later.

use super::known::{DecisiveAttributes, KernelInode};
use keelfs_fs::Location;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// For this time after an inode has moved, the kernel may not cache its name.
///
/// Suppose that `a/d` was renamed to `b/d`, and a thread has not yet processed an earlier reply with `a/d`. The kernel
/// allows a directory only one name, so that reply makes it move the directory back to `a/d`. A cached name keeps its
/// remaining cache time when it moves. So if `b/d` were cached, the kernel would now take `a/d` for valid. The mount
/// assumes that no thread takes longer than this to process a reply.
const STABLE_TIME: Duration = Duration::from_secs(60);

impl KernelInode {
    /// Record that a lookup has found the inode at this name. Returns whether the name is stable: the inode has no
    /// other name, and has not moved lately. With several names, a command on another name could change the inode, and
    /// the mount would not know that the change concerns this name.
    pub fn note_lookup(&mut self, at: &Location) -> bool {
        let hash = xxh3_64_with_seed(at.name.as_bytes(), at.parent.0);
        let former_hash = self.name.hash.replace(hash);
        if former_hash.is_some_and(|former| former != hash) {
            self.note_move();
        }
        // The decisive link count of a directory is 0, so a directory never counts as having several names.
        let has_other_names = DecisiveAttributes::of(&self.newest).nlink > 1;
        !has_other_names && !self.has_moved_lately()
    }

    /// Whether a thread may sleep while it processes the reply to its lookup, before the name's cache time begins.
    ///
    /// The mount takes any sleep of the thread as proof that the cache time has begun. If the thread can sleep earlier,
    /// that proof is wrong, so the kernel may not cache the name.
    pub fn may_delay_lookup(&self, is_open: bool) -> bool {
        // At the first lookup, the kernel creates its own inode, and may wait for memory. The kernel has that inode
        // already if an earlier lookup has left the hash of a name, or if it has asked for the inode's attributes.
        let is_new = self.name.hash.is_none() && !self.caching.is_created;
        // Until the attributes have settled, the size or the modification time may be new to the kernel. The thread
        // then waits to drop the file's cached pages. An open file can get such pages at any moment.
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
        // `accepted` is only what the mount expects in the kernel. After another client has changed the mode or the
        // owner, the kernel may have discarded the reply with the new values. `needs_recheck` is true in that case.
        self.accepted.permissions == newest.permissions && self.accepted.nlink == newest.nlink && !self.needs_recheck()
    }
}
