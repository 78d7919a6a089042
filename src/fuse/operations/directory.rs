//! Directory listings. The kernel asks for the entries after an *offset*, and the mount fetches them in *pages*.
//!
//! The offsets 1 and 2 stand for `.` and `..`, so the offset of any other entry is its cookie plus two. A listing can
//! thus resume at any offset, even after a restart of a node. A page is named by the cookie after which it begins, so
//! page 0 is the first page.
//!
//! Most replies end within a page. So each open directory has a *cursor*, by which the next reply continues from the
//! cached pages. After each reply, the mount reads one more page ahead.
//!
//! As POSIX allows, a listing may contain or miss entries that are added or removed while it runs. But it ends at the
//! last entry that existed when it began. Otherwise a program that renames each listed entry would never finish,
//! because a renamed entry moves to the end.

use super::call::{Call, typed};
use super::snapshots::is_hidden;
use super::waiting::UNCHECKED;
use crate::abi::translate::file_type;
use crate::callers::rights::READ;
use crate::files::handles::Cursor;
use fuser::{Errno, INodeNo, ReplyDirectory};
use keelfs_fs::{Answer, Attributes, DirectoryEntry, Ino, Location, Query};
use keelfs_proxy::ask::{self, Ask, PAGE_ENTRIES, Page};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

const OFFSET_DOT: u64 = 1;
const OFFSET_DOT_DOT: u64 = 2;

pub trait Listing {
    fn add(&mut self, offset: u64, name: &[u8], attributes: &Attributes) -> Result<(), ReplyFull>;
}

pub struct ReplyFull;

impl Listing for ReplyDirectory {
    fn add(&mut self, offset: u64, name: &[u8], attributes: &Attributes) -> Result<(), ReplyFull> {
        let ino = INodeNo(attributes.ino.0);
        let is_full = ReplyDirectory::add(self, ino, offset, file_type(attributes.kind), OsStr::from_bytes(name));
        if is_full { Err(ReplyFull) } else { Ok(()) }
    }
}

impl Call {
    pub async fn list(&self, ino: Ino, handle: u64, offset: u64, listing: &mut impl Listing) -> Result<(), Errno> {
        // The directory was opened during an outage, by the last known permissions.
        if handle & UNCHECKED != 0 {
            Box::pin(self.check_current_access(ino, READ)).await?;
        }
        if offset < OFFSET_DOT_DOT {
            let own = self.attributes(ino).await?;
            if let Err(ReplyFull) = self.add_dots(ino, &own, offset, listing).await {
                return Ok(());
            }
        }
        self.add_entries(ino, handle, offset, listing).await
    }

    async fn add_dots(
        &self,
        ino: Ino,
        own: &Attributes,
        offset: u64,
        listing: &mut impl Listing,
    ) -> Result<(), ReplyFull> {
        if offset < OFFSET_DOT {
            listing.add(OFFSET_DOT, b".", own)?;
        }
        // `..` shows the directory itself if its parent is outside the mount, or is deleted, as that of a removed
        // directory may be.
        let parent = if ino == self.mounted.root.ino() { None } else { self.parent_number(ino).await };
        // A listing shows only the number and the kind of an entry, and the parent is a directory too.
        listing.add(OFFSET_DOT_DOT, b"..", &Attributes { ino: parent.unwrap_or(own.ino), ..*own })
    }

    /// A directory has only one name, so a cached lookup that finds it also shows its parent. That saves the query
    /// `Parent`, whose answer each change of the parent outdates.
    async fn parent_number(&self, ino: Ino) -> Option<Ino> {
        if let Some(Location { parent, name }) = self.mounted.files.recent_names().of_directory(ino)
            && let Some(Ok(Answer::Attributes(found))) = self.cached(&Query::Lookup { parent, name })
            && found.ino == ino
        {
            return Some(parent);
        }
        self.ask(ask::parent(ino)).await.ok().map(|parent| parent.ino)
    }

    async fn add_entries(&self, ino: Ino, handle: u64, offset: u64, listing: &mut impl Listing) -> Result<(), Errno> {
        // The cookie of the last entry that the kernel already has.
        let listed = cookie(offset);
        let begins_anew = offset == 0;
        let cursor = self.handles().cursor(handle).filter(|_| !begins_anew);

        // Wait for the read-ahead after the last reply, so that its page is not fetched twice.
        let read_ahead_lock = match &cursor {
            Some(cursor) => cursor.ahead.clone(),
            None => Arc::default(),
        };
        let read_ahead_guard = read_ahead_lock.clone().lock_owned().await;
        let first_page = match &cursor {
            Some(cursor) => page_to_resume(cursor.page, listed, |page| self.cached_page(ino, page)),
            None => listed,
        };

        // All entries of the listing have cookies below `listing_end`.
        let mut listing_end = cursor.map(|cursor| cursor.end);
        let mut last_page = first_page;
        let mut next = Some(first_page);
        while let Some(page) = next {
            // The kernel does not know that it has the last entry, and asks once more. That needs no query.
            let lowest_next_cookie = || listed.max(page) + 1;
            let is_complete = listing_end.is_some_and(|end| lowest_next_cookie() >= end);
            if is_complete {
                break;
            }
            let Page { entries, end: current_end } = self.page(ino, page).await?;
            // A program such as `rm -r` changes the listed entries next, so write-behind can borrow them all at once.
            self.proxy().note_listed(ino, &entries);
            let end = *listing_end.get_or_insert(current_end);
            self.handles().set_cursor(handle, Cursor { page: first_page, end, ahead: read_ahead_lock.clone() });
            last_page = page;

            let entries = entries_before(&entries, end);
            next = match add_page(entries, listed, listing) {
                Ok(()) => next_page(entries),
                Err(ReplyFull) => None,
            };
        }
        self.read_ahead(ino, last_page, read_ahead_guard);
        Ok(())
    }

    /// Read the page after `page` into the cache, and hold `guard` until then. A mount without a lease caches nothing,
    /// and so never reads ahead.
    fn read_ahead(&self, ino: Ino, page: u64, guard: OwnedMutexGuard<()>) {
        if let Some(next) = self.cached_page(ino, page).and_then(|entries| next_page(&entries))
            && self.cached_page(ino, next).is_none()
        {
            let call = self.clone();
            self.mounted.runtime.spawn(async move {
                // The request that needs the page will ask again, and report a failure.
                let _ = call.page(ino, next).await;
                drop(guard);
            });
        }
    }

    fn cached_page(&self, ino: Ino, after: u64) -> Option<Vec<DirectoryEntry>> {
        let answer = self.cached_for_kernel(&page_query(ino, after).query)?;
        let Page { entries, .. } = answer.and_then(typed).ok()?;
        Some(entries)
    }

    /// A lookup in this directory has missed the cache, which may make a [page due](crate::files::prefetch).
    pub async fn prefetch(&self, directory: Ino, lookup: &Query) {
        let Some(after) = self.mounted.files.prefetch().missed(directory, lookup) else { return };
        let answer = self.proxy().prefetch(page_query(directory, after).query, self.deadline).await;
        if let Some(Answer::Directory { entries, .. }) = answer
            && let Some(next) = next_page(&entries)
        {
            self.mounted.files.prefetch().continues(directory, next);
        }
    }

    /// The `end` of the page is greater than the cookies of all entries that the directory has now.
    async fn page(&self, ino: Ino, after: u64) -> Result<Page, Errno> {
        self.ask(page_query(ino, after)).await
    }
}

fn page_query(ino: Ino, after: u64) -> Ask<Page> {
    ask::read_directory(ino, after, PAGE_ENTRIES)
}

/// `None`: this page is not full, and so is the last one.
fn next_page(page: &[DirectoryEntry]) -> Option<u64> {
    page.get(PAGE_ENTRIES as usize - 1).map(|last| last.cookie)
}

/// The page with which the next reply begins. The kernel has the entries up to the cookie `listed`, and the last reply
/// began with `page`.
///
/// This prefers the cached page that contains the next entry, because a new page after `listed` would make the node
/// send entries again.
fn page_to_resume(mut page: u64, listed: u64, cached: impl Fn(u64) -> Option<Vec<DirectoryEntry>>) -> u64 {
    while page < listed
        && let Some(entries) = cached(page)
    {
        match next_page(&entries) {
            Some(next) if next <= listed => page = next,
            _ => return page,
        }
    }
    listed
}

fn entries_before(page: &[DirectoryEntry], listing_end: u64) -> &[DirectoryEntry] {
    &page[..page.partition_point(|entry| entry.cookie < listing_end)]
}

fn add_page(page: &[DirectoryEntry], listed: u64, listing: &mut impl Listing) -> Result<(), ReplyFull> {
    for entry in page.iter().filter(|entry| entry.cookie > listed && !is_hidden(&entry.attributes)) {
        listing.add(offset(entry.cookie), entry.name.as_bytes(), &entry.attributes)?;
    }
    Ok(())
}

fn offset(cookie: u64) -> u64 {
    cookie.saturating_add(OFFSET_DOT_DOT)
}

fn cookie(offset: u64) -> u64 {
    offset.saturating_sub(OFFSET_DOT_DOT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::attributes;
    use keelfs_fs::Name;
    use std::collections::BTreeSet;

    /// A reply that is full with `capacity` entries.
    struct Buffer {
        capacity: usize,
        entries: Vec<(u64, Vec<u8>)>,
    }

    impl Listing for Buffer {
        fn add(&mut self, offset: u64, name: &[u8], _: &Attributes) -> Result<(), ReplyFull> {
            if self.entries.len() == self.capacity {
                return Err(ReplyFull);
            }
            self.entries.push((offset, name.to_vec()));
            Ok(())
        }
    }

    fn entry(cookie: u64) -> DirectoryEntry {
        let name = Name::new(format!("f{cookie}").as_bytes()).unwrap();
        DirectoryEntry { name, cookie, attributes: Attributes { ino: Ino(cookie + 100), ..attributes() } }
    }

    /// List as the kernel does: each request starts at the last offset that was returned. Returns the names, and the
    /// number of different pages.
    fn list(directory: &[DirectoryEntry], capacity: usize, caches: bool) -> (Vec<Vec<u8>>, usize) {
        let page = |after: u64| -> Vec<_> {
            directory.iter().filter(|entry| entry.cookie > after).take(PAGE_ENTRIES as usize).cloned().collect()
        };
        let (mut names, mut from, mut first, mut read) = (Vec::new(), OFFSET_DOT_DOT, 0, BTreeSet::new());
        loop {
            let mut buffer = Buffer { capacity, entries: Vec::new() };
            first = page_to_resume(first, cookie(from), |after| (caches && read.contains(&after)).then(|| page(after)));
            let mut next = Some(first);
            while let Some(after) = next {
                read.insert(after);
                let entries = page(after);
                next = add_page(&entries, cookie(from), &mut buffer).ok().and_then(|()| next_page(&entries));
            }
            let Some((last, _)) = buffer.entries.last() else { return (names, read.len()) };
            from = *last;
            names.extend(buffer.entries.into_iter().map(|(_, name)| name));
        }
    }

    #[test]
    fn every_entry_is_listed_and_fetched_once_for_any_buffer_size() {
        // More than two pages, with gaps between the cookies, as after removals.
        let directory: Vec<_> = (1..=700).map(|n| entry(n * 3)).collect();
        let expected: Vec<_> = directory.iter().map(|e| e.name.as_bytes().to_vec()).collect();
        for capacity in [1, 7, 255, 256, 257, 699, 700, 5000] {
            assert_eq!(list(&directory, capacity, false).0, expected, "{capacity} entries per reply");
            assert_eq!(list(&directory, capacity, true), (expected.clone(), 3), "{capacity} entries per reply");
        }
        assert!(list(&[], 10, true).0.is_empty());
    }

    #[test]
    fn a_listing_ends_with_the_entries_that_existed_when_it_began() {
        let page: Vec<_> = (1..=4).map(entry).collect();
        assert_eq!(entries_before(&page, 3).len(), 2);
        assert_eq!(entries_before(&page, 1).len(), 0);
        assert_eq!(entries_before(&page, u64::MAX).len(), 4);
    }

    #[test]
    fn the_offsets_of_dot_and_dot_dot_are_not_cookies() {
        assert_eq!(cookie(offset(1)), 1);
        assert!(offset(1) > OFFSET_DOT_DOT);
        assert_eq!(cookie(0), 0);
    }
}
