//! Tells the proxy, the mount's client of the cluster, which inodes are *in use* on this mount. The cluster keeps an
//! *orphan*, an inode without names, until each mount has reported it as unused.
//!
//! The mount has two counts for each inode: its opens, and its *lookups*, the replies that have returned the inode to
//! the kernel. The kernel *knows* the inode from the first lookup until it sends `forget`.
//!
//! An open inode is always in use. An inode that is only known may be in use, for example as a working directory, or
//! may merely be cached. The mount cannot see which, and counting cached inodes would keep deleted files for a long
//! time. So a lookup counts as a use only [if the kernel will promptly forget the inode](super) once it is unused.
//! There are two such cases:
//!
//! * Since Linux 6.18, the kernel forgets unused inodes on the mount's request.
//! * Any kernel forgets an unused inode whose last name was removed through this mount.

use super::records::{Handles, References};
use keelfs_fs::Ino;
use std::collections::HashMap;
use std::sync::atomic::Ordering;

/// The outcome of [`Handles::change`].
pub(super) enum Change {
    Applied,
    /// The change would begin to use an orphan that the session has already reported as unused. Nothing has changed.
    OrphanGivenUp,
}

impl Handles {
    /// Change the references to an inode, and tell the other parts of the mount what follows from that.
    pub(super) fn change(&self, ino: Ino, change: impl FnOnce(&mut References)) -> Change {
        let mut all = self.references.lock();
        let before = all.get(&ino).copied().unwrap_or_default();
        let mut refs = before;
        change(&mut refs);

        refs.is_in_use = self.counts_as_use(&refs);
        if refs.is_in_use && !before.is_in_use {
            let may_use = self.proxy.opened(ino);
            if !may_use {
                return Change::OrphanGivenUp;
            }
        } else if before.is_in_use && !refs.is_in_use {
            self.proxy.closed(ino);
        }

        let is_last_close = before.opens > 0 && refs.opens == 0;
        if is_last_close {
            // The overlay remembers recent writes to mapped files, and forgets them now. `references` is still locked,
            // so the overlay hears of this close before the file can be opened again.
            self.overlay.closed(ino);
        }

        let is_known = refs.opens > 0 || refs.lookups > 0;
        if is_known {
            self.store(&mut all, ino, refs);
        } else {
            self.drop_records(&mut all, ino);
        }
        Change::Applied
    }

    fn counts_as_use(&self, refs: &References) -> bool {
        let is_used_by_lookup = refs.lookups > 0 && self.will_forget_if_unused(refs);
        refs.opens > 0 || is_used_by_lookup
    }

    fn will_forget_if_unused(&self, refs: &References) -> bool {
        refs.is_removed_here || self.forgets_on_request()
    }

    /// Store the references. If the kernel now knows too many inodes, wake the thread that asks it to forget some.
    fn store(&self, all: &mut HashMap<Ino, References>, ino: Ino, refs: References) {
        let is_new = all.insert(ino, refs).is_none();
        let adds_excess = is_new && all.len() > self.known_max;
        if adds_excess && self.forgets_on_request() {
            self.crowded.notify_one();
        }
    }

    /// Drop all records of an inode that the kernel no longer knows.
    fn drop_records(&self, all: &mut HashMap<Ino, References>, ino: Ino) {
        all.remove(&ino);
        // If the inode is a directory, drop the record of the names that the kernel has looked up in it.
        self.take_names(ino);
        self.inodes.forget(ino);
    }

    /// Count a close.
    pub fn close(&self, ino: Ino) {
        self.change(ino, |refs| refs.opens = refs.opens.saturating_sub(1));
    }

    /// The kernel has sent `forget` for this many of the inode's lookups.
    pub fn forget(&self, ino: Ino, lookups: u64) {
        self.change(ino, |refs| refs.lookups = refs.lookups.saturating_sub(lookups));
    }

    /// The last name of this inode is about to be removed through this mount.
    pub fn note_removal(&self, ino: Ino) {
        self.change(ino, |refs| refs.is_removed_here = true);
    }

    /// The mount has ended. Release all inodes that the kernel did not release or forget.
    pub fn close_all(&self) {
        let all = std::mem::take(&mut *self.references.lock());
        for (ino, refs) in all {
            if refs.is_in_use {
                self.proxy.closed(ino);
            }
        }
    }

    /// Record that the kernel forgets unused inodes on request. Must be called before the first lookup.
    pub fn set_forgets_on_request(&self) {
        self.forgets_on_request.store(true, Ordering::Relaxed);
    }

    fn forgets_on_request(&self) -> bool {
        self.forgets_on_request.load(Ordering::Relaxed)
    }

    /// Wait until the kernel knows more than `known_max` inodes. Each known inode takes memory of the mount.
    pub async fn wait_for_excess(&self) {
        self.crowded.notified().await;
    }

    /// How many more inodes the kernel knows than it should.
    pub fn excess_inodes(&self) -> usize {
        self.references.lock().len().saturating_sub(self.known_max)
    }

    pub fn is_open(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.opens > 0)
    }

    /// Whether the kernel knows the inode. If not, no program on this mount watches the inode with inotify, because the
    /// kernel never forgets a watched inode.
    pub fn is_known(&self, ino: Ino) -> bool {
        self.references.lock().contains_key(&ino)
    }

    /// The inodes that the kernel knows.
    pub fn known(&self) -> Vec<Ino> {
        self.references.lock().keys().copied().collect()
    }

    pub fn is_removed_here(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.is_removed_here)
    }

    /// Whether the proxy counts the inode as in use.
    pub fn is_in_use(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.is_in_use)
    }

    /// Those of the inodes that the kernel knows and no process has open.
    pub fn not_open(&self, inodes: Vec<Ino>) -> Vec<Ino> {
        let all = self.references.lock();
        inodes.into_iter().filter(|ino| all.get(ino).is_some_and(|refs| refs.opens == 0)).collect()
    }

    pub fn open_inodes(&self) -> Vec<Ino> {
        self.references.lock().iter().filter(|(_, refs)| refs.opens > 0).map(|(ino, _)| *ino).collect()
    }
}
