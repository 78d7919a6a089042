//! *Staged* records: those that are encoded in memory, and wait for the next vectored write.
//!
//! Heads, commands and small bodies are copied into one buffer, the *arena*. Large bodies are not copied: each becomes
//! a slice of its own, between two slices of the arena.

use std::io::IoSlice;

use bytes::Bytes;

use super::format::{LARGE_BODY_BYTES, Position, RecordHeader, SegmentHeader, encode_record};

const ARENA_BYTES_KEPT: usize = 1 << 20;

#[derive(Default)]
pub struct StagedRecords {
    arena: Vec<u8>,
    /// Each large body, with the offset in the arena at which it belongs.
    bodies: Vec<(usize, Bytes)>,
}

impl StagedRecords {
    /// For the first write to a new segment.
    pub fn with_header(segment: &SegmentHeader) -> StagedRecords {
        StagedRecords { arena: segment.encode().to_vec(), bodies: Vec::new() }
    }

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

    pub fn push(
        &mut self,
        segment: &SegmentHeader,
        position: &Position,
        record: &RecordHeader,
        command: &[u8],
        body: &Bytes,
    ) {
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
