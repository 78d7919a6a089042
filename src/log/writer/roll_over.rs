//! How the writer seals a full segment, and begins the next one.

use bytes::Bytes;
use std::io::IoSlice;

use super::Writer;
use super::create::create_segment;
use super::zeros::Zeros;
use crate::error::StorageError;
use crate::segment::format::{HEADER_BYTES, NO_ID, ROW_BYTES, RecordKind};
use crate::space::SegmentSpace;

impl Writer {
    pub(super) fn roll_over(&mut self) -> Result<(), StorageError> {
        self.seal()?;
        self.begin_next_segment()
    }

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

        // Check for a loss now, because writing the trailer restores the length of the file, and would hide a
        // truncation. A failed check counts as no loss.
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
            self.segment.release();
        }
        Ok(())
    }

    fn begin_next_segment(&mut self) -> Result<(), StorageError> {
        let SegmentSpace { spare, allocation_guard } = self.shared.claim_segment_space();
        let uses_spare = spare.is_some();
        let sequence = self.segment.header.sequence + 1;
        let (segment, end) = create_segment(&*self.shared.disk, &self.shared.options, spare, sequence, &self.recorded)?;
        drop(allocation_guard);

        let mut memory = self.shared.memory.lock();
        memory.active = sequence;
        memory.active_free_bytes = segment.free_bytes(end, 0);
        if uses_spare {
            memory.claimed_spares -= 1;
        }
        memory.segments.insert(sequence, segment.clone());

        self.segment = segment;
        self.end = end;
        // The new segment holds only its State record, which is durable and needs no proof.
        self.synced = end;
        self.proven = end;
        // The State record is the first control record.
        self.controls = 1;
        self.zeros = Zeros::default();
        Ok(())
    }
}
