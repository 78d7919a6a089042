//! The contents of files in the [cache](super::cache), and how much a read fetches.
//!
//! A file is cached in aligned *pieces* of 128 KiB, and a miss normally fetches whole pieces. But a database reads
//! single pages all over its files, and would use little of each piece. So such a read fetches only its own range. That
//! range is cached as it is, and serves only the same range again, because a database repeats its ranges exactly.
//!
//! An own write outdates only the [blocks that it covers](super::changes), and the [`Head`] that is cached with all
//! bytes of the file.

use super::cache::{Cache, CacheFill, Cached, Key, Lease, Value};
use bytes::{Bytes, BytesMut};
use keelfs_fs::{Ino, LogIndex, Object};
use keelfs_protocol::{FileRange, Head};
use std::sync::Arc;

const PIECE_BYTES: u64 = 128 << 10;

/// What must be current in the result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Only the bytes. The [`Head`] may be from before this client's writes to other parts of the file.
    Bytes,
    BytesAndHead,
}

/// An earlier fetch from a file, which lets a read go ahead without waiting for an own write in flight.
///
/// For example, this client has fetched page 1 of a file, is now writing page 3, and wants to read page 5. Since that
/// fetch, no other client has changed the file, and this client has not written page 5. So every state of the node from
/// that fetch on has the right bytes of page 5, whether or not it includes the write.
pub(super) struct Baseline {
    /// The node to ask, and the time of the earlier fetch.
    ///
    /// The read may fetch more than the wanted bytes, such as page 3 without the write. So the response is cached as if
    /// it had been requested at the earlier time. The blocks of all later own writes then count as outdated.
    pub(super) fill: CacheFill,
    /// The version of the file at the earlier fetch.
    pub(super) version: LogIndex,
    pub(super) dependencies: Arc<[Object]>,
}

impl Cache {
    /// Pieces from different fetches can be combined, because bytes are taken from a piece only if they are unchanged
    /// since its fetch.
    pub(crate) fn read(&self, range: FileRange, needs: Needs) -> Option<(Head, Bytes)> {
        let lease = self.valid_lease()?;
        let read_exact_range = || self.read_entry(&lease, &Key::Range(range), range.offset, range, needs);
        self.read_pieces(&lease, range, needs).or_else(read_exact_range)
    }

    /// `None`: no own write to the file is in flight, or no earlier fetch shows that the range is unchanged.
    pub(super) fn baseline(&self, range: FileRange) -> Option<Baseline> {
        let lease = self.valid_lease()?;
        if !lease.changes.has_write_in_flight(range.ino) {
            return None;
        }
        let cached = self.entry_despite_own_writes(&lease, &Key::Head(range.ino))?;
        let Value::Head(head) = cached.value else { return None };
        // The result for a range beyond the known end depends on the size, which an own write may have changed.
        if range.end() > head.size || lease.changes.is_written(range, cached.requested_at) {
            return None;
        }
        let fill = CacheFill { node: lease.node?, requested_at: cached.requested_at };
        Some(Baseline { fill, version: head.version, dependencies: cached.dependencies.clone() })
    }

    /// This does not check that the lease is valid, so it serves only to decide what to read ahead.
    pub(crate) fn has_byte(&self, ino: Ino, offset: u64, needs: Needs) -> bool {
        self.read_first_piece(&self.lease.read(), FileRange { ino, offset, length: 1 }, needs).is_some()
    }

    /// A range within one piece is not copied.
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

    /// The part of a range that lies in the piece in which the range begins.
    fn read_first_piece(&self, lease: &Lease, range: FileRange, needs: Needs) -> Option<(Head, Bytes)> {
        let number = range.offset / PIECE_BYTES;
        self.read_entry(lease, &Key::Piece(range.ino, number), number * PIECE_BYTES, range, needs)
    }

    /// The part of `range` that the cached bytes under `key` cover, unless it is outdated. `start` is the offset of
    /// those bytes in the file, and is not above `range.offset`.
    fn read_entry(
        &self,
        lease: &Lease,
        key: &Key,
        start: u64,
        range: FileRange,
        needs: Needs,
    ) -> Option<(Head, Bytes)> {
        let cached = self.entry_despite_own_writes(lease, key)?;
        let Value::Bytes(head, bytes) = &cached.value else { return None };
        let position = |offset: u64| (offset - start).min(bytes.len() as u64) as usize;
        let part = bytes.slice(position(range.offset)..position(range.end()));

        // A read that is cut short by the end of the file depends on the size, which any own write may change.
        let range_passes_end_of_file = range.end() > head.size;
        // If the cached bytes stop before the end of the file, `part` is cut short by the end of its piece instead.
        let bytes_reach_end_of_file = start + bytes.len() as u64 >= head.size;
        let depends_on_size = range_passes_end_of_file && bytes_reach_end_of_file;
        let depends_on_head = needs == Needs::BytesAndHead || depends_on_size;
        let is_valid = if depends_on_head {
            lease.is_current(&cached)
        } else {
            !lease.changes.is_written(FileRange { length: part.len() as u32, ..range }, cached.requested_at)
        };
        is_valid.then_some((*head, part))
    }

    /// The caller must check the own writes.
    fn entry_despite_own_writes(&self, lease: &Lease, key: &Key) -> Option<Arc<Cached>> {
        self.entries.get(key).filter(|cached| {
            lease.changes.are_untouched_except_by_own_writes(&cached.dependencies, cached.requested_at)
        })
    }

    pub(crate) fn range_to_fetch(&self, range: FileRange) -> FileRange {
        if self.pays_to_fetch_pieces(range) { whole_pieces(range) } else { range }
    }

    /// Whether the program will probably read the rest of the pieces that this range covers.
    fn pays_to_fetch_pieces(&self, range: FileRange) -> bool {
        let lease = self.lease.read();
        let piece = last_piece(range);
        let has_piece = |number| self.entry_despite_own_writes(&lease, &Key::Piece(range.ino, number)).is_some();
        let last_miss_entry = self.entry_despite_own_writes(&lease, &Key::LastMiss(range.ino, piece));
        let last_miss = last_miss_entry.as_ref().map(|cached| &cached.value);

        if u64::from(range.length) >= PIECE_BYTES / 2 {
            return true;
        }
        // The program reads in sequence.
        if matches!(last_miss, Some(Value::Miss { end, .. }) if *end == range.offset) {
            return true;
        }
        // The piece lacks only what this client has written since, so fetching it again would gain little.
        if has_piece(piece) {
            return false;
        }
        // The program begins a file, or comes from the previous piece.
        let covers_start_of_piece = range.offset <= piece * PIECE_BYTES;
        if covers_start_of_piece && (piece == 0 || has_piece(piece - 1)) {
            return true;
        }
        // This is the second miss in the piece, and no other client has changed the file in between. If the file fits
        // into half of the cache, the piece will stay until its other parts are read.
        matches!(last_miss, Some(Value::Miss { file_bytes, .. }) if *file_bytes <= self.entries.capacity() / 2)
    }

    pub(super) fn store_whole_file(&self, fill: CacheFill, ino: Ino, head: Head, bytes: &[u8], objects: &[Object]) {
        if head.size <= PIECE_BYTES {
            self.store_bytes(fill, FileRange { ino, offset: 0, length: PIECE_BYTES as u32 }, head, bytes, objects);
        }
    }

    /// `objects` are the dependencies of the response.
    pub(crate) fn store_bytes(&self, fill: CacheFill, range: FileRange, head: Head, bytes: &[u8], objects: &[Object]) {
        let dependencies = Arc::<[Object]>::from(objects);
        let store = |key, value| {
            let cached = Cached { requested_at: fill.requested_at, dependencies: dependencies.clone(), value };
            self.entries.insert(key, Arc::new(cached));
        };

        // The `Head` lets this fetch serve as a `Baseline`.
        if (bytes.len() as u64) < head.size {
            store(Key::Head(range.ino), Value::Head(head));
        }
        // At the border of a piece, an empty range equals `whole_pieces(range)`, although it covers no piece.
        let consists_of_pieces = range.length > 0 && range == whole_pieces(range);
        if consists_of_pieces {
            store_pieces(range, head, bytes, &store);
        } else {
            store_exact_range(range, head, bytes, &store);
        }
    }
}

fn store_pieces(range: FileRange, head: Head, bytes: &[u8], store: &impl Fn(Key, Value)) {
    let first = range.offset / PIECE_BYTES;
    let is_beyond_end_of_file = range.offset >= head.size;
    if is_beyond_end_of_file {
        return store(Key::Piece(range.ino, first), copied(head, &[]));
    }
    let reaches_end_of_file = range.offset + bytes.len() as u64 >= head.size;
    for (piece, number) in bytes.chunks(PIECE_BYTES as usize).zip(first..) {
        let is_complete = piece.len() as u64 == PIECE_BYTES || reaches_end_of_file;
        if is_complete {
            store(Key::Piece(range.ino, number), copied(head, piece));
        }
    }
}

fn store_exact_range(range: FileRange, head: Head, bytes: &[u8], store: &impl Fn(Key, Value)) {
    if bytes.len() == range.bytes_in(head) {
        let end = range.offset + bytes.len() as u64;
        store(Key::Range(range), copied(head, bytes));
        store(Key::LastMiss(range.ino, last_piece(range)), Value::Miss { end, file_bytes: head.size });
    }
}

/// A slice would keep the whole response in memory after its other pieces are evicted.
fn copied(head: Head, bytes: &[u8]) -> Value {
    Value::Bytes(head, Bytes::copy_from_slice(bytes))
}

/// What is left of a range after its `first` bytes. `None`: the range or the file ends with them.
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
