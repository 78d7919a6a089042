//! Creates the files of new segments.
//!
//! Recovery cannot do without the header and the State record of the newest segment. So a new segment is written and
//! synced under another name, and only then renamed. A crash leaves either no new segment, or one that begins
//! correctly.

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

/// Returns the segment and the offset of its next record.
pub fn create_segment(
    disk: &dyn Disk,
    options: &Options,
    spare: Option<String>,
    sequence: u32,
    recorded: &RecordedState,
) -> Result<(Arc<Segment>, u64), StorageError> {
    let name = segment_name(sequence);
    let io = |operation, source| disk.io_error(operation, &name, source);
    let header = SegmentHeader {
        sequence,
        salt: salt(options.seed, sequence),
        bytes: options.segment_bytes,
        next_index: recorded.last.map_or(0, |last| last.index + 1),
    };

    let (file, temporary) = open_file(disk, spare, sequence).map_err(|e| io("create", e))?;
    allocate(&*file, header.bytes).map_err(|e| io("allocate", e))?;

    let (staged, end) = stage_beginning(&header, recorded);
    file.write_at(0, &mut staged.slices()).map_err(|e| io("write", e))?;
    file.sync_data().map_err(|e| io("sync", e))?;

    rename(disk, &temporary, &name).map_err(|e| io("rename", e))?;
    disk.sync_dir().map_err(|e| io("sync the directory of", e))?;

    let segment = Segment { header, file, path: disk.path_of(&name), bounds: IndexBounds::default() };
    Ok((Arc::new(segment), end))
}

/// Encode the header and the State record of a segment. Also returns the offset at which they end.
fn stage_beginning(header: &SegmentHeader, recorded: &RecordedState) -> (StagedRecords, u64) {
    let command = recorded.encode();
    let position = Position {
        segment: header.sequence,
        offset: HEADER_BYTES as u32,
        command_bytes: command.len() as u32,
        body_bytes: 0,
    };
    let record = RecordHeader {
        kind: RecordKind::State,
        id: NO_ID,
        durable: 0,
        // The State record is the first control record.
        controls: 1,
        command_bytes: position.command_bytes,
        body_bytes: 0,
        command_crc: crc32c::crc32c(&command),
    };
    let mut staged = StagedRecords::with_header(header);
    staged.push(header, &position, &record, &command, &Bytes::new());
    (staged, position.end())
}

/// The file that will become the segment, and its name until then.
fn open_file(disk: &dyn Disk, spare: Option<String>, sequence: u32) -> io::Result<(Arc<dyn DiskFile>, String)> {
    if let Some(spare) = spare {
        match disk.open(&spare) {
            // An operator who needs space may have deleted the spare, because its name ends in `.free`.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => return Ok((opened?, spare)),
        }
    }
    let temporary = format!("{sequence:016}.tmp");
    Ok((disk.create(&temporary)?, temporary))
}

/// The finalizer of splitmix64.
fn salt(seed: u64, sequence: u32) -> u64 {
    let mut x = seed.wrapping_add((sequence as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
