//! Verified reads of the records of a segment.
//!
//! A read checks that the head is intact and belongs to the expected entry, and that each block of the body that it
//! needs matches its checksum. A mismatch is [`StorageError::Damaged`], and so is a part of a record that the disk
//! cannot read: a peer can repair both.

use bytes::Bytes;
use keelfs_base::limits::BODY_CHECKSUM_BYTES;

use super::Segment;
use super::format::{LARGE_BODY_BYTES, Position, RecordHeader, RecordKind, corrupt_block, decode_record};
use crate::entry::EntryId;
use crate::error::StorageError;

impl Segment {
    /// The command and the body of entry `id`.
    pub fn read_entry(&self, position: &Position, id: EntryId) -> Result<(Bytes, Bytes), StorageError> {
        let record = Bytes::from(self.read_record_bytes(id.index, position.offset as u64, position.body_end())?);
        let command = self.verified_command(position, id, &record)?;
        let body = record.slice(position.body_in_record()..);
        self.check_blocks(position, &record[..position.head_bytes()], 0, &body, id.index)?;
        Ok((command, body))
    }

    pub fn read_entry_command(&self, position: &Position, id: EntryId) -> Result<Bytes, StorageError> {
        let command_end = position.command_at() + position.command_bytes as u64;
        let record = Bytes::from(self.read_record_bytes(id.index, position.offset as u64, command_end)?);
        self.verified_command(position, id, &record)
    }

    fn verified_command(&self, position: &Position, id: EntryId, record: &Bytes) -> Result<Bytes, StorageError> {
        let header = self.check_head(position, &record[..position.head_bytes()], RecordKind::Entry, id.index)?;
        // `check_head` has compared only the index, because it also checks imports, which have no whole id.
        if header.id != id {
            return Err(self.damaged(position.offset as u64, Some(id.index), "record of another entry"));
        }
        let command = record.slice(position.command_in_record());
        self.check_command(position, &header, &command, id.index)?;
        Ok(command)
    }

    /// Bytes `from..to` of the body.
    pub fn read_body(
        &self,
        position: &Position,
        kind: RecordKind,
        index: u64,
        from: u32,
        to: u32,
    ) -> Result<Bytes, StorageError> {
        let first_block = from as usize / BODY_CHECKSUM_BYTES;
        let start = first_block * BODY_CHECKSUM_BYTES;
        let stop = (to as usize).next_multiple_of(BODY_CHECKSUM_BYTES).min(position.body_bytes as usize);
        // One read from the head to `stop` also fetches all of the body before `start`. That is little in a small body,
        // but a large body needs a second read to skip those bytes.
        let (head, blocks) = if position.body_bytes < LARGE_BODY_BYTES {
            self.read_small_body(position, index, start, stop)?
        } else {
            self.read_large_body(position, index, start, stop)?
        };

        self.check_head(position, &head, kind, index)?;
        self.check_blocks(position, &head, first_block, &blocks, index)?;
        Ok(blocks.slice(from as usize - start..to as usize - start))
    }

    /// The head of a record and bytes `start..stop` of its body. Not verified.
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

    pub fn read_head(&self, position: &Position, kind: RecordKind, index: u64) -> Result<Vec<u8>, StorageError> {
        let head = self.read_record_bytes(index, position.offset as u64, position.command_at())?;
        self.check_head(position, &head, kind, index)?;
        Ok(head)
    }

    /// `None`: the head is damaged.
    pub fn command_crc(&self, position: &Position, head: &[u8]) -> Option<u32> {
        decode_record(&self.header, position.offset, head).map(|header| header.command_crc)
    }

    fn read_record_bytes(&self, index: u64, from: u64, to: u64) -> Result<Vec<u8>, StorageError> {
        self.read(from, to).map_err(|error| self.unreadable_as_damage(index, from, error))
    }

    pub(super) fn check_record(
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

    /// `blocks` begins with the block number `first`.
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
}
