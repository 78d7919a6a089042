//! Tells the proxy which inodes are [in use](super), from the counts of their opens and lookups.

use super::records::{Handles, References};
use keelfs_fs::Ino;
use std::collections::HashMap;
use std::sync::atomic::Ordering;

pub(super) enum Change {
    Applied,
    /// The change would begin to use an orphan that the session has already reported as unused. Nothing has changed.
    OrphanGivenUp,
}

impl Handles {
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
            // `references` is still locked, so the overlay hears of this close before the file can be opened again.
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

    fn store(&self, all: &mut HashMap<Ino, References>, ino: Ino, refs: References) {
        let is_new = all.insert(ino, refs).is_none();
        let adds_excess = is_new && all.len() > self.known_max;
        if adds_excess && self.forgets_on_request() {
            self.crowded.notify_one();
        }
    }

    fn drop_records(&self, all: &mut HashMap<Ino, References>, ino: Ino) {
        all.remove(&ino);
        self.take_names(ino);
        self.inodes.forget(ino);
    }

    pub fn close(&self, ino: Ino) {
        self.change(ino, |refs| refs.opens = refs.opens.saturating_sub(1));
    }

    pub fn forget(&self, ino: Ino, lookups: u64) {
        self.change(ino, |refs| refs.lookups = refs.lookups.saturating_sub(lookups));
    }

    pub fn set_removed_here(&self, ino: Ino, is_removed: bool) {
        self.change(ino, |refs| refs.is_removed_here = is_removed);
    }

    /// The mount has ended.
    pub fn close_all(&self) {
        let all = std::mem::take(&mut *self.references.lock());
        for (ino, refs) in all {
            if refs.is_in_use {
                self.proxy.closed(ino);
            }
        }
    }

    /// Must be called before the first lookup.
    pub fn set_forgets_on_request(&self) {
        self.forgets_on_request.store(true, Ordering::Relaxed);
    }

    fn forgets_on_request(&self) -> bool {
        self.forgets_on_request.load(Ordering::Relaxed)
    }

    pub async fn wait_for_excess(&self) {
        self.crowded.notified().await;
    }

    pub fn excess_inodes(&self) -> usize {
        self.references.lock().len().saturating_sub(self.known_max)
    }

    pub fn is_open(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.opens > 0)
    }

    /// The kernel never forgets an inode that is watched with inotify, so an unknown inode has no watcher here.
    pub fn is_known(&self, ino: Ino) -> bool {
        self.references.lock().contains_key(&ino)
    }

    pub fn known(&self) -> Vec<Ino> {
        self.references.lock().keys().copied().collect()
    }

    pub fn is_removed_here(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.is_removed_here)
    }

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
