//! Whether the pages of a file in the kernel's page cache are current.
//!
//! The mount records the version of the file at the first read into a page. For example, a program maps a file at
//! version 41, and another mount writes version 42. The pages are then outdated. Before its next reply with the file's
//! attributes, the mount sends a *notification* (a FUSE message without a request) that drops the pages. The methods
//! here only record and decide: they return such a notification as an [`Update`].

use super::known::{KernelInode, Update};
use super::replies::Caller;
use crate::kernel_cache::times::{CLEAR_TIME, LATE_TIME};
use keelfs_fs::{Attributes, LogIndex};

/// Older than any real version of a file, so pages with this version count as outdated until they are dropped.
const OUTDATED_VERSION: LogIndex = LogIndex(0);

impl KernelInode {
    /// Record that the kernel asks for data to fill pages.
    pub fn note_page_read(&mut self, caller: Caller) {
        self.pages.oldest_version.get_or_insert(self.newest.version);
        self.pages.last_read = Some(self.now);
        self.pages.readers.note(caller.tid, self.now);
        // Another thread's `fallocate` may still fill these pages with zeros (see `note_hole`).
        let may_be_zeroed = self.pages.clearing.overlaps(caller);
        if may_be_zeroed {
            self.mark_pages_outdated();
        }
    }

    /// Record that this thread is about to get the reply to an `fallocate` that has made a hole. When the thread next
    /// runs, it fills the hole's range of the cached pages with zeros, even if newer data was read into them meanwhile.
    /// The mount cannot see when that happens. So the present pages count as outdated, and so do the pages that other
    /// threads read within [`CLEAR_TIME`].
    pub fn note_hole(&mut self, tid: u32) {
        self.pages.clearing.add(tid, self.now, CLEAR_TIME);
        if self.has_pages() {
            self.mark_pages_outdated();
        }
    }

    /// Record that the kernel may have pages with bytes that the file does not have.
    pub fn mark_pages_outdated(&mut self) {
        self.pages.oldest_version = Some(OUTDATED_VERSION);
    }

    pub fn has_pages(&self) -> bool {
        self.pages.oldest_version.is_some()
    }

    /// Whether a thread may be using pages. A thread that has found a page goes on using it even if the page is dropped
    /// meanwhile, so this stays true for [`LATE_TIME`] after the last read into a page.
    pub(super) fn uses_pages(&self) -> bool {
        self.has_pages() || self.pages.last_read.is_some_and(|read| self.now < read + LATE_TIME)
    }

    pub fn has_outdated_pages(&self) -> bool {
        self.pages.oldest_version.is_some_and(|version| version < self.newest.version)
    }

    /// The notification that drops the pages from this offset on. `None`: the kernel has no pages of the file.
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

    /// Record the attributes that a check in the background has `found`. Returns whether another client may have
    /// changed the file. The mount records the versions of its own writes, so a newer version is another client's.
    pub fn note_check(&mut self, found: &Attributes) -> bool {
        self.pages.is_changed_by_other |= found.version > self.newest.version;
        self.note_attributes(found);
        self.pages.is_changed_by_other
    }

    /// Record and return the notifications that bring such a change to the pages and the size, without a reply. A
    /// smaller size needs no notification: the next page read is short, which lowers the size.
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

    /// The notification that must precede the reply to a change that raises the kernel's size to `size`.
    ///
    /// The cached page at the former end has zeros after that end, where other mounts may have appended data since.
    /// With the larger size, programs would read those zeros, so the page must be dropped. This is done even if the end
    /// seems to lie between two pages, because the kernel may cache a file in larger units.
    pub fn update_before_growth(&self, size: u64) -> Option<Update> {
        let former_end = self.accepted.size;
        if size > former_end { self.update_to_drop_pages(former_end) } else { None }
    }
}
