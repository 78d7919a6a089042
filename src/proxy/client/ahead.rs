//! Reading ahead: while a program reads a file in sequence, the next *windows* of the file are fetched into the cache.
//!
//! The distance grows with the sequence. The fetched bytes are ordinary cached contents, so a change of the file
//! outdates them.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use keelfs_fs::Ino;
use keelfs_protocol::FileRange;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A window is fetched with one request.
pub(crate) const WINDOW_BYTES: u64 = 1 << 20;
const AHEAD_BYTES_MAX: u64 = 8 * WINDOW_BYTES;
const READERS_MAX: usize = 8;
/// A window that takes this long has filled the link.
const SLOW_TIME: Duration = Duration::from_secs(1);
/// How long nothing is read ahead after a slow window was of no use.
const PAUSE_TIME: Duration = Duration::from_secs(60);

/// Resolves when the request for a window has ended, successfully or not.
pub(crate) type Fetch = Shared<BoxFuture<'static, ()>>;

/// The sequential readers of one proxy.
pub(crate) struct ReadAhead {
    /// The most bytes ahead of each reader. Together, they use at most a quarter of the cache's first size.
    bytes_max: u64,
    /// The readers, the most recently active one last.
    readers: Mutex<VecDeque<SequentialReader>>,
    paused_until: Mutex<Option<Instant>>,
}

struct SequentialReader {
    ino: Ino,
    /// The reader has read the bytes from `from` up to `to` in sequence.
    from: u64,
    to: u64,
    /// The requested windows that the reader has not passed yet, in the order of the file.
    windows: VecDeque<Window>,
}

struct Window {
    start: u64,
    fetch: Fetch,
}

impl Window {
    fn end(&self) -> u64 {
        self.start + WINDOW_BYTES
    }
}

impl SequentialReader {
    fn is_continued_by(&self, range: FileRange) -> bool {
        self.ino == range.ino && self.to == range.offset
    }

    /// The reader gets no more bytes ahead than it has read in sequence, so at most half of the work is in vain.
    fn request_windows(
        &mut self,
        file_size: u64,
        bytes_max: u64,
        fetch: impl Fn(FileRange) -> Option<BoxFuture<'static, ()>>,
    ) {
        let whole_windows = (self.to - self.from).min(bytes_max) / WINDOW_BYTES;
        let end = file_size.min(self.to + whole_windows * WINDOW_BYTES);
        // The bytes before the first boundary of a window are left to the program's own reads.
        let first = match self.windows.back() {
            Some(last) => last.end(),
            None => self.to.next_multiple_of(WINDOW_BYTES),
        };
        for start in (first..end).step_by(WINDOW_BYTES as usize) {
            let started = fetch(FileRange { ino: self.ino, offset: start, length: WINDOW_BYTES as u32 });
            // If there is nothing to wait for, the window is still recorded, so that it is not requested again.
            let done = started.unwrap_or_else(|| async {}.boxed());
            self.windows.push_back(Window { start, fetch: done.shared() });
        }
    }
}

impl ReadAhead {
    pub(crate) fn new(cache_bytes: u64) -> ReadAhead {
        let bytes_max = AHEAD_BYTES_MAX.min(cache_bytes / 4 / READERS_MAX as u64);
        ReadAhead { bytes_max, readers: Mutex::default(), paused_until: Mutex::default() }
    }

    /// The fetches of the requested windows that contain bytes of this range.
    pub(crate) fn fetches(&self, range: FileRange) -> Vec<Fetch> {
        let readers = self.readers.lock();
        let windows = readers.iter().filter(|reader| reader.ino == range.ino).flat_map(|reader| &reader.windows);
        let needed = windows.filter(|window| window.start < range.end() && range.offset < window.end());
        needed.map(|window| window.fetch.clone()).collect()
    }

    /// Read ahead if this range continues a sequence. `fetch` starts to read a window into the cache, or returns `None`
    /// if it sends no request.
    pub(crate) fn follow_read(
        &self,
        range: FileRange,
        file_size: u64,
        fetch: impl Fn(FileRange) -> Option<BoxFuture<'static, ()>>,
    ) {
        // Reading ahead begins only after a whole window was read.
        if file_size <= WINDOW_BYTES {
            return;
        }

        if self.paused_until.lock().is_some_and(|until| Instant::now() < until) {
            return;
        }

        let mut readers = self.readers.lock();
        let continued = match readers.iter().position(|reader| reader.is_continued_by(range)) {
            Some(position) => readers.remove(position),
            None => None,
        };
        let FileRange { ino, offset, .. } = range;
        let mut reader =
            continued.unwrap_or_else(|| SequentialReader { ino, from: offset, to: offset, windows: VecDeque::new() });

        // A read that begins beyond the end of the file reads nothing.
        reader.to = range.end().min(file_size).max(offset);
        while reader.windows.front().is_some_and(|window| window.end() <= reader.to) {
            reader.windows.pop_front();
        }
        reader.request_windows(file_size, self.bytes_max, fetch);

        if readers.len() == READERS_MAX {
            readers.pop_front();
        }
        readers.push_back(reader);
    }

    /// A window has arrived after this time, and is outdated already. On a full link, the renewals of the lease come
    /// too late, and each gap in the lease empties the cache. Most windows would then be fetched twice.
    pub(crate) fn note_useless_window(&self, time: Duration) {
        if time >= SLOW_TIME {
            *self.paused_until.lock() = Some(Instant::now() + PAUSE_TIME);
        }
    }

    /// Forget the sequence that this range continues, so that reading ahead pauses until a new sequence has grown.
    pub(crate) fn forget(&self, range: FileRange) {
        self.readers.lock().retain(|reader| !reader.is_continued_by(range));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    const MIB: u64 = WINDOW_BYTES;

    fn range(offset: u64, length: u64) -> FileRange {
        FileRange { ino: Ino(2), offset, length: length as u32 }
    }

    /// The windows that these reads of a file of 40.5 MiB request.
    fn windows(ahead: &ReadAhead, reads: impl Iterator<Item = FileRange>) -> Vec<u64> {
        let windows = RefCell::new(Vec::new());
        let fetch = |window: FileRange| {
            windows.borrow_mut().push(window.offset / MIB);
            None
        };
        reads.for_each(|read| ahead.follow_read(read, 40 * MIB + MIB / 2, fetch));
        windows.into_inner()
    }

    #[test]
    fn each_window_of_a_sequential_read_is_requested_once_and_no_others() {
        for length in [4096, 100_000, MIB] {
            let reads = (0..41 * MIB).step_by(length as usize).map(|offset| range(offset, length));
            let windows = windows(&ReadAhead::new(1 << 30), reads);
            assert!(windows[0] <= 2 && windows.iter().copied().eq(windows[0]..=40), "{length}: {windows:?}");
        }
        let backwards = (0..300).rev().map(|piece| range(piece << 17, 1 << 17));
        assert_eq!(windows(&ReadAhead::new(1 << 30), backwards).len(), 0);
    }

    #[test]
    fn the_bytes_ahead_are_limited_by_the_cache_and_by_what_was_read() {
        let last = |cache, read| windows(&ReadAhead::new(cache), (0..read).map(|at| range(at * MIB, MIB))).pop();
        assert_eq!(last(1 << 30, 2), Some(3));
        assert_eq!(last(1 << 30, 20), Some(27));
        assert_eq!(last(64 * MIB, 20), Some(21));
        assert_eq!(last(16 * MIB, 20), None);
    }
}
