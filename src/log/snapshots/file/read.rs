//! How the file of a Raft snapshot is read: in one pass, one item at a time.
//!
//! An item is returned only if it matches its checksum. But only the end shows that the file is complete. So a caller
//! may get intact items, and then an error.

use bytes::Bytes;
use std::sync::Arc;

use super::layout::{BUFFER_BYTES, END, END_BYTES, ITEM_BYTES_MAX, ITEM_HEADER_BYTES, SnapshotId, decode_header};
use crate::disk::{Disk, DiskFile};
use crate::entry::EntryId;
use crate::error::StorageError;
use crate::segment::format::{HEADER_BYTES, get_u32, get_u64};

/// Streams and verifies the items of a snapshot file.
pub struct SnapshotReader {
    /// The last entry that the snapshot covers.
    pub last: EntryId,
    pub meta: Bytes,
    input: SnapshotInput,
    /// The number of items that were read so far, without the meta.
    items: u64,
    /// The end or an error was reached.
    ended: bool,
}

impl std::fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotReader").field("last", &self.last).field("file", &self.input.path).finish()
    }
}

impl SnapshotReader {
    pub fn id(&self) -> SnapshotId {
        SnapshotId { last: self.last, meta: self.meta.clone() }
    }

    pub fn bytes(&self) -> u64 {
        self.input.length
    }

    pub(super) fn open(disk: &dyn Disk, name: &str) -> Result<SnapshotReader, StorageError> {
        SnapshotReader::open_by(disk, name, DiskFile::read_at)
    }

    pub(super) fn open_past_cache(disk: &dyn Disk, name: &str) -> Result<SnapshotReader, StorageError> {
        SnapshotReader::open_by(disk, name, DiskFile::read_past_cache)
    }

    fn open_by(disk: &dyn Disk, name: &str, read: ReadFn) -> Result<SnapshotReader, StorageError> {
        let path = disk.path_of(name);
        let file = disk.open(name).map_err(|e| disk.io_error("open", name, e))?;
        let length = file.length().map_err(|e| disk.io_error("stat", name, e))?;
        let mut input =
            SnapshotInput { file, read, path: path.clone(), length, offset: 0, buffer: Bytes::new(), crc: 0 };

        let header = input.take(HEADER_BYTES)?;
        let last = decode_header(&header).map_err(|error| error.into_error(path))?;
        let Some(meta) = input.take_item()? else { return Err(input.damaged("there is no meta item")) };
        Ok(SnapshotReader { last, meta, input, items: 0, ended: false })
    }

    /// Verify the whole file. Returns its size in bytes.
    pub fn verify(self) -> Result<u64, StorageError> {
        let bytes = self.input.length;
        for item in self {
            item?;
        }
        Ok(bytes)
    }

    fn read_next(&mut self) -> Result<Option<Bytes>, StorageError> {
        if let Some(item) = self.input.take_item()? {
            self.items += 1;
            return Ok(Some(item));
        }

        // The checksum of the file does not cover the end, so note it before the end is taken.
        let file_crc = self.input.crc;
        let end = self.input.take(END_BYTES as usize)?;
        let is_end_intact = get_u32(&end, 4) == crc32c::crc32c(&end[8..]);
        let matches_contents = get_u64(&end, 8) == self.items && get_u32(&end, 16) == file_crc;
        if is_end_intact && matches_contents && self.input.remaining() == 0 {
            Ok(None)
        } else {
            Err(self.input.damaged("checksum mismatch in the whole snapshot"))
        }
    }
}

impl Iterator for SnapshotReader {
    type Item = Result<Bytes, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let next = self.read_next().transpose();
        self.ended = !matches!(next, Some(Ok(_)));
        next
    }
}

/// How a file is read: with or without the page cache.
type ReadFn = fn(&(dyn DiskFile + 'static), u64, &mut [u8]) -> std::io::Result<()>;

struct SnapshotInput {
    file: Arc<dyn DiskFile>,
    read: ReadFn,
    path: String,
    length: u64,
    /// How far the file was read, at most `length`. The bytes in `buffer` are the last ones before this offset.
    offset: u64,
    /// The bytes that were read from the file, but not taken yet.
    buffer: Bytes,
    /// The checksum of all bytes that were taken so far.
    crc: u32,
}

impl SnapshotInput {
    fn remaining(&self) -> u64 {
        self.length - self.offset + self.buffer.len() as u64
    }

    fn damaged(&self, what: &str) -> StorageError {
        let offset = self.offset - self.buffer.len() as u64;
        StorageError::Damaged { file: self.path.clone(), offset, index: None, what: what.into() }
    }

    /// The next item; `None` at the end marker, which stays in the buffer.
    fn take_item(&mut self) -> Result<Option<Bytes>, StorageError> {
        self.fill(ITEM_HEADER_BYTES)?;
        let length = get_u32(&self.buffer, 0);
        let crc = get_u32(&self.buffer, 4);
        if length == END {
            return Ok(None);
        }
        if length as usize > ITEM_BYTES_MAX {
            return Err(self.damaged("invalid item length"));
        }

        self.take(ITEM_HEADER_BYTES)?;
        let item = self.take(length as usize)?;
        if crc32c::crc32c(&item) == crc { Ok(Some(item)) } else { Err(self.damaged("checksum mismatch in an item")) }
    }

    fn take(&mut self, bytes: usize) -> Result<Bytes, StorageError> {
        self.fill(bytes)?;
        let taken = self.buffer.split_to(bytes);
        self.crc = crc32c::crc32c_append(self.crc, &taken);
        Ok(taken)
    }

    /// Read until the buffer holds at least this many bytes.
    fn fill(&mut self, bytes: usize) -> Result<(), StorageError> {
        if self.buffer.len() >= bytes {
            return Ok(());
        }
        if self.remaining() < bytes as u64 {
            return Err(self.damaged("the file is truncated"));
        }

        let missing = bytes - self.buffer.len();
        let rest_of_file = (self.length - self.offset) as usize;
        let more = missing.max(BUFFER_BYTES).min(rest_of_file);
        let mut buffer = vec![0; self.buffer.len() + more];
        buffer[..self.buffer.len()].copy_from_slice(&self.buffer);

        let read = (self.read)(&*self.file, self.offset, &mut buffer[self.buffer.len()..]);
        read.map_err(|source| match source.raw_os_error() {
            // Reported as damage, because another node can supply the snapshot.
            Some(libc::EIO) => self.damaged(&format!("unreadable: {source}")),
            _ => StorageError::Io { operation: "read", file: self.path.clone(), source },
        })?;
        self.offset += more as u64;
        self.buffer = buffer.into();
        Ok(())
    }
}
