//! The contents of files in the [cache](super::cache), and how much a read fetches.
//!
//! A file is kept in pieces. But a database reads single pages all over its files, and would use little of a piece. So
//! such a read fetches only its own range. That range is kept as it is, because a database repeats its ranges exactly.

use super::cache::{Cache, CacheFill, Cached, Key, Lease, Value};
use bytes::{Bytes, BytesMut};
use keelfs_fs::{Ino, LogIndex, Object};
use keelfs_protocol::{FileRange, Head};
use std::sync::Arc;

const PIECE_BYTES: u64 = 128 << 10;

/// What must be current in the result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// The [`Head`] may lack this client's writes to other parts of the file.
    Bytes,
    BytesAndHead,
}

/// An earlier fetch from a file. Since then, only this client has written to the file, and not to the wanted bytes.
pub(super) struct Baseline {
    /// With the time of that fetch, so that all later writes outdate their ranges of what is fetched now.
    pub(super) fill: CacheFill,
    pub(super) version: LogIndex,
    pub(super) dependencies: Arc<[Object]>,
}

impl Cache {
    /// Bytes of a file, if all of them are kept. They are of one version: all are valid at the same time.
    pub(crate) fn read(&self, range: FileRange, needs: Needs) -> Option<(Head, Bytes)> {
        let lease = self.valid_lease()?;
        let exact = || self.part(&lease, &Key::Range(range), range.offset, range, needs);
        self.read_pieces(&lease, range, needs).or_else(exact)
    }

    /// `None` also if no write to the file is in flight.
    pub(super) fn baseline(&self, range: FileRange) -> Option<Baseline> {
        let lease = self.valid_lease().filter(|lease| lease.changes.has_write_in_flight(range.ino))?;
        let copy = self.at_most_written(&lease, &Key::Head(range.ino))?;
        let Value::Head(head) = copy.value else { return None };
        if range.end() > head.size || lease.changes.is_written(range, copy.asked) {
            return None;
        }
        let fill = CacheFill { node: lease.node?, asked: copy.asked };
        Some(Baseline { fill, version: head.version, dependencies: copy.dependencies.clone() })
    }

    /// Whether the byte of a file at this offset is kept in a piece.
    pub(crate) fn has_byte(&self, ino: Ino, offset: u64, needs: Needs) -> bool {
        self.read_first_piece(&self.lease.read(), FileRange { ino, offset, length: 1 }, needs).is_some()
    }

    fn read_pieces(&self, lease: &Lease, range: FileRange, needs: Needs) -> Option<(Head, Bytes)> {
        let (head, first) = self.read_first_piece(lease, range, needs)?;
        let Some(mut rest) = rest_after(range, &first, head) else { return Some((head, first)) };
        let mut all = BytesMut::with_capacity(range.bytes_in(head));
        all.extend_from_slice(&first);
        loop {
            let (head, bytes) = self.read_first_piece(lease, rest, needs)?;
            all.extend_from_slice(&bytes);
            match rest_after(rest, &bytes, head) {
                Some(next) => rest = next,
                None => return Some((head, all.freeze())),
            }
        }
    }

    fn read_first_piece(&self, lease: &Lease, range: FileRange, needs: Needs) -> Option<(Head, Bytes)> {
        let number = range.offset / PIECE_BYTES;
        self.part(lease, &Key::Piece(range.ino, number), number * PIECE_BYTES, range, needs)
    }

    /// The beginning of a range, from the bytes that are kept under this key. These begin at `start` in the file.
    fn part(&self, lease: &Lease, key: &Key, start: u64, range: FileRange, needs: Needs) -> Option<(Head, Bytes)> {
        let copy = self.at_most_written(lease, key)?;
        let Value::Bytes(head, bytes) = &copy.value else { return None };
        let position = |offset: u64| (offset - start).min(bytes.len() as u64) as usize;
        let part = bytes.slice(position(range.offset)..position(range.end()));
        // Any write may have moved the end of the file.
        let finds_end = range.end() > head.size && start + bytes.len() as u64 >= head.size;
        let is_valid = if needs == Needs::BytesAndHead || finds_end {
            lease.is_current(&copy)
        } else {
            !lease.changes.is_written(FileRange { length: part.len() as u32, ..range }, copy.asked)
        };
        is_valid.then_some((*head, part))
    }

    /// What is kept under this key, unless more than own writes has changed its file.
    fn at_most_written(&self, lease: &Lease, key: &Key) -> Option<Arc<Cached>> {
        self.entries.get(key).filter(|copy| lease.changes.are_at_most_written(&copy.dependencies, copy.asked))
    }

    /// The range to fetch for a read that the cache cannot answer.
    pub(crate) fn range_to_fetch(&self, range: FileRange) -> FileRange {
        if self.pays_to_fetch_pieces(range) { whole_pieces(range) } else { range }
    }

    fn pays_to_fetch_pieces(&self, range: FileRange) -> bool {
        let lease = self.lease.read();
        let number = last_piece(range);
        let has_piece = |number| self.at_most_written(&lease, &Key::Piece(range.ino, number)).is_some();
        let last_miss = self.at_most_written(&lease, &Key::LastMiss(range.ino, number));
        match last_miss.as_ref().map(|copy| &copy.value) {
            _ if u64::from(range.length) >= PIECE_BYTES / 2 => true,
            // The program reads in sequence.
            Some(Value::Miss { end, .. }) if *end == range.offset => true,
            // Only what this client has written since is missing.
            _ if has_piece(number) => false,
            // The program begins a file, or comes from the piece before.
            _ if range.offset <= number * PIECE_BYTES && (number == 0 || has_piece(number - 1)) => true,
            // No other client has changed the file between two misses, and the piece will stay until the rest is read.
            Some(Value::Miss { file_bytes, .. }) => *file_bytes <= self.entries.capacity() / 2,
            _ => false,
        }
    }

    /// Keep the response to a read of this range.
    pub(crate) fn keep_bytes(&self, fill: CacheFill, range: FileRange, head: Head, bytes: &[u8], objects: &[Object]) {
        let dependencies = Arc::<[Object]>::from(objects);
        let keep = |key, value| {
            self.entries.insert(key, Arc::new(Cached { asked: fill.asked, dependencies: dependencies.clone(), value }));
        };
        // A slice would keep the whole response in memory after the other pieces are evicted.
        let copy = |bytes| Value::Bytes(head, Bytes::copy_from_slice(bytes));
        let end = range.offset + bytes.len() as u64;
        if (bytes.len() as u64) < head.size {
            keep(Key::Head(range.ino), Value::Head(head));
        }
        if range.length == 0 || range != whole_pieces(range) {
            if bytes.len() == range.bytes_in(head) {
                keep(Key::Range(range), copy(bytes));
                keep(Key::LastMiss(range.ino, last_piece(range)), Value::Miss { end, file_bytes: head.size });
            }
            return;
        }
        let first = range.offset / PIECE_BYTES;
        if range.offset >= head.size {
            return keep(Key::Piece(range.ino, first), copy(&[]));
        }
        for (piece, number) in bytes.chunks(PIECE_BYTES as usize).zip(first..) {
            if piece.len() as u64 == PIECE_BYTES || end >= head.size {
                keep(Key::Piece(range.ino, number), copy(piece));
            }
        }
    }
}

/// What is left of a range after its first bytes. `None`: the range or the file ends with them.
fn rest_after(range: FileRange, first: &[u8], head: Head) -> Option<FileRange> {
    let length = range.length - first.len() as u32;
    let rest = FileRange { ino: range.ino, offset: range.offset + first.len() as u64, length };
    (rest.bytes_in(head) > 0).then_some(rest)
}

fn last_piece(range: FileRange) -> u64 {
    range.end().saturating_sub(1) / PIECE_BYTES
}

fn whole_pieces(range: FileRange) -> FileRange {
    let from = range.offset / PIECE_BYTES * PIECE_BYTES;
    let to = range.end().checked_next_multiple_of(PIECE_BYTES).unwrap_or(u64::MAX);
    FileRange { ino: range.ino, offset: from, length: (to - from).min(u32::MAX.into()) as u32 }
}

#[cfg(test)]
mod tests;
