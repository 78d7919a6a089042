//! Reading ahead: while a program reads a file from one end to the other, the next windows of it are on their way into
//! the cache. They are kept answers like all others, so a change makes them outdated.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use keelfs_fs::Ino;
use keelfs_protocol::FileRange;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Read with one request.
pub(crate) const WINDOW_BYTES: u64 = 1 << 20;
/// The most bytes ahead of one reader.
const AHEAD_BYTES_MAX: u64 = 8 * WINDOW_BYTES;
/// The most readers that are followed at a time.
const READERS_MAX: usize = 8;

/// Resolves when a window is in the cache, or cannot be kept.
pub(crate) type Fetch = Shared<BoxFuture<'static, ()>>;

pub(crate) struct ReadAhead {
    /// For each reader, so that all together use at most a quarter of the cache.
    bytes_max: u64,
    /// The one that has read last comes last.
    readers: Mutex<VecDeque<SequentialReader>>,
}

struct SequentialReader {
    ino: Ino,
    /// It has read these bytes in sequence.
    from: u64,
    to: u64,
    /// The windows that it has not passed yet, by their offsets.
    windows: VecDeque<(u64, Fetch)>,
}

impl ReadAhead {
    pub(crate) fn new(cache_bytes: u64) -> ReadAhead {
        ReadAhead { bytes_max: AHEAD_BYTES_MAX.min(cache_bytes / 4 / READERS_MAX as u64), readers: Mutex::default() }
    }

    /// The windows on their way that contain bytes of this range.
    pub(crate) fn fetches(&self, range: FileRange) -> Vec<Fetch> {
        let (readers, end) = (self.readers.lock(), range.end());
        let windows = readers.iter().filter(|reader| reader.ino == range.ino).flat_map(|reader| &reader.windows);
        let needed = windows.filter(|(start, _)| *start < end && range.offset < start + WINDOW_BYTES);
        needed.map(|(_, fetch)| fetch.clone()).collect()
    }

    /// This range of a file of this size was read. `fetch` starts to read a window, unless it is kept already. A reader
    /// gets no more bytes ahead than it has read in sequence, so at most half of the work is in vain.
    pub(crate) fn follow(
        &self,
        FileRange { ino, offset, length }: FileRange,
        size: u64,
        fetch: impl Fn(FileRange) -> Option<BoxFuture<'static, ()>>,
    ) {
        if size <= WINDOW_BYTES {
            return;
        }
        let mut readers = self.readers.lock();
        let known = readers.iter().position(|reader| (reader.ino, reader.to) == (ino, offset));
        let new = || SequentialReader { ino, from: offset, to: offset, windows: VecDeque::new() };
        let mut reader = known.and_then(|at| readers.remove(at)).unwrap_or_else(new);
        reader.to = offset.saturating_add(length.into()).min(size).max(offset);
        while reader.windows.pop_front_if(|(start, _)| *start + WINDOW_BYTES <= reader.to).is_some() {}
        let ahead = (reader.to - reader.from).min(self.bytes_max) / WINDOW_BYTES * WINDOW_BYTES;
        let first = reader.windows.back().map_or(reader.to, |(start, _)| start + 1).next_multiple_of(WINDOW_BYTES);
        for offset in (first..size.min(reader.to + ahead)).step_by(WINDOW_BYTES as usize) {
            let started = fetch(FileRange { ino, offset, length: WINDOW_BYTES as u32 });
            reader.windows.push_back((offset, started.unwrap_or_else(|| async {}.boxed()).shared()));
        }
        if readers.len() == READERS_MAX {
            readers.pop_front();
        }
        readers.push_back(reader);
    }

    /// What was read ahead of this range was of no use: the file changes, or the cache is too small. Its reader begins
    /// again.
    pub(crate) fn forget(&self, range: FileRange) {
        self.readers.lock().retain(|reader| (reader.ino, reader.to) != (range.ino, range.offset));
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
        reads.for_each(|read| ahead.follow(read, 40 * MIB + MIB / 2, fetch));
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
