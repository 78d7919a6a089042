//! Whether the kernel's pages are current.

use super::known::{KernelInode, Update};
use super::replies::Caller;
use crate::kernel_cache::times::{CLEAR_TIME, LATE_TIME};
use keelfs_fs::LogIndex;

impl KernelInode {
    pub fn note_page_read(&mut self, caller: Caller) {
        self.pages.version.get_or_insert(self.newest.version);
        self.pages.last_read = Some(self.now);
        self.pages.readers.note(caller.tid, self.now);
        if self.pages.clearing.until(caller).is_some() {
            self.note_lost_pages();
        }
    }

    /// This thread is about to get the reply to a request that has made a hole. Until it has processed that, no page
    /// counts as current.
    pub fn note_hole(&mut self, tid: u32) {
        self.pages.clearing.add(tid, self.now, CLEAR_TIME);
        if self.has_pages() {
            self.note_lost_pages();
        }
    }

    /// The kernel may have pages with bytes that the file does not have.
    pub fn note_lost_pages(&mut self) {
        self.pages.version = Some(LogIndex(0));
    }

    pub fn has_pages(&self) -> bool {
        self.pages.version.is_some()
    }

    /// Whether a thread may be using pages, also such that were just dropped.
    pub(super) fn uses_pages(&self) -> bool {
        self.has_pages() || self.pages.last_read.is_some_and(|read| self.now < read + LATE_TIME)
    }

    pub fn has_outdated_pages(&self) -> bool {
        self.pages.version.is_some_and(|version| version < self.newest.version)
    }

    /// The notification that drops the pages from this offset on, if there are any.
    pub fn drop_pages(&self, from: u64) -> Option<Update> {
        self.has_pages().then_some(Update {
            drop_from: Some(from),
            awaits_readers: true,
            discards: false,
            extend_to: None,
        })
    }

    /// The notification that must precede the reply to a change, after which the kernel takes the file to have at least
    /// this size. The page at the former end has zeros in place of what others have appended since. Any end may lie
    /// within a page, because the kernel chooses their sizes.
    pub fn update_before_growth(&self, size: u64) -> Option<Update> {
        let end = self.accepted.size;
        self.drop_pages(end).filter(|_| size > end)
    }
}
