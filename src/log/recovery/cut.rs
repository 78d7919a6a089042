//! The writes that recovery makes to the last segment, before the log appends to it again.
//!
//! For example, a power failure has kept entry 43 but only half of entry 42. [`cut`] copies both to a file `torn-*` and
//! overwrites them with zeros. Otherwise the old entry 43 could appear again behind a new entry 42.
//!
//! Each function syncs what it writes, and updates the [`Scan`] if it removes records.

use std::collections::BTreeSet;
use std::io::IoSlice;

use super::super::disk::Disk;
use super::super::error::{StorageError, is_full};
use super::super::segment::{PIECE_BYTES, Segment};
use super::super::space::{delete_spare_in_recovery, retry_when_full};
use crate::segment::format::HEADER_BYTES;
use crate::segment::scan::{Ending, Scan};

const WRITE_BYTES: u64 = 1 << 20;
const TORN_COPIES_MAX: usize = 4;

/// Cut off the log at the offset `at`. Punching a hole instead of writing zeros would release the blocks. Another
/// program could then fill the disk, and the log's next append would fail.
pub fn cut(disk: &dyn Disk, segment: &Segment, scan: &mut Scan, at: u64) -> Result<(), StorageError> {
    // The minimum of one header is for a torn header without a usable length, whose record `used_end` does not include.
    // The rest of that record can stay, because the scan has found no valid header in it.
    let end = scan.used_end.max(at + HEADER_BYTES as u64).min(segment.header.bytes);
    let name = format!("torn-{}-{at}", segment.header.sequence);
    let mut unreadable = BTreeSet::new();
    let bytes = segment.read_or_zeros(at, end, &mut unreadable)?;
    keep_copy(disk, &name, &bytes)?;

    write_zeros(segment, at, end)?;
    scan.records.retain(|record| record.position.end() <= at);
    scan.end = at;
    scan.ending = Ending::Blank;
    tracing::warn!(file = segment.path, offset = at, bytes = end - at, copy = name, "cut a torn write off the log");
    Ok(())
}

/// Overwrite the Seal record with zeros, because the log continues in its place. Without the zeros, this could happen:
///
/// 1. The log writes the entries 42 and 43 over the Seal record.
/// 2. A crash loses the first sector of that write, so the Seal record is still valid. Entry 43 is on the disk.
/// 3. The next scan stops at the Seal record, so entry 43 is not cut off, and could appear behind a new entry 42.
pub fn remove_seal(segment: &Segment, scan: &mut Scan) -> Result<(), StorageError> {
    write_zeros(segment, scan.end, scan.used_end)?;
    scan.ending = Ending::Blank;
    Ok(())
}

/// Overwrite the unreadable pieces from `log_end` on with zeros.
///
/// To write only a part of a piece, the kernel must first read the rest. So an append to an unreadable piece would
/// fail. A write of the whole piece needs no read.
pub fn zero_unreadable(segment: &Segment, scan: &Scan, log_end: u64) -> Result<(), StorageError> {
    for at in scan.unreadable.range(log_end..) {
        tracing::warn!(file = segment.path, offset = at, "the disk cannot read here; no acknowledged data is lost");
        write_zeros(segment, *at, (at + PIECE_BYTES).min(segment.header.bytes))?;
    }
    Ok(())
}

/// Make `from..to` durable. If a sync of the previous process has failed, these bytes may be only in the page cache, in
/// pages that the kernel has marked clean. A sync alone would skip those pages.
pub fn rewrite(segment: &Segment, from: u64, to: u64) -> Result<(), StorageError> {
    let mut at = from;
    while at < to {
        let next = (at + WRITE_BYTES).min(to);
        let bytes = segment.read(at, next)?;
        segment.file.write_at(at, &mut [IoSlice::new(&bytes)]).map_err(|e| segment.io("write", e))?;
        at = next;
    }
    if from < to { segment.file.sync_data().map_err(|e| segment.io("sync", e)) } else { Ok(()) }
}

fn write_zeros(segment: &Segment, from: u64, to: u64) -> Result<(), StorageError> {
    let zeros = vec![0; (to - from).min(WRITE_BYTES) as usize];
    let mut at = from;
    while at < to {
        // Split the range only at multiples of `WRITE_BYTES`. These are multiples of `PIECE_BYTES` too, so an
        // unreadable piece is never divided between two writes.
        let next = (at - at % WRITE_BYTES + WRITE_BYTES).min(to);
        let written = segment.file.write_at(at, &mut [IoSlice::new(&zeros[..(next - at) as usize])]);
        written.map_err(|e| segment.io("write", e))?;
        at = next;
    }
    segment.file.sync_data().map_err(|e| segment.io("sync", e))
}

/// Keep a copy of a torn write for inspection. If the disk stays full, no copy is kept: the bytes were never
/// acknowledged, and the node must still start.
fn keep_copy(disk: &dyn Disk, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
    let copied = retry_when_full(&|| delete_spare_in_recovery(disk), || write_copy(disk, name, bytes));
    match copied {
        Err(error) if is_full(&error) => {
            tracing::warn!(file = disk.path_of(name), "the disk is full; no copy of the torn write is kept");
            let _ = disk.remove(name);
        }
        other => other.map_err(|e| disk.io_error("write", name, e))?,
    }
    remove_oldest_copies(disk)?;
    disk.sync_dir().map_err(|e| disk.io_error("sync the directory of", name, e))
}

fn write_copy(disk: &dyn Disk, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let copy = disk.create(name)?;
    copy.write_at(0, &mut [IoSlice::new(bytes)])?;
    copy.sync_data()
}

fn remove_oldest_copies(disk: &dyn Disk) -> Result<(), StorageError> {
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    let mut copies: Vec<_> = names.iter().filter_map(|name| Some((torn_position(name)?, name))).collect();
    copies.sort_unstable();
    let surplus = copies.len().saturating_sub(TORN_COPIES_MAX);
    for (_, name) in &copies[..surplus] {
        disk.remove(name).map_err(|e| disk.io_error("remove", name, e))?;
    }
    Ok(())
}

/// Parse the name of a copy, `torn-SEGMENT-OFFSET`.
pub fn torn_position(name: &str) -> Option<(u32, u64)> {
    let (segment, offset) = name.strip_prefix("torn-")?.split_once('-')?;
    Some((segment.parse().ok()?, offset.parse().ok()?))
}
