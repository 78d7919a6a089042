//! Writes zeros ahead of small records, which makes their syncs faster.
//!
//! The blocks of a new segment are allocated, but not written. When such a block is written and synced for the first
//! time, the file system must also write its own metadata. PostgreSQL avoids that by filling whole segments with zeros
//! in advance. But this log also stores the data of the users' files, so all that data would cost two writes.
//!
//! So the writer writes zeros only during a *run* of small batches. The longer the run, the more zeros. One sync then
//! updates the metadata of all those blocks, and the next batches only overwrite data.

use std::io::IoSlice;
use std::ops::Range;

use crate::error::StorageError;
use crate::segment::Segment;

/// A larger batch ends a run.
const SMALL_BATCH_BYTES: u64 = 32 << 10;
/// The bytes of zeros that are written at once, as a multiple of the bytes of the run.
const AHEAD_FACTOR: u64 = 4;
/// Fewer zeros than this are not written at all.
const AHEAD_BYTES_MIN: u64 = 16 << 10;
const AHEAD_BYTES_MAX: u64 = 256 << 10;
const BLOCK_BYTES: usize = 4096;

#[derive(Default)]
pub struct Zeros {
    run_bytes: u64,
    /// Zeros were written up to this offset.
    end: u64,
}

impl Zeros {
    /// `batch` is the range of the segment that is about to be synced; nothing after it may be in use.
    pub fn write_ahead(&mut self, segment: &Segment, batch: Range<u64>) -> Result<(), StorageError> {
        let batch_bytes = batch.end - batch.start;
        self.run_bytes = if batch_bytes <= SMALL_BATCH_BYTES { self.run_bytes + batch_bytes } else { 0 };
        let ahead_bytes = (AHEAD_FACTOR * self.run_bytes).min(AHEAD_BYTES_MAX);
        let has_zeros_left = batch.end <= self.end;
        if has_zeros_left || ahead_bytes < AHEAD_BYTES_MIN {
            return Ok(());
        }

        let from = batch.end.next_multiple_of(BLOCK_BYTES as u64);
        let rest_of_segment = segment.header.bytes.saturating_sub(from);
        let blocks = ahead_bytes.min(rest_of_segment) / BLOCK_BYTES as u64;
        self.end = from + blocks * BLOCK_BYTES as u64;

        // For one large write, Linux would create one large folio in the page cache, and each later sync would have to
        // search all of that folio for the few changed blocks.
        for at in (from..self.end).step_by(BLOCK_BYTES) {
            segment.file.write_at(at, &mut [IoSlice::new(&[0; BLOCK_BYTES])]).map_err(|e| segment.io("write", e))?;
        }
        Ok(())
    }
}
