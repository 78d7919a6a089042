//! Whether the pages of a file in the kernel's page cache are current.
//!
//! The mount records the version of the file at the first page read. Once the file has a newer version, the pages are
//! *outdated*, and the mount drops them before its next reply with the file's attributes.

use super::known::{KernelInode, Update};
use super::replies::Caller;
use crate::kernel_cache::times::{CLEAR_TIME, LATE_TIME};
use keelfs_fs::{Attributes, LogIndex};

/// Older than any real version of a file.
const OUTDATED_VERSION: LogIndex = LogIndex(0);

impl KernelInode {
    pub fn note_page_read(&mut self, caller: Caller) {
        self.pages.oldest_version.get_or_insert(self.newest.version);
        self.pages.last_read = Some(self.now);
        self.pages.readers.note(caller.tid, self.now);
        let may_be_zeroed = self.pages.clearing.overlaps(caller);
        if may_be_zeroed {
            self.mark_pages_outdated();
        }
    }

    /// This thread is about to get the reply to an `fallocate` that has made a hole. When it next runs, it fills that
    /// range of the cached pages with zeros, even if they have newer data by then. So the present pages count as
    /// outdated, and so do the pages that other threads read within [`CLEAR_TIME`].
    pub fn note_hole(&mut self, tid: u32) {
        self.pages.clearing.add(tid, self.now, CLEAR_TIME);
        if self.has_pages() {
            self.mark_pages_outdated();
        }
    }

    pub fn mark_pages_outdated(&mut self) {
        self.pages.oldest_version = Some(OUTDATED_VERSION);
    }

    pub fn has_pages(&self) -> bool {
        self.pages.oldest_version.is_some()
    }

    /// A thread that has found a page goes on using it even if the page is dropped meanwhile.
    pub(super) fn uses_pages(&self) -> bool {
        self.has_pages() || self.pages.last_read.is_some_and(|read| self.now < read + LATE_TIME)
    }

    pub fn has_outdated_pages(&self) -> bool {
        self.pages.oldest_version.is_some_and(|version| version < self.newest.version)
    }

    pub fn update_to_drop_pages(&self, from: u64) -> Option<Update> {
        self.has_pages().then_some(Update {
            drop_from: Some(from),
            awaits_readers: true,
            discards: false,
            extend_to: None,
        })
    }

    pub fn note_change_by_other(&mut self) {
        // Without a page read so far, the first one will get the change.
        self.pages.is_changed_by_other |= self.pages.last_read.is_some();
    }

    /// Returns whether another client may have changed the file. The mount records the versions of its own writes, so a
    /// newer version is another client's.
    pub fn note_check(&mut self, found: &Attributes) -> bool {
        self.pages.is_changed_by_other |= found.version > self.newest.version;
        self.note_attributes(found);
        self.pages.is_changed_by_other
    }

    /// The update for such a change, without a reply. A smaller size needs no notification: the next page read is
    /// short, which lowers the size.
    pub fn begin_background_update(&mut self, caller: Caller) -> Option<Update> {
        let drops_pages = self.has_outdated_pages();
        let has_work = drops_pages || self.may_seem_shorter();
        if !has_work || self.would_lose_growth(caller) {
            return None;
        }
        let update = self.update_to_newest(drops_pages, self.replies.outdated.overlaps(caller));
        self.note_update(update, caller);
        self.pages.is_changed_by_other = false;
        Some(update)
    }

    /// The update that must precede a reply that raises the kernel's size to `size`.
    ///
    /// The cached page at the former end has zeros after that end, where other mounts may have appended data. So the
    /// page must be dropped, even if the end seems to lie between two pages: the kernel may cache a file in larger
    /// units.
    pub fn update_before_growth(&self, size: u64) -> Option<Update> {
        let former_end = self.accepted.size;
        if size > former_end { self.update_to_drop_pages(former_end) } else { None }
    }
}
