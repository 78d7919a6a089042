//! One segment file, and verified reads of its records.
//!
//! A segment is a preallocated file with a sequence of records ([`mod@format`]). Its number is called its *sequence*.
//! The writer appends to the newest segment. When that is full, the writer [*seals*](seal) it: it adds a Seal record,
//! a table of contents. That has one *row* for each record that stores an entry or a body, or that *truncates* the Raft
//! log: removes entries from its end. A caller finds the [`Position`] of a record in the log's index in memory, and
//! reads the record here.
//!
//! Disks damage data, so the reads of records return only verified bytes. For example, a read of 100 bytes of a body
//! fetches the record's *head* (its header and its table of checksums) and the 16 KiB block with those bytes. It checks
//! that the head is intact and belongs to the expected entry, and that the block matches its checksum. A mismatch is
//! [`StorageError::Damaged`], and so is a part of a record that the disk cannot read: a peer can repair both.

pub mod format;
pub mod scan;
pub mod seal;
pub mod staged;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use super::disk::DiskFile;
use super::entry::EntryId;
use super::error::StorageError;
use format::{
    HEADER_BYTES, LARGE_BODY_BYTES, Position, ROW_BYTES, RecordHeader, RecordKind, SealRow, SegmentHeader,
    corrupt_block, decode_record,
};
use keelfs_base::limits::BODY_CHECKSUM_BYTES;

/// Unreadable parts of a file are located in pieces of this size and alignment, the smallest unit that the kernel
/// reads.
pub const PIECE_BYTES: u64 = 4 << 10;
/// Bytes that [`ReadAhead`] reads at a time.
const AHEAD_BYTES: u64 = 256 << 10;
/// Bytes that [`Segment::is_hole`] reads at a time.
const HOLE_READ_BYTES: u64 = 256 << 10;

/// Name of the segment with this sequence.
pub fn segment_name(sequence: u32) -> String {
    format!("{sequence:016}.seg")
}

/// The sequence number in the name of a segment; `None` for other files.
pub fn segment_sequence(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(".seg")?;
    let sequence = digits.parse().ok()?;
    (segment_name(sequence) == name).then_some(sequence)
}

/// Whether the disk has lost the data, as opposed to another error of the read.
fn is_unreadable(error: &std::io::Error) -> bool {
    error.raw_os_error() == Some(libc::EIO)
}

/// An open segment. Readers hold it in an `Arc`, so they can finish a read after the log has removed the segment.
pub struct Segment {
    pub header: SegmentHeader,
    pub file: Arc<dyn DiskFile>,
    /// The path of the file, for messages.
    pub path: String,
    pub bounds: IndexBounds,
}

/// The read-ahead buffer of the *scrub*, the background task that verifies all records. The scrub bypasses the page
/// cache. Most records are small, and a read from the disk for each would load the disk too much.
#[derive(Default)]
pub struct ReadAhead {
    /// The sequence of the segment that `bytes` are from. `None`: the buffer is not valid.
    segment: Option<u32>,
    /// The offset of `bytes` in that segment.
    from: u64,
    bytes: Vec<u8>,
}

impl ReadAhead {
    /// Bytes `from..to` of a segment. Unless the buffer has them, it is filled from `from` on. `None` if that read
    /// fails, which may be because of bytes after `to`.
    fn get(&mut self, segment: &Segment, from: u64, to: u64) -> Option<&[u8]> {
        let is_same_segment = self.segment == Some(segment.header.sequence);
        let covers_range = self.from <= from && to <= self.from + self.bytes.len() as u64;
        if !(is_same_segment && covers_range) {
            let end = to.max(from + AHEAD_BYTES).min(segment.header.bytes);
            // The buffer stays invalid if the read fails.
            self.segment = None;
            self.bytes.resize(end.checked_sub(from)? as usize, 0);
            segment.file.read_past_cache(from, &mut self.bytes).ok()?;
            self.segment = Some(segment.header.sequence);
            self.from = from;
        }
        self.bytes.get((from - self.from) as usize..(to - self.from) as usize)
    }
}

/// The highest entry in a segment, and the lowest index from which a record in the segment truncates the Raft log.
///
/// These bounds order the removal of segments. For example, segment 7 holds entry 42, and segment 8 truncates the log
/// from 42 on. If segment 8 were removed before segment 7, a restart would find entry 42 again.
pub struct IndexBounds {
    /// One more than the highest index of an entry; 0 without entries.
    entries_end: AtomicU64,
    /// The lowest truncated index; `u64::MAX` without a truncation.
    truncated_from: AtomicU64,
}

impl Default for IndexBounds {
    fn default() -> IndexBounds {
        IndexBounds { entries_end: AtomicU64::new(0), truncated_from: AtomicU64::new(u64::MAX) }
    }
}

impl IndexBounds {
    /// Widen the bounds for a record of the segment.
    pub fn add(&self, row: &SealRow) {
        // The row of a truncation names the last entry that stays, so `next` is the first truncated index. If no entry
        // stays, the row has the index `u64::MAX`, which wraps to 0.
        let next = row.id.index.wrapping_add(1);
        match row.kind {
            RecordKind::Truncate => self.truncated_from.fetch_min(next, Ordering::Relaxed),
            RecordKind::Entry | RecordKind::Repair => self.entries_end.fetch_max(next, Ordering::Relaxed),
            _ => return,
        };
    }

    pub fn entries_end(&self) -> u64 {
        self.entries_end.load(Ordering::Relaxed)
    }

    /// Whether the segment has neither entries nor truncations.
    pub fn is_empty(&self) -> bool {
        self.entries_end() == 0 && !self.truncates()
    }

    /// Whether the segment has a truncation.
    pub fn truncates(&self) -> bool {
        self.truncates_below(u64::MAX)
    }

    /// Whether the segment truncates from an index below `older_end`. The caller passes the highest
    /// [`entries_end`](Self::entries_end) of some older segments, to learn whether the truncation may affect them.
    pub fn truncates_below(&self, older_end: u64) -> bool {
        self.truncated_from.load(Ordering::Relaxed) < older_end
    }
}

impl Segment {
    /// Close the file of a sealed segment, to save a descriptor. Later reads open the file again by its name.
    pub fn release(&self) {
        self.file.release(&segment_name(self.header.sequence));
    }

    /// Check whether somebody has deleted, replaced or truncated the open file. Returns what has happened, as words for
    /// a message, such as "was deleted". `None`: the file is in its place.
    pub fn loss(&self) -> io::Result<Option<&'static str>> {
        match self.file.has_name(&segment_name(self.header.sequence)) {
            // The name still refers to this file, but the file may have been truncated.
            Ok(true) => self.loss_by_length(self.file.length()),
            Ok(false) => Ok(Some("was replaced by another file")),
            // `loss_by_length` reports `NotFound` as a deleted file, and passes other errors on.
            Err(error) => self.loss_by_length(Err(error)),
        }
    }

    /// Like [`loss`](Self::loss), but judges only by `length`: the result of asking for the length of the file.
    pub fn loss_by_length(&self, length: io::Result<u64>) -> io::Result<Option<&'static str>> {
        match length {
            Ok(bytes) if bytes < self.header.bytes => Ok(Some("was truncated")),
            Ok(_) => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some("was deleted")),
            Err(error) => Err(error),
        }
    }

    /// The error for damage at this offset of the segment.
    pub fn damaged(&self, offset: u64, index: Option<u64>, what: impl Into<String>) -> StorageError {
        StorageError::Damaged { file: self.path.clone(), offset, index, what: what.into() }
    }

    /// The error for a failed operation on the segment; `operation` is a verb.
    pub fn io(&self, operation: &'static str, source: std::io::Error) -> StorageError {
        StorageError::Io { operation, file: self.path.clone(), source }
    }

    /// Bytes that are free for records after the offset `end`. Space is left for a Seal record with `rows` rows, and
    /// for the trailer at the end of the file, which points to the Seal record.
    pub fn free_bytes(&self, end: u64, rows: usize) -> u64 {
        // The header of the Seal record, the padding after its rows, and the trailer take at most 64 bytes each.
        let seal_bytes = rows * ROW_BYTES + 3 * HEADER_BYTES;
        self.header.bytes.saturating_sub(end + seal_bytes as u64)
    }

    /// Bytes `from..to` of the file, not verified.
    pub fn read(&self, from: u64, to: u64) -> Result<Vec<u8>, StorageError> {
        let mut buffer = vec![0; (to - from) as usize];
        self.file.read_at(from, &mut buffer).map_err(|e| self.io("read", e))?;
        Ok(buffer)
    }

    /// Like [`read`](Self::read), for a record of this index: a part that the disk cannot read is reported as damage.
    fn read_record_bytes(&self, index: u64, from: u64, to: u64) -> Result<Vec<u8>, StorageError> {
        self.read(from, to).map_err(|error| self.unreadable_as_damage(index, from, error))
    }

    /// Turn the error of an unreadable part of the disk into damage. Other errors stay as they are.
    fn unreadable_as_damage(&self, index: u64, from: u64, error: StorageError) -> StorageError {
        match error {
            StorageError::Io { source, .. } if is_unreadable(&source) => {
                self.damaged(from, Some(index), format!("unreadable: {source}"))
            }
            other => other,
        }
    }

    /// Like [`read`](Self::read), but returns zeros for the pieces that the disk cannot read. The offsets of those
    /// pieces are added to `unreadable`.
    pub fn read_or_zeros(&self, from: u64, to: u64, unreadable: &mut BTreeSet<u64>) -> Result<Vec<u8>, StorageError> {
        match self.read(from, to) {
            Err(StorageError::Io { source, .. }) if is_unreadable(&source) => {}
            other => return other,
        }

        // Some part is unreadable. Read piece by piece to find out which.
        let mut buffer = vec![0; (to - from) as usize];
        let mut at = from;
        while at < to {
            let piece = at - at % PIECE_BYTES;
            let next = (piece + PIECE_BYTES).min(to);
            let bytes = &mut buffer[(at - from) as usize..(next - from) as usize];
            match self.file.read_at(at, bytes) {
                Err(error) if is_unreadable(&error) => {
                    bytes.fill(0);
                    unreadable.insert(piece);
                }
                other => other.map_err(|e| self.io("read", e))?,
            }
            at = next;
        }
        Ok(buffer)
    }

    /// The command of the record at `position`, and its body if `with_body` is set (else empty). Verifies both, and
    /// that the record has this kind and id.
    pub fn read_record(
        &self,
        position: &Position,
        kind: RecordKind,
        id: EntryId,
        with_body: bool,
    ) -> Result<(Bytes, Bytes), StorageError> {
        let to = if with_body { position.body_end() } else { position.command_at() + position.command_bytes as u64 };
        let buffer = Bytes::from(self.read_record_bytes(id.index, position.offset as u64, to)?);

        let head = &buffer[..position.head_bytes()];
        let header = self.check_head(position, head, kind, id.index)?;
        // Of the id, `check_head` has compared only the index, because an import has no more than that. An entry must
        // also have the expected term and node.
        if kind == RecordKind::Entry && header.id != id {
            return Err(self.damaged(position.offset as u64, Some(id.index), "record of another entry"));
        }

        let command = buffer.slice(position.command_in_record());
        self.check_command(position, &header, &command, id.index)?;
        if !with_body {
            return Ok((command, Bytes::new()));
        }

        let body = buffer.slice(position.body_in_record()..);
        self.check_blocks(position, head, 0, &body, id.index)?;
        Ok((command, body))
    }

    /// Bytes `from..to` of the body of the record at `position`, verified.
    pub fn read_body(
        &self,
        position: &Position,
        kind: RecordKind,
        index: u64,
        from: u32,
        to: u32,
    ) -> Result<Bytes, StorageError> {
        // Each checksum covers a block, so the range is widened to whole blocks.
        let first_block = from as usize / BODY_CHECKSUM_BYTES;
        let start = first_block * BODY_CHECKSUM_BYTES;
        let stop = (to as usize).next_multiple_of(BODY_CHECKSUM_BYTES).min(position.body_bytes as usize);
        let (head, blocks) = if position.body_bytes < LARGE_BODY_BYTES {
            self.read_small_body(position, index, start, stop)?
        } else {
            self.read_large_body(position, index, start, stop)?
        };

        self.check_head(position, &head, kind, index)?;
        self.check_blocks(position, &head, first_block, &blocks, index)?;
        Ok(blocks.slice(from as usize - start..to as usize - start))
    }

    /// The head of a record and bytes `start..stop` of its small body, with one read. Not verified.
    fn read_small_body(
        &self,
        position: &Position,
        index: u64,
        start: usize,
        stop: usize,
    ) -> Result<(Bytes, Bytes), StorageError> {
        let to = position.body_at() + stop as u64;
        let buffer = Bytes::from(self.read_record_bytes(index, position.offset as u64, to)?);
        let head = buffer.slice(..position.head_bytes());
        let body_start = position.body_in_record();
        Ok((head, buffer.slice(body_start + start..body_start + stop)))
    }

    /// The head of a record and bytes `start..stop` of its large body, with one read each. Not verified.
    fn read_large_body(
        &self,
        position: &Position,
        index: u64,
        start: usize,
        stop: usize,
    ) -> Result<(Bytes, Bytes), StorageError> {
        let head = self.read_record_bytes(index, position.offset as u64, position.command_at())?;
        let body_at = position.body_at();
        let blocks = self.read_record_bytes(index, body_at + start as u64, body_at + stop as u64)?;
        Ok((head.into(), blocks.into()))
    }

    /// Header and checksum table of the record at `position`, verified.
    pub fn read_head(&self, position: &Position, kind: RecordKind, index: u64) -> Result<Vec<u8>, StorageError> {
        let head = self.read_record_bytes(index, position.offset as u64, position.command_at())?;
        self.check_head(position, &head, kind, index)?;
        Ok(head)
    }

    /// Verify a head, and that it has the expected kind, index and lengths. A Repair record is the intact copy of a
    /// damaged entry, so it is accepted in place of an entry.
    fn check_head(
        &self,
        position: &Position,
        head: &[u8],
        kind: RecordKind,
        index: u64,
    ) -> Result<RecordHeader, StorageError> {
        let header = decode_record(&self.header, position.offset, head).ok_or_else(|| {
            self.damaged(position.offset as u64, Some(index), "checksum mismatch in the record header")
        })?;

        let has_kind = header.kind == kind || (header.kind == RecordKind::Repair && kind == RecordKind::Entry);
        let has_lengths = header.command_bytes == position.command_bytes && header.body_bytes == position.body_bytes;
        if has_kind && has_lengths && header.id.index == index {
            Ok(header)
        } else {
            Err(self.damaged(position.offset as u64, Some(index), "record of another entry"))
        }
    }

    fn check_command(
        &self,
        position: &Position,
        header: &RecordHeader,
        command: &[u8],
        index: u64,
    ) -> Result<(), StorageError> {
        if crc32c::crc32c(command) != header.command_crc {
            return Err(self.damaged(position.command_at(), Some(index), "checksum mismatch in the command"));
        }
        Ok(())
    }

    /// Verify blocks of a body, from block number `first` on, against the checksums in `head`.
    fn check_blocks(
        &self,
        position: &Position,
        head: &[u8],
        first: usize,
        blocks: &[u8],
        index: u64,
    ) -> Result<(), StorageError> {
        match corrupt_block(head, first, blocks) {
            None => Ok(()),
            Some(block) => {
                let offset = position.body_at() + (block * BODY_CHECKSUM_BYTES) as u64;
                Err(self.damaged(offset, Some(index), "checksum mismatch in the body"))
            }
        }
    }

    /// Read the whole record from the disk, bypassing the page cache, and verify all its checksums.
    pub fn verify(
        &self,
        position: &Position,
        kind: RecordKind,
        index: u64,
        ahead: &mut ReadAhead,
    ) -> Result<(), StorageError> {
        let from = position.offset as u64;
        let to = position.body_end();
        let buffered = ahead.get(self, from, to);
        if buffered.is_some_and(|record| self.check_record(position, kind, index, record).is_ok()) {
            return Ok(());
        }

        // A failure above proves nothing: the buffer may have been filled before the record was written, or a
        // neighbouring record may be unreadable. So read this record alone.
        let mut record = vec![0; (to - from) as usize];
        let read = self.file.read_past_cache(from, &mut record).map_err(|e| self.io("read", e));
        read.map_err(|error| self.unreadable_as_damage(index, from, error))?;
        self.check_record(position, kind, index, &record)
    }

    /// Verify the head, the command and the body of a whole record.
    fn check_record(
        &self,
        position: &Position,
        kind: RecordKind,
        index: u64,
        record: &[u8],
    ) -> Result<(), StorageError> {
        let head = &record[..position.head_bytes()];
        let header = self.check_head(position, head, kind, index)?;
        self.check_command(position, &header, &record[position.command_in_record()], index)?;
        self.check_blocks(position, head, 0, &record[position.body_in_record()..], index)
    }

    /// The checksum of the command according to the head of the record at `position`.
    pub fn command_crc(&self, position: &Position, head: &[u8]) -> Option<u32> {
        decode_record(&self.header, position.offset, head).map(|header| header.command_crc)
    }

    /// Whether this body looks as if the log had freed it by punching a hole: the body is large, because only large
    /// bodies get holes, and it reads as zeros. So does a large body whose real content is all zeros.
    pub fn is_hole(&self, position: &Position) -> bool {
        if position.body_bytes < LARGE_BODY_BYTES {
            return false;
        }
        let mut at = position.body_at();
        let end = position.body_end();
        while at < end {
            let next = (at + HOLE_READ_BYTES).min(end);
            match self.read(at, next) {
                Ok(bytes) if bytes.iter().all(|byte| *byte == 0) => at = next,
                _ => return false,
            }
        }
        true
    }

    /// Open a segment file and decode its header.
    pub fn open(file: Arc<dyn DiskFile>, path: String) -> Result<Segment, StorageError> {
        let io = |operation, source| StorageError::Io { operation, file: path.clone(), source };
        let damaged = |offset, what: String| StorageError::Damaged { file: path.clone(), offset, index: None, what };

        let length = file.length().map_err(|e| io("stat", e))?;
        if length < HEADER_BYTES as u64 {
            return Err(damaged(length, "the file is truncated".into()));
        }

        let mut bytes = [0; HEADER_BYTES];
        file.read_at(0, &mut bytes).map_err(|source| {
            if is_unreadable(&source) { damaged(0, format!("unreadable: {source}")) } else { io("read", source) }
        })?;
        let header = SegmentHeader::decode(&bytes).map_err(|error| error.into_error(path.clone()))?;
        if length < header.bytes {
            return Err(damaged(length, "the file is truncated".into()));
        }
        Ok(Segment { header, file, path, bounds: IndexBounds::default() })
    }
}
