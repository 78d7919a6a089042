//! How the writer leaves a full segment for the next one.
//!
//! The log is a series of files of fixed size, the *segments*, and the [writer](super) appends to the newest, *active*
//! one. When that segment is full, the writer *seals* it: it appends a Seal record, and writes a *trailer* at the end
//! of the file, which points to that record. The Seal record is a table of contents, made of the writer's `rows`. It
//! spares the next start reading the whole segment.
//!
//! The next segment begins with a State record, which repeats the writer's `recorded`: the vote, and the last purged,
//! committed and appended entry. So these facts survive the removal of older segments.

use bytes::Bytes;
use std::io::IoSlice;

use super::Writer;
use super::create::create_segment;
use super::zeros::Zeros;
use crate::error::StorageError;
use crate::segment::format::{HEADER_BYTES, NO_ID, ROW_BYTES, RecordKind};
use crate::space::SegmentSpace;

impl Writer {
    /// Seal this segment and continue in the next one, which is written only after all of this one is durable.
    pub(super) fn roll_over(&mut self) -> Result<(), StorageError> {
        self.seal()?;
        self.begin_next_segment()
    }

    /// Write the records that are still *staged* in memory, the Seal record and the trailer, and sync the segment.
    fn seal(&mut self) -> Result<(), StorageError> {
        self.flush()?;

        let seal_offset = self.end as u32;
        let mut encoded_rows = Vec::with_capacity(self.rows.len() * ROW_BYTES);
        for row in self.rows.drain(..) {
            row.encode(&mut encoded_rows);
        }
        let position = self.next_position(&encoded_rows, &Bytes::new());
        self.stage_at(RecordKind::Seal, NO_ID, position, &encoded_rows, &Bytes::new());
        self.flush()?;

        // Somebody may have deleted, replaced or truncated the file; `loss` then says which. Check now, because writing
        // the trailer restores the length of the file, and would hide a truncation. A failed check counts as no loss.
        let loss = self.segment.loss().unwrap_or_default();

        let trailer = self.segment.header.trailer(seal_offset);
        let trailer_at = self.segment.header.bytes - HEADER_BYTES as u64;
        let written = self.segment.file.write_at(trailer_at, &mut [IoSlice::new(&trailer)]);
        written.map_err(|e| self.segment.io("write", e))?;
        self.sync()?;

        if let Some(loss) = loss {
            // Keep the file open, because its descriptor may be the only way to the data. Remember the loss for the
            // later checks for missing files, which can no longer see a truncation.
            self.shared.memory.lock().lost_before_seal.insert(self.segment.header.sequence, loss);
        } else {
            // Close the file. Readers open it again by its name.
            self.segment.release();
        }
        Ok(())
    }

    /// Create the next segment, and make it the active one.
    fn begin_next_segment(&mut self) -> Result<(), StorageError> {
        // A spare is a preallocated file, which counts as free space of the log until it has become a segment.
        let SegmentSpace { spare, allocation_guard } = self.shared.claim_segment_space();
        let uses_spare = spare.is_some();
        let sequence = self.segment.header.sequence + 1;
        // This also writes the State record, which ends at the offset `end`.
        let (segment, end) = create_segment(&*self.shared.disk, &self.shared.options, spare, sequence, &self.recorded)?;
        drop(allocation_guard);

        let mut memory = self.shared.memory.lock();
        memory.active = sequence;
        // The table of contents of the new segment has 0 rows so far.
        memory.active_free_bytes = segment.free_bytes(end, 0);
        if uses_spare {
            memory.claimed_spares -= 1;
        }
        memory.segments.insert(sequence, segment.clone());

        self.segment = segment;
        self.end = end;
        // The new segment holds only its State record, which is durable. So no sync is due, and no later record needs
        // to prove that the State record is durable.
        self.synced = end;
        self.proven = end;
        // The State record is the segment's first *control record*: a record that no other node could replace.
        self.controls = 1;
        // Zeros that are written ahead speed up small syncs. This segment has none yet.
        self.zeros = Zeros::default();
        Ok(())
    }
}
