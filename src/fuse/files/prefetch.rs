//! Programs such as `git status` and `make` look up many names of a directory without listing it. One page of the
//! listing answers hundreds of these lookups, so the mount reads it ahead.
//!
//! A full page takes about as long as [`MISSES_PER_PAGE`] lookups. So reading ahead in vain at most doubles the time of
//! many lookups.

use crate::kernel_cache::expiring::Expiring;
use keelfs_fs::Ino;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// How many lookups must miss the cache before the first page is read, and before each later page.
const MISSES_FIRST: u32 = 2;
const MISSES_PER_PAGE: u32 = 8;
/// A directory without a miss for this time is read ahead from its beginning again.
const REMEMBERED_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Prefetch {
    directories: Mutex<Expiring<Ino, ReadAhead>>,
}

/// The progress of reading one directory ahead.
struct ReadAhead {
    /// After so many further misses, the next page is read.
    misses_left: u32,
    /// The cookie after which the next page begins. `None`: a page is being read, or the last one was.
    next: Option<u64>,
}

impl Prefetch {
    /// A name in this directory was not in the cache. Returns the cookie after which a page should be read now.
    pub fn missed(&self, directory: Ino) -> Option<u64> {
        let mut directories = self.directories.lock();
        let mut ahead =
            directories.remove(&directory).unwrap_or(ReadAhead { misses_left: MISSES_FIRST, next: Some(0) });
        ahead.misses_left = ahead.misses_left.saturating_sub(1);
        let due = if ahead.misses_left == 0 { ahead.next.take() } else { None };
        directories.insert(directory, ahead, Instant::now() + REMEMBERED_TIME);
        due
    }

    /// A page was read, and the directory may have more entries after this cookie.
    pub fn continues(&self, directory: Ino, after: u64) {
        let ahead = ReadAhead { misses_left: MISSES_PER_PAGE, next: Some(after) };
        self.directories.lock().insert(directory, ahead, Instant::now() + REMEMBERED_TIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_page_is_read_once_and_only_after_enough_misses() {
        let (prefetch, directory) = (Prefetch::default(), Ino(2));
        let pages = || (1..=20).filter_map(|miss| Some((miss, prefetch.missed(directory)?))).collect::<Vec<_>>();
        assert_eq!(pages(), [(MISSES_FIRST, 0)]);
        prefetch.continues(directory, 256);
        assert_eq!(pages(), [(MISSES_PER_PAGE, 256)]);
    }
}
