//! Whether an inode's history allows the kernel to [cache its name](crate::kernel_cache::names). The mount must notice
//! each change of the name, and be able to tell when its cache time has begun.

use super::known::{DecisiveAttributes, KernelInode};
use super::replies::Caller;
use crate::kernel_cache::shared_names::SharedNames;
use fuser::INodeNo;
use keelfs_fs::Location;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// For this time after an inode has moved, the kernel may not cache its name.
///
/// Suppose that `a/d` was renamed to `b/d`, and a thread has not yet processed an earlier reply with `a/d`. That reply
/// makes the kernel move the directory back, and a cached name keeps its remaining cache time when it moves. So if
/// `b/d` were cached, the kernel would now take `a/d` for valid. The mount assumes that no thread takes longer than
/// this to process a reply.
const STABLE_TIME: Duration = Duration::from_secs(60);

impl KernelInode {
    /// Record that a lookup has found the inode at this name. Returns whether the name is stable. With several names, a
    /// command on another name could change the inode, and the mount would not know that the change concerns this name.
    pub fn note_lookup(&mut self, at: &Location) -> bool {
        let hash = xxh3_64_with_seed(at.name.as_bytes(), at.parent.0);
        let former_hash = self.name.last_lookup.replace(hash);
        if former_hash.is_some_and(|former| former != hash) {
            self.note_move();
        }
        // `DecisiveAttributes::of` sets the link count of a directory to 0.
        let has_other_names = DecisiveAttributes::of(&self.newest).nlink > 1;
        !has_other_names && !self.has_moved_lately()
    }

    /// Whether a thread may fall asleep again in the middle of processing the reply to its lookup. If so, the kernel
    /// may not cache the name.
    ///
    /// The mount would take that sleep for the beginning of the cache time, and then the name for expired. Another
    /// client could remove the name before the thread continues, and the kernel would cache the removed name.
    pub fn may_delay_lookup(&self, is_open: bool) -> bool {
        // At the first lookup, the kernel creates its own inode, and may wait for memory.
        let kernel_has_inode = self.name.last_lookup.is_some() || self.caching.kernel_has_inode;
        if !kernel_has_inode {
            return true;
        }

        // If the reply has a new size or modification time, the thread drops the file's cached pages, and may have to
        // wait for them. An open file can get such pages at any moment.
        let may_have_pages = is_open || self.uses_pages();
        may_have_pages && !self.caching.is_settled
    }

    pub fn note_move(&mut self) {
        self.name.moved = Some(self.now);
    }

    /// Record that any thread may find this node at this name, and take it for the source of a rename.
    pub fn share_name(&mut self, at: Location, node: INodeNo, is_cached: bool, caller: Caller) {
        self.name.shared.get_or_insert_default().note(at, node, is_cached, caller);
    }

    pub fn shared_names(&mut self) -> Option<&mut SharedNames> {
        self.name.shared.as_deref_mut()
    }

    pub(super) fn has_moved_lately(&self) -> bool {
        self.name.moved.is_some_and(|moved| self.now < moved + STABLE_TIME)
    }

    /// Whether the kernel certainly has the newest mode, owner and number of links. A cached name causes no lookup in
    /// which the mount could repeat the kernel's permission check.
    pub fn has_known_permissions(&self) -> bool {
        let has_sent_newest = self.accepted.is_same_except_size(DecisiveAttributes::of(&self.newest));
        has_sent_newest && !self.needs_recheck()
    }
}
