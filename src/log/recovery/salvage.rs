//! Opens a log that is too damaged for a normal start, with all that can still be read. Acknowledged entries may be
//! missing, so no node may run on the result.
//!
//! The salvaged log holds the entries from the newest intact Raft snapshot up to the first missing entry. Later entries
//! are unusable even if they are intact, because each command depends on the state that all earlier entries have left.
//!
//! The disk is a [`ReadOnlyDisk`](crate::disk::read_only::ReadOnlyDisk), so the code here can extend and create
//! segments without changing a file.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::replay::{Replay, SalvagedIndex};
use super::{open_segment, sorted_sequences};
use crate::disk::Disk;
use crate::error::StorageError;
use crate::memory::queue::Memory;
use crate::options::Options;
use crate::segment::format::{HEADER_BYTES, SegmentHeader};
use crate::segment::seal::readable_rows;
use crate::segment::{Segment, segment_name};
use crate::snapshots::file::newest_snapshot;
use crate::writer::Tail;
use crate::writer::create::create_segment;

/// An error for each loss is added to `damage`.
pub fn salvage(
    disk: &dyn Disk,
    options: &Options,
    damage: &mut Vec<StorageError>,
) -> Result<(Memory, Tail), StorageError> {
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    let sequences = sorted_sequences(&names);

    let mut replay = Replay::default();
    let mut segments = BTreeMap::new();
    for sequence in &sequences {
        match salvage_segment(disk, *sequence, &mut replay, damage) {
            Ok(segment) => {
                segments.insert(*sequence, segment);
            }
            Err(error) => damage.push(error),
        }
    }
    // `salvage_segment` tries twice to open a segment. If both attempts fail, they usually report the same error.
    damage.dedup_by_key(|error| error.to_string());

    let salvaged = replay.into_salvaged_index(newest_snapshot(disk)?);
    let SalvagedIndex { index: positions, recorded, unusable } = salvaged;
    if let Some(unusable) = unusable {
        let what = format!("this entry is missing, so the later ones up to {} cannot be used", unusable.end());
        damage.push(StorageError::Damaged { file: disk.path_of(""), offset: 0, index: Some(*unusable.start()), what });
    }

    // Every log needs a segment to append to, even if nothing is appended.
    let sequence = sequences.last().map_or(1, |last| last.saturating_add(1));
    let spare = None;
    let (segment, end) = create_segment(disk, options, spare, sequence, &recorded)?;
    segments.insert(sequence, segment.clone());
    let tail = Tail::of_new_segment(segment, end, recorded);
    Ok((Memory::new(positions, segments, sequence, options), tail))
}

/// A segment may fail to open because its file is truncated, so a second attempt follows after the length is restored.
fn salvage_segment(
    disk: &dyn Disk,
    sequence: u32,
    replay: &mut Replay,
    damage: &mut Vec<StorageError>,
) -> Result<Arc<Segment>, StorageError> {
    let segment = match open_segment(disk, sequence) {
        Ok(segment) => segment,
        Err(error) => {
            damage.push(error);
            restore_length(disk, sequence).map_err(|e| disk.io_error("read", &segment_name(sequence), e))?;
            open_segment(disk, sequence)?
        }
    };
    replay.apply(&readable_rows(&segment)?);
    Ok(segment)
}

/// Extend a truncated segment with zeros to the length in its header, so that it opens. The lost records then fail
/// their checksums, like other damage.
fn restore_length(disk: &dyn Disk, sequence: u32) -> io::Result<()> {
    let file = disk.open(&segment_name(sequence))?;
    let mut bytes = [0; HEADER_BYTES];
    file.read_at(0, &mut bytes)?;
    match SegmentHeader::decode(&bytes) {
        Ok(header) => file.preallocate(header.bytes),
        // The caller's next attempt to open the segment reports the damaged header.
        Err(_) => Ok(()),
    }
}
