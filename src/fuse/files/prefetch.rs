//! Decides when the mount reads the listing of a directory ahead.
//!
//! Programs such as `git status` and `make` look up many names of a directory without listing it. One *page* of the
//! listing, which is one query, answers hundreds of these lookups. So after a few misses of the cache the mount reads a
//! page, and after some more misses the next one.
//!
//! Reading a full page takes about as long as [`MISSES_PER_PAGE`] lookups. So even if no page is ever used, a long
//! series of lookups takes at most twice as long.
//!
//! The same lookup counts only once if it misses several times in a row. Such a file keeps changing, and each change
//! would outdate the page too.

use crate::kernel_cache::expiring::Expiring;
use keelfs_fs::{Ino, Query};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

const MISSES_FIRST: u32 = 2;
const MISSES_PER_PAGE: u32 = 8;
/// A directory without a miss for this time is read ahead from its beginning again.
const REMEMBERED_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Prefetch {
    directories: Mutex<Expiring<Ino, ReadAhead>>,
}

struct ReadAhead {
    misses_left: u32,
    next: NextPage,
    last_miss: Option<Query>,
}

enum NextPage {
    /// It begins after this cookie.
    After(u64),
    /// Only one task reads the page. The next cookie comes from [`Prefetch::continues`], unless the listing has ended
    /// or the read has failed.
    HandedOut,
}

impl ReadAhead {
    /// The cookie 0 is before the first entry.
    const START: ReadAhead = ReadAhead { misses_left: MISSES_FIRST, next: NextPage::After(0), last_miss: None };

    fn count_miss(&mut self, lookup: &Query) -> Option<u64> {
        if self.last_miss.as_ref() == Some(lookup) {
            return None;
        }
        self.last_miss = Some(lookup.clone());
        self.misses_left = self.misses_left.saturating_sub(1);
        match self.next {
            NextPage::After(cookie) if self.misses_left == 0 => {
                self.next = NextPage::HandedOut;
                Some(cookie)
            }
            NextPage::After(_) | NextPage::HandedOut => None,
        }
    }
}

impl Prefetch {
    /// Count a miss. If a page is due, this returns the cookie after which the page begins.
    pub fn missed(&self, directory: Ino, lookup: &Query) -> Option<u64> {
        let mut directories = self.directories.lock();
        let mut ahead = directories.remove(&directory).unwrap_or(ReadAhead::START);
        let due = ahead.count_miss(lookup);
        directories.insert(directory, ahead, Instant::now() + REMEMBERED_TIME);
        due
    }

    /// A page was read that ends at the cookie `after`, and the directory may have more entries.
    pub fn continues(&self, directory: Ino, after: u64) {
        let ahead = ReadAhead { misses_left: MISSES_PER_PAGE, next: NextPage::After(after), last_miss: None };
        self.directories.lock().insert(directory, ahead, Instant::now() + REMEMBERED_TIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::Name;

    fn lookup(parent: Ino, number: u32) -> Query {
        Query::Lookup { parent, name: Name::new(format!("f{number}").as_bytes()).unwrap() }
    }

    #[test]
    fn a_name_that_keeps_missing_causes_no_read() {
        let (prefetch, directory) = (Prefetch::default(), Ino(2));
        assert!((0..20).all(|_| prefetch.missed(directory, &lookup(directory, 1)).is_none()));
        assert_eq!(prefetch.missed(directory, &lookup(directory, 2)), Some(0));
    }

    #[test]
    fn each_page_is_read_once_and_only_after_enough_misses() {
        let (prefetch, directory) = (Prefetch::default(), Ino(2));
        let missed = |number| prefetch.missed(directory, &lookup(directory, number));
        let pages = || (1..=20).filter_map(|miss| Some((miss, missed(miss)?))).collect::<Vec<_>>();
        assert_eq!(pages(), [(MISSES_FIRST, 0)]);
        prefetch.continues(directory, 256);
        assert_eq!(pages(), [(MISSES_PER_PAGE, 256)]);
    }
}
