//! One segment file.
//!
//! A segment is a preallocated file of records ([`mod@format`]). Its number is called its *sequence*. A caller finds
//! the [`Position`] of a record in the log's index in memory, and reads the record here.
//!
//! | file | what it holds |
//! |---|---|
//! | `format` | the bytes of a segment |
//! | `staged` | records that are encoded, but not written yet |
//! | `records` | verified reads of single records |
//! | `scrub` | verifying whole records past the page cache |
//! | `scan` | finding the records of a segment |
//! | `seal` | the table of contents |
//! | `bounds` | which entries a segment holds or truncates |

mod bounds;
pub mod format;
mod records;
pub mod scan;
mod scrub;
pub mod seal;
pub mod staged;

pub use bounds::IndexBounds;
pub use scrub::ReadAhead;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use crate::disk::DiskFile;
use crate::error::StorageError;
use format::{HEADER_BYTES, LARGE_BODY_BYTES, Position, ROW_BYTES, SegmentHeader};

/// Unreadable parts of a file are located in *pieces* of this size and alignment, the smallest unit that the kernel
/// reads.
pub const PIECE_BYTES: u64 = 4 << 10;
const HOLE_READ_BYTES: u64 = 256 << 10;

pub fn segment_name(sequence: u32) -> String {
    format!("{sequence:016}.seg")
}

pub fn segment_sequence(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(".seg")?;
    let sequence = digits.parse().ok()?;
    (segment_name(sequence) == name).then_some(sequence)
}

/// Whether the disk has lost the data, as opposed to another error of the read.
fn is_unreadable(error: &std::io::Error) -> bool {
    error.raw_os_error() == Some(libc::EIO)
}

/// What somebody other than the log has done to the file of a segment.
#[derive(Clone, Copy)]
pub enum Loss {
    Deleted,
    Replaced,
    Truncated,
}

impl Loss {
    /// The words that follow the path of the file in a message.
    pub fn description(self) -> &'static str {
        match self {
            Loss::Deleted => "was deleted",
            Loss::Replaced => "was replaced by another file",
            Loss::Truncated => "was truncated",
        }
    }
}

/// An open segment. Readers hold it in an `Arc`, so they can finish a read after the log has removed the segment.
pub struct Segment {
    pub header: SegmentHeader,
    pub file: Arc<dyn DiskFile>,
    /// For messages.
    pub path: String,
    pub bounds: IndexBounds,
}

impl Segment {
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

    /// Close the file of a sealed segment, to save a descriptor. Later reads open the file again by its name.
    pub fn release(&self) {
        self.file.release(&segment_name(self.header.sequence));
    }

    pub fn loss(&self) -> io::Result<Option<Loss>> {
        match self.file.has_name(&segment_name(self.header.sequence)) {
            Ok(true) => self.loss_by_length(self.file.length()),
            Ok(false) => Ok(Some(Loss::Replaced)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some(Loss::Deleted)),
            Err(error) => Err(error),
        }
    }

    /// Like [`loss`](Self::loss), but from the result of asking for the file's length, which shows no replacement.
    pub fn loss_by_length(&self, length: io::Result<u64>) -> io::Result<Option<Loss>> {
        match length {
            Ok(bytes) if bytes < self.header.bytes => Ok(Some(Loss::Truncated)),
            Ok(_) => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some(Loss::Deleted)),
            Err(error) => Err(error),
        }
    }

    pub fn damaged(&self, offset: u64, index: Option<u64>, what: impl Into<String>) -> StorageError {
        StorageError::Damaged { file: self.path.clone(), offset, index, what: what.into() }
    }

    pub fn io(&self, operation: &'static str, source: std::io::Error) -> StorageError {
        StorageError::Io { operation, file: self.path.clone(), source }
    }

    /// The bytes that are free for records after the offset `end`. Space is left for a Seal record with `rows` rows,
    /// and for the trailer.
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

    /// Whether this body looks as if a reclaim had punched a hole in its place. So does a large body whose real content
    /// is all zeros.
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
}
