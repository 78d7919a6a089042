//! Creates the files of new segments.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;
use crate::options::Options;
use crate::segment::format::{HEADER_BYTES, NO_ID, Position, RecordHeader, RecordKind, RecordedState, SegmentHeader};
use crate::segment::staged::StagedRecords;
use crate::segment::{IndexBounds, Segment, segment_name};
use crate::space::{allocate, rename};

/// Create a segment, from a spare if there is one. Header and State record are durable before the file gets its name.
/// Returns the segment and the offset of its next record.
pub fn create_segment(
    disk: &dyn Disk,
    options: &Options,
    spare: Option<String>,
    sequence: u32,
    recorded: &RecordedState,
) -> Result<(Arc<Segment>, u64), StorageError> {
    let name = segment_name(sequence);
    let path = disk.path_of(&name);
    let io = |operation| {
        let file = path.clone();
        move |source| StorageError::Io { operation, file, source }
    };
    let header = SegmentHeader {
        sequence,
        salt: salt(options.seed, sequence),
        bytes: options.segment_bytes,
        next_index: recorded.last.map_or(0, |last| last.index + 1),
    };
    let (file, temporary) = open_file(disk, spare, sequence).map_err(io("create"))?;
    allocate(&*file, header.bytes).map_err(io("allocate"))?;
    let command = recorded.encode();
    let position =
        Position { segment: sequence, offset: HEADER_BYTES as u32, command_bytes: command.len() as u32, body_bytes: 0 };
    let record = RecordHeader {
        kind: RecordKind::State,
        id: NO_ID,
        durable: 0,
        controls: 1,
        command_bytes: position.command_bytes,
        body_bytes: 0,
        command_crc: crc32c::crc32c(&command),
    };
    let mut staged = StagedRecords::with_header(&header);
    staged.push(&header, &position, &record, &command, &Bytes::new());
    file.write_at(0, &mut staged.slices()).map_err(io("write"))?;
    file.sync_data().map_err(io("sync"))?;
    rename(disk, &temporary, &name).map_err(io("rename"))?;
    disk.sync_dir().map_err(io("sync the directory of"))?;
    Ok((Arc::new(Segment { header, file, path, bounds: IndexBounds::default() }), position.end()))
}

/// The file that will become the segment, and its name until then.
fn open_file(disk: &dyn Disk, spare: Option<String>, sequence: u32) -> io::Result<(Arc<dyn DiskFile>, String)> {
    if let Some(spare) = spare {
        match disk.open(&spare) {
            // An owner who needs space may have deleted the spare, because its name says that it is free.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => return Ok((opened?, spare)),
        }
    }
    let temporary = format!("{sequence:016}.tmp");
    Ok((disk.create(&temporary)?, temporary))
}

/// The salt of a segment, derived from the seed of this opening with the finalizer of splitmix64.
fn salt(seed: u64, sequence: u32) -> u64 {
    let mut x = seed.wrapping_add((sequence as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
