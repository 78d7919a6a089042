//! The files of Raft snapshots: their layout, and how they are written and read.
//!
//! A snapshot can be large, so it is streamed as a sequence of opaque *items*, each with a checksum. The first item,
//! the *meta*, is the caller's description of the snapshot. The header names the last entry that the snapshot covers.
//! A file consists of the header, the items and the *end*. Offsets and lengths are in bytes:
//!
//! ```text
//! part     offset  length  content
//! header        0       8  "keelsnap"
//!               8       4  the format version
//!              12       4  zeros
//!              16      24  the term, the node and the index of the last entry, 8 bytes each
//!              40      20  zeros
//!              60       4  CRC32C of the bytes 0..60 of the header
//! item          0       4  the length n of the content
//!               4       4  CRC32C of the content
//!               8       n  the content
//! end           0       4  0xffffffff
//!               4       4  CRC32C of the bytes 8..20 of the end
//!               8       8  the number of items, without the meta
//!              16       4  CRC32C of the whole file before the end
//! ```
//!
//! A crash must not leave the node without a valid snapshot. So a snapshot is first *staged*: written and synced under
//! a temporary name. Then it is *published*: it is renamed, the directory is synced, and only then are older snapshots
//! removed.
//!
//! A crash just before that removal leaves an older snapshot, which is used if the newest one is damaged. That choice
//! must be made before the caller gets the first item, so [`open_newest`] first verifies the whole file. The file is
//! therefore read twice, the second time usually from the page cache.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{Disk, DiskFile};
use crate::entry::EntryId;
use crate::error::StorageError;
use crate::segment::format::{FORMAT, HEADER_BYTES, HeaderError, get_u32, get_u64, put_u32, put_u64};
use crate::space::{rename, retry_when_full};

/// Largest item, in bytes.
pub const ITEM_BYTES_MAX: usize = 8 << 20;
const MAGIC: &[u8; 8] = b"keelsnap";
/// The first four bytes of the end. They are in the place where a further item would have its length.
const END: u32 = u32::MAX;
/// Bytes of the end, including [`END`].
const END_BYTES: u64 = 20;
/// Bytes of the length and the checksum before an item.
const ITEM_HEADER_BYTES: usize = 8;
/// The file is written and read in pieces of at least this size, except for its last piece.
const BUFFER_BYTES: usize = 1 << 20;

fn snapshot_name(index: u64) -> String {
    format!("snapshot-{index:020}")
}

/// Whether this is the name of a finished snapshot.
pub fn is_snapshot(name: &str) -> bool {
    snapshot_index(name).is_some()
}

fn snapshot_index(name: &str) -> Option<u64> {
    let index = name.strip_prefix("snapshot-")?.parse().ok()?;
    (snapshot_name(index) == name).then_some(index)
}

fn encode_header(last: EntryId) -> [u8; HEADER_BYTES] {
    let mut bytes = [0; HEADER_BYTES];
    bytes[..8].copy_from_slice(MAGIC);
    put_u32(&mut bytes, 8, FORMAT);
    put_u64(&mut bytes, 16, last.term);
    put_u64(&mut bytes, 24, last.node);
    put_u64(&mut bytes, 32, last.index);
    let crc = crc32c::crc32c(&bytes[..60]);
    put_u32(&mut bytes, 60, crc);
    bytes
}

fn decode_header(bytes: &[u8]) -> Result<EntryId, HeaderError> {
    if &bytes[..8] != MAGIC {
        return Err(HeaderError::Invalid("not a snapshot of keelfs"));
    }
    if get_u32(bytes, 60) != crc32c::crc32c(&bytes[..60]) {
        return Err(HeaderError::Invalid("checksum mismatch in the snapshot header"));
    }
    match get_u32(bytes, 8) {
        FORMAT => Ok(EntryId { term: get_u64(bytes, 16), node: get_u64(bytes, 24), index: get_u64(bytes, 32) }),
        found => Err(HeaderError::Version(found)),
    }
}

/// A complete and durable snapshot under a temporary name. If it is dropped before it is published, its file is
/// removed.
pub struct StagedSnapshot {
    disk: Arc<dyn Disk>,
    temporary: String,
    id: SnapshotId,
    /// The size of the file.
    bytes: u64,
    is_published: bool,
}

/// The identity of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotId {
    /// The last entry that it covers.
    pub last: EntryId,
    /// The caller's description of the snapshot.
    pub meta: Bytes,
}

/// Temporary name of a snapshot that this node writes.
pub fn own_name(last: EntryId) -> String {
    format!("{}.tmp", snapshot_name(last.index))
}

/// Temporary name of a snapshot that was received from another node.
pub fn received_name(last: EntryId) -> String {
    format!("received-{:020}.tmp", last.index)
}

/// Write a durable snapshot under a temporary name. If the disk is full, `make_room` is called, and returns whether it
/// has freed space for another attempt.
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
    /// The last entry that it covers.
    pub fn last(&self) -> EntryId {
        self.id.last
    }

    /// The identity of this snapshot.
    pub fn id(&self) -> &SnapshotId {
        &self.id
    }

    /// Give this snapshot its final name, and remove the snapshots with lower indexes. Returns its size in bytes.
    pub fn publish(mut self) -> Result<u64, StorageError> {
        let disk = self.disk.clone();
        let index = self.id.last.index;
        let name = snapshot_name(index);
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

/// Write the header, the meta, the items and the end. `io` wraps the error of a write.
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

/// A snapshot file that is being written, with a buffer.
struct SnapshotOutput<'a> {
    file: &'a dyn DiskFile,
    /// Frees space if the disk is full, and returns whether it has freed any.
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

/// The result of the search for the newest valid snapshot.
pub struct NewestSnapshot {
    /// `None`: there is no valid snapshot.
    pub reader: Option<SnapshotReader>,
    /// If newer snapshots were skipped because they are damaged: the error of the newest one.
    pub skipped_damage: Option<StorageError>,
}

/// The last entry of the newest valid snapshot.
pub fn newest_snapshot(disk: &dyn Disk) -> Result<Option<EntryId>, StorageError> {
    let newest = open_newest(disk)?;
    Ok(newest.reader.map(|reader| reader.last))
}

/// Open the newest valid snapshot.
pub fn open_newest(disk: &dyn Disk) -> Result<NewestSnapshot, StorageError> {
    // The names are sorted, and their indexes have a fixed width. So the last name is the newest snapshot.
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    let mut skipped_damage = None;
    for name in names.iter().rev().filter(|name| is_snapshot(name)) {
        match open_verified(disk, name) {
            Ok(reader) => return Ok(NewestSnapshot { reader: Some(reader), skipped_damage }),
            Err(error @ StorageError::Damaged { .. }) => {
                tracing::warn!(%error, "skipped a damaged snapshot");
                skipped_damage.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(NewestSnapshot { reader: None, skipped_damage })
}

/// Open the newest snapshot file, damaged or not, for a caller that looks for damage with [`SnapshotReader::verify`].
/// Only the header and the meta are checked here. All reads bypass the page cache, which could hide damage on the disk.
pub fn open_unverified(disk: &dyn Disk) -> Result<Option<SnapshotReader>, StorageError> {
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    let Some(name) = names.iter().rfind(|name| is_snapshot(name)) else { return Ok(None) };
    SnapshotReader::open_past_cache(disk, name).map(Some)
}

/// Read a snapshot once to verify it, and then open it again for the caller.
fn open_verified(disk: &dyn Disk, name: &str) -> Result<SnapshotReader, StorageError> {
    SnapshotReader::open(disk, name)?.verify()?;
    SnapshotReader::open(disk, name)
}

/// Streams the items of a snapshot file, and verifies the checksum of each. After the last item, it also verifies the
/// checksum of the whole file.
pub struct SnapshotReader {
    /// The last entry that the snapshot covers.
    pub last: EntryId,
    /// The caller's description of the snapshot.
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
    /// The identity of this snapshot.
    pub fn id(&self) -> SnapshotId {
        SnapshotId { last: self.last, meta: self.meta.clone() }
    }

    /// Size of the file in bytes.
    pub fn bytes(&self) -> u64 {
        self.input.length
    }

    fn open(disk: &dyn Disk, name: &str) -> Result<SnapshotReader, StorageError> {
        SnapshotReader::open_by(disk, name, DiskFile::read_at)
    }

    /// Like [`open`](Self::open), but all reads bypass the page cache.
    fn open_past_cache(disk: &dyn Disk, name: &str) -> Result<SnapshotReader, StorageError> {
        SnapshotReader::open_by(disk, name, DiskFile::read_past_cache)
    }

    /// Open a snapshot file, and read its header and its meta.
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

    /// The next item. After the last item, verifies the end and returns `None`.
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

/// A snapshot file that is read once, from start to end, with a buffer.
struct SnapshotInput {
    file: Arc<dyn DiskFile>,
    read: ReadFn,
    path: String,
    length: u64,
    /// Position in the file of the end of the buffer.
    offset: u64,
    /// The bytes that were read from the file, but not taken yet.
    buffer: Bytes,
    /// The checksum of all bytes that were taken so far.
    crc: u32,
}

impl SnapshotInput {
    /// The number of bytes that were not taken yet.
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

    /// Consume the next bytes of the file.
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
