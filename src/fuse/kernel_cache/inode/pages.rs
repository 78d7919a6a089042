//! Whether the pages of a file in the kernel's page cache are current.
//!
//! The mount records the version of the file at the first read into a page. For example, a program maps a file at
//! version 41, and another mount writes version 42. The pages are then outdated, and the mount has the kernel drop them
//! with its next reply about the file's attributes.

use super::known::{KernelInode, Update};
use super::replies::Caller;
use crate::kernel_cache::times::{CLEAR_TIME, LATE_TIME};
use keelfs_fs::LogIndex;

impl KernelInode {
    /// Record that the kernel asks for data to fill pages.
    pub fn note_page_read(&mut self, caller: Caller) {
        self.pages.version.get_or_insert(self.newest.version);
        self.pages.last_read = Some(self.now);
        self.pages.readers.note(caller.tid, self.now);
        // A thread that has made a hole may still fill these pages with zeros.
        if self.pages.clearing.until(caller).is_some() {
            self.note_lost_pages();
        }
    }

    /// This thread is about to get the reply to a request that has made a hole. It then fills that range of the cached
    /// pages with zeros, even if they have newer data by then. So until it has done so, no page counts as current.
    pub fn note_hole(&mut self, tid: u32) {
        self.pages.clearing.add(tid, self.now, CLEAR_TIME);
        if self.has_pages() {
            self.note_lost_pages();
        }
    }

    /// Record that the kernel may have pages with bytes that the file does not have. They count as older than any
    /// version.
    pub fn note_lost_pages(&mut self) {
        self.pages.version = Some(LogIndex(0));
    }

    pub fn has_pages(&self) -> bool {
        self.pages.version.is_some()
    }

    /// Whether a thread may be using pages, including pages that were just dropped.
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

    /// The notification that must precede the reply to a change that raises the kernel's size to `size`.
    ///
    /// The cached page at the former end has zeros in place of what others have appended since, so it must be dropped.
    /// Any end may lie within a page, because the kernel chooses the sizes of pages.
    pub fn update_before_growth(&self, size: u64) -> Option<Update> {
        let former_end = self.accepted.size;
        if size > former_end { self.drop_pages(former_end) } else { None }
    }
}
