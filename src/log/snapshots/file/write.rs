//! How the file of a Raft snapshot is staged and published. [`layout`](super::layout) gives the bytes.

use bytes::Bytes;
use std::io::IoSlice;
use std::sync::Arc;

use super::layout::{
    BUFFER_BYTES, END, END_BYTES, ITEM_BYTES_MAX, SnapshotId, encode_header, snapshot_index, snapshot_name,
};
use crate::disk::{Disk, DiskFile};
use crate::entry::EntryId;
use crate::error::StorageError;
use crate::segment::format::{put_u32, put_u64};
use crate::space::{rename, retry_when_full};

/// If it is dropped before it is published, its file is removed.
pub struct StagedSnapshot {
    disk: Arc<dyn Disk>,
    temporary: String,
    id: SnapshotId,
    bytes: u64,
    is_published: bool,
}

/// If the disk is full, `make_room` is called, and returns whether it has freed space for another attempt.
pub fn stage(
    disk: &Arc<dyn Disk>,
    temporary: String,
    last: EntryId,
    meta: &Bytes,
    items: &mut dyn Iterator<Item = Result<Bytes, StorageError>>,
    make_room: &dyn Fn() -> bool,
) -> Result<StagedSnapshot, StorageError> {
    let io = |operation, source| disk.io_error(operation, &temporary, source);
    let file = retry_when_full(make_room, || disk.create(&temporary)).map_err(|e| io("create", e))?;

    // From here on, an error drops `staged`, and that removes the file, which may have filled the disk. After a crash,
    // the next start removes the file.
    let id = SnapshotId { last, meta: meta.clone() };
    let mut staged =
        StagedSnapshot { disk: disk.clone(), temporary: temporary.clone(), id, bytes: 0, is_published: false };

    let buffer = Vec::with_capacity(BUFFER_BYTES);
    let mut output = SnapshotOutput { file: &*file, make_room, offset: 0, buffer, crc: 0 };
    write_contents(&mut output, last, meta, items, &|e| io("write", e))?;
    file.sync_data().map_err(|e| io("sync", e))?;
    staged.bytes = output.offset;
    Ok(staged)
}

impl StagedSnapshot {
    pub fn last(&self) -> EntryId {
        self.id.last
    }

    pub fn id(&self) -> &SnapshotId {
        &self.id
    }

    /// Give this snapshot its final name, and remove the snapshots with lower indexes. Returns its size in bytes.
    pub fn publish(mut self) -> Result<u64, StorageError> {
        let disk = self.disk.clone();
        let index = self.id.last.index;
        let name = snapshot_name(index);
        // Unlike `disk.rename`, this `rename` uses the slack if the disk is full.
        rename(&*disk, &self.temporary, &name).map_err(|e| disk.io_error("rename", &self.temporary, e))?;
        disk.sync_dir().map_err(|e| disk.io_error("sync the directory of", &name, e))?;

        for other in disk.list().map_err(|e| disk.io_error("list", "", e))? {
            if snapshot_index(&other).is_some_and(|other_index| other_index < index) {
                disk.remove(&other).map_err(|e| disk.io_error("remove", &other, e))?;
            }
        }
        self.is_published = true;
        Ok(self.bytes)
    }
}

impl Drop for StagedSnapshot {
    fn drop(&mut self) {
        if !self.is_published {
            let _ = self.disk.remove(&self.temporary);
        }
    }
}

/// `io` wraps the error of a write.
fn write_contents(
    output: &mut SnapshotOutput<'_>,
    last: EntryId,
    meta: &Bytes,
    items: &mut dyn Iterator<Item = Result<Bytes, StorageError>>,
    io: &dyn Fn(std::io::Error) -> StorageError,
) -> Result<(), StorageError> {
    output.put(&encode_header(last)).map_err(io)?;
    output.put_item(meta).map_err(io)?;

    let mut count = 0u64;
    for item in items {
        output.put_item(&item?).map_err(io)?;
        count += 1;
    }

    let mut end = [0; END_BYTES as usize];
    put_u32(&mut end, 0, END);
    put_u64(&mut end, 8, count);
    put_u32(&mut end, 16, output.crc);
    let end_crc = crc32c::crc32c(&end[8..]);
    put_u32(&mut end, 4, end_crc);
    output.put(&end).map_err(io)?;
    output.flush().map_err(io)
}

struct SnapshotOutput<'a> {
    file: &'a dyn DiskFile,
    make_room: &'a dyn Fn() -> bool,
    /// Where the buffer belongs in the file.
    offset: u64,
    buffer: Vec<u8>,
    /// The checksum of all bytes so far.
    crc: u32,
}

impl SnapshotOutput<'_> {
    fn put_item(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        if bytes.len() > ITEM_BYTES_MAX {
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, "an item exceeds 8 MiB"));
        }
        self.put(&(bytes.len() as u32).to_le_bytes())?;
        self.put(&crc32c::crc32c(bytes).to_le_bytes())?;
        self.put(bytes)
    }

    fn put(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        retry_when_full(self.make_room, || self.file.write_at(self.offset, &mut [IoSlice::new(&self.buffer)]))?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
