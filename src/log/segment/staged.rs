//! Encoded records that wait for the next write.
//!
//! The writer collects, or *stages*, several records here, and then writes them with one vectored write. A record
//! consists of a header with checksums, a command and a body. Headers, commands and small bodies are copied into one
//! buffer, the *arena*. Large bodies are not copied: each becomes a slice of its own, between two slices of the arena.

use std::io::IoSlice;

use bytes::Bytes;

use super::format::{LARGE_BODY_BYTES, Position, RecordHeader, SegmentHeader, encode_record};

/// Capacity that the arena keeps between writes, in bytes.
const ARENA_BYTES_KEPT: usize = 1 << 20;

/// The bytes of consecutive records.
#[derive(Default)]
pub struct StagedRecords {
    arena: Vec<u8>,
    /// Each large body, with the offset in the arena at which it belongs.
    bodies: Vec<(usize, Bytes)>,
}

impl StagedRecords {
    /// Begin with the header of a segment, for the first write to a new segment.
    pub fn with_header(segment: &SegmentHeader) -> StagedRecords {
        StagedRecords { arena: segment.encode().to_vec(), bodies: Vec::new() }
    }

    /// All staged bytes, in order.
    pub fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(2 * self.bodies.len() + 1);
        let mut from = 0;
        for (to, body) in &self.bodies {
            slices.push(IoSlice::new(&self.arena[from..*to]));
            slices.push(IoSlice::new(body));
            from = *to;
        }
        slices.push(IoSlice::new(&self.arena[from..]));
        slices
    }

    /// Add a record. Zeros before and after the body put the body and the next record where `position` says.
    pub fn push(
        &mut self,
        segment: &SegmentHeader,
        position: &Position,
        record: &RecordHeader,
        command: &[u8],
        body: &Bytes,
    ) {
        // This adds only the header and the checksums of the body.
        encode_record(segment, position.offset, record, body, &mut self.arena);
        self.arena.extend_from_slice(command);
        let command_end = position.command_at() + command.len() as u64;
        self.pad(position.body_at() - command_end);

        if position.body_bytes >= LARGE_BODY_BYTES {
            self.bodies.push((self.arena.len(), body.clone()))
        } else {
            self.arena.extend_from_slice(body)
        }
        self.pad(position.end() - position.body_end());
    }

    fn pad(&mut self, bytes: u64) {
        self.arena.resize(self.arena.len() + bytes as usize, 0);
    }

    pub fn clear(&mut self) {
        self.bodies.clear();
        self.arena.clear();
        self.arena.shrink_to(ARENA_BYTES_KEPT);
    }
}
