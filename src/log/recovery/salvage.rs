//! Opens a log that recovery refuses, with all that can still be read. Acknowledged entries may be missing, so no node
//! may run on the result.

use std::collections::BTreeMap;
use std::io;

use super::open_segment;
use super::replay::Replay;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::memory::queue::Memory;
use crate::options::Options;
use crate::segment::format::{HEADER_BYTES, SegmentHeader};
use crate::segment::seal::readable_rows;
use crate::segment::{segment_name, segment_sequence};
use crate::snapshots::file::newest_snapshot;
use crate::writer::Tail;
use crate::writer::create::create_segment;

/// The log continues the newest intact snapshot, and ends before the first missing entry. `damage` gets what is lost.
pub fn salvage(
    disk: &dyn Disk,
    options: &Options,
    damage: &mut Vec<StorageError>,
) -> Result<(Memory, Tail), StorageError> {
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    let mut sequences: Vec<u32> = names.iter().filter_map(|name| segment_sequence(name)).collect();
    sequences.sort_unstable();
    let (mut replay, mut segments) = (Replay::default(), BTreeMap::new());
    for sequence in &sequences {
        let opened = open_segment(disk, *sequence).or_else(|error| {
            damage.push(error);
            fill_up(disk, *sequence).map_err(|e| disk.io_error("read", &segment_name(*sequence), e))?;
            open_segment(disk, *sequence)
        });
        match opened.and_then(|segment| Ok((readable_rows(&segment)?, segment))) {
            Ok((rows, segment)) => {
                replay.apply(&rows);
                segments.insert(*sequence, segment);
            }
            Err(error) => damage.push(error),
        }
    }
    damage.dedup_by_key(|error| error.to_string());
    let (index, recorded, unusable) = replay.into_salvaged_index(newest_snapshot(disk)?);
    if let Some(unusable) = unusable {
        let what = format!("this entry is missing, so the later ones up to {} cannot be used", unusable.end());
        damage.push(StorageError::Damaged { file: disk.path_of(""), offset: 0, index: Some(*unusable.start()), what });
    }
    // Every log has a segment for appending.
    let sequence = sequences.last().map_or(1, |last| last.saturating_add(1));
    let (segment, end) = create_segment(disk, options, None, sequence, &recorded)?;
    segments.insert(sequence, segment.clone());
    let tail = Tail { segment, end, marked: end, controls: 1, rows: Vec::new(), recorded };
    Ok((Memory::new(index, segments, sequence, options), tail))
}

/// Give a truncated segment its length again. The checksums of its records tell what is left.
fn fill_up(disk: &dyn Disk, sequence: u32) -> io::Result<()> {
    let (file, mut header) = (disk.open(&segment_name(sequence))?, [0; HEADER_BYTES]);
    file.read_at(0, &mut header)?;
    SegmentHeader::decode(&header).map_or(Ok(()), |header| file.preallocate(header.bytes))
}
