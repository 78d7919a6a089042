//! How the scrub reads records.
//!
//! An intact copy in the page cache could hide damage on the disk, so the scrub bypasses that cache. But most records
//! are small, and a read from the disk for each would load the disk too much. So the scrub reads ahead, into a buffer
//! of its own.

use super::Segment;
use super::format::{Position, RecordKind};
use crate::error::StorageError;

const AHEAD_BYTES: u64 = 256 << 10;

/// The read-ahead buffer of the scrub.
#[derive(Default)]
pub struct ReadAhead {
    /// The sequence of the segment that `bytes` are from. `None`: the buffer is not valid.
    segment: Option<u32>,
    from: u64,
    bytes: Vec<u8>,
}

impl ReadAhead {
    /// `None` if the range exceeds the segment, or if the read fails, which may be because of bytes after `to`.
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

impl Segment {
    /// Verify the whole record at `position`. A record that the disk cannot read counts as damaged too.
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
}
