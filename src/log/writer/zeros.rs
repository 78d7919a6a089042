//! Zeros ahead of small records.
//!
//! The blocks of a segment are allocated, but not written. The first sync of such a block also writes the file system's
//! metadata, usually through its journal. PostgreSQL fills whole segments with zeros for that reason; here that would
//! write every large file twice. So zeros precede only a run of small batches, in proportion to its length.

use std::io::IoSlice;
use std::ops::Range;

use crate::error::StorageError;
use crate::segment::Segment;

/// A larger batch ends a run.
const SMALL_BATCH_BYTES: u64 = 32 << 10;
/// The zeros that are written at once are at most so many times the bytes of the run, …
const AHEAD_FACTOR: u64 = 4;
/// … and within these limits.
const AHEAD_BYTES: Range<u64> = 16 << 10..256 << 10;
const BLOCK_BYTES: usize = 4096;

/// For one segment.
#[derive(Default)]
pub struct Zeros {
    /// Bytes of the small batches since the last large one.
    run: u64,
    /// Zeros were written up to here.
    end: u64,
}

impl Zeros {
    /// This range of the segment is about to be synced, and nothing after it is in use.
    pub fn write_ahead(&mut self, segment: &Segment, batch: Range<u64>) -> Result<(), StorageError> {
        let bytes = batch.end - batch.start;
        self.run = if bytes <= SMALL_BATCH_BYTES { self.run + bytes } else { 0 };
        let ahead = (AHEAD_FACTOR * self.run).min(AHEAD_BYTES.end);
        if batch.end <= self.end || ahead < AHEAD_BYTES.start {
            return Ok(());
        }
        let from = batch.end.next_multiple_of(BLOCK_BYTES as u64);
        let blocks = ahead.min(segment.header.bytes.saturating_sub(from)) / BLOCK_BYTES as u64;
        self.end = from + blocks * BLOCK_BYTES as u64;
        // One by one: a large write gets one large folio in the page cache, which each sync would have to search.
        (from..self.end).step_by(BLOCK_BYTES).try_for_each(|at| {
            segment.file.write_at(at, &mut [IoSlice::new(&[0; BLOCK_BYTES])]).map_err(|e| segment.io("write", e))
        })
    }
}
