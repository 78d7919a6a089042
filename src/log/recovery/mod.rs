//! Recovery: opens a log, also after a crash, and separates torn writes from corruption.
//!
//! Recovery reads the segments, oldest first. All but the last were completely durable before the next one was created,
//! so it reads only their Seal records. In the last segment, it reads the headers of all records. A wrong checksum
//! there can mean two things:
//!
//! * A *torn write*: a power failure has interrupted the write. The record was never acknowledged, so recovery cuts it
//!   off, keeps a copy, and logs a warning.
//! * *Corruption*: the disk has damaged the record later. The node has promised to keep that data, so nothing is cut
//!   off. Lost entries must be covered by a Raft snapshot, or fetched from other nodes. Otherwise the node does not
//!   start.
//!
//! The damage is corruption if a later record says that the segment was synced beyond it.
//!
//! The node also refuses to start if damage may hide what nothing can replace:
//!
//! * A vote, or the record of a removal of entries.
//! * An unknown number of entries at the end of the log. Entries from other nodes can replace these only by filling the
//!   damaged range exactly.
//! * An end of the log that the disk cannot read. That part may have held acknowledged records, and also the headers
//!   that proved them durable. After a power failure of all nodes, no other copy of those records may exist.
//!
//! Source: Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST '18, which uses later records
//! to separate crashes from corruption.

mod controls;
mod cut;
mod replay;
mod salvage;
mod tail;

pub use cut::torn_position;
pub use replay::FetchEntries;
pub use salvage::salvage;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::disk::Disk;
use super::error::StorageError;
use super::memory::index::Index;
use super::memory::queue::{Job, Memory};
use super::options::Options;
use super::segment::format::{RecordedState, SealRow};
use super::segment::scan::{Ending, scan};
use super::segment::seal::{read_seal, read_trailer, rows_of};
use super::segment::{Segment, segment_name, segment_sequence};
use super::snapshots::file::is_snapshot;
use super::space::is_spare;
use super::writer::Tail;
use super::writer::create::create_segment;
use replay::Replay;
use tail::open_tail;

/// Open the log on `disk`, or create it.
pub fn recover(disk: &dyn Disk, options: &Options, fetch: &FetchEntries) -> Result<(Memory, Tail), StorageError> {
    // The previous process may have ended between a rename and its sync. Make the names durable, so that a crash cannot
    // undo a rename on which this process relies.
    disk.sync_dir().map_err(|e| disk.io_error("sync the directory of", "", e))?;
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    remove_unfinished(disk, &names)?;

    let sequences = sorted_sequences(&names);
    let (mut memory, tail) = match sequences.split_last() {
        None => create(disk, options, &names)?,
        Some((last, sealed)) => reopen(disk, options, sealed, *last, fetch)?,
    };
    memory.active_free_bytes = tail.segment.free_bytes(tail.end, tail.rows.len());
    memory.spares = usable_spares(disk, options)?;
    Ok((memory, tail))
}

fn sorted_sequences(names: &[String]) -> Vec<u32> {
    let mut sequences: Vec<u32> = names.iter().filter_map(|name| segment_sequence(name)).collect();
    sequences.sort_unstable();
    sequences
}

fn remove_unfinished(disk: &dyn Disk, names: &[String]) -> Result<(), StorageError> {
    for name in names.iter().filter(|name| name.ends_with(".tmp")) {
        disk.remove(name).map_err(|e| disk.io_error("remove", name, e))?;
    }
    Ok(())
}

/// The names of the usable spares. The other spares are removed.
fn usable_spares(disk: &dyn Disk, options: &Options) -> Result<Vec<String>, StorageError> {
    let names = disk.list().map_err(|e| disk.io_error("list", "", e))?;
    let (usable, useless): (Vec<_>, Vec<_>) =
        names.into_iter().filter(|name| is_spare(name)).partition(|name| is_usable_spare(disk, name, options));
    for name in &useless {
        disk.remove(name).map_err(|e| disk.io_error("remove", name, e))?;
    }
    Ok(usable)
}

fn is_usable_spare(disk: &dyn Disk, name: &str, options: &Options) -> bool {
    let Ok(file) = disk.open(name) else { return false };
    let Ok(length) = file.length() else { return false };
    let Ok(allocated) = file.allocated() else { return false };
    length == options.segment_bytes && allocated >= length
}

fn create(disk: &dyn Disk, options: &Options, names: &[String]) -> Result<(Memory, Tail), StorageError> {
    if let Some(snapshot) = names.iter().find(|name| is_snapshot(name)) {
        let what = "there is a snapshot, but no segment of the log".into();
        return Err(StorageError::Damaged { file: disk.path_of(snapshot), offset: 0, index: None, what });
    }

    let sequence = 1;
    let recorded = RecordedState::default();
    let spare = None;
    let (segment, end) = create_segment(disk, options, spare, sequence, &recorded)?;
    let segments = BTreeMap::from([(sequence, segment.clone())]);
    let memory = Memory::new(Index::default(), segments, sequence, options);
    Ok((memory, Tail::of_new_segment(segment, end, recorded)))
}

/// `sealed` and `last` are the sequences of the segments.
fn reopen(
    disk: &dyn Disk,
    options: &Options,
    sealed: &[u32],
    last: u32,
    fetch: &FetchEntries,
) -> Result<(Memory, Tail), StorageError> {
    let mut replay = Replay::default();
    let mut segments = BTreeMap::new();
    for sequence in sealed {
        let segment = open_segment(disk, *sequence)?;
        let rows = sealed_rows(&segment, &mut replay)?;
        for row in &rows {
            segment.bounds.add(row);
        }
        replay.apply(&rows);
        segment.release();
        segments.insert(*sequence, segment);
    }

    let last_segment = open_segment(disk, last)?;
    let (mut tail, mut fetched) = open_tail(disk, last_segment, &mut replay, fetch)?;
    segments.insert(last, tail.segment.clone());

    fetched.extend(replay.fetch_missing(disk, &tail.recorded, fetch)?);
    let new_purge_point = replay.purge_missing(disk, &mut tail.recorded)?;
    let index = replay.into_index(&tail.recorded);

    // The fetched entries and the new purge point exist only in memory so far.
    let mut memory = Memory::new(index, segments, last, options);
    for entry in fetched {
        memory.repair(entry);
    }
    memory.vote = tail.recorded.vote.clone();
    // The recorded commit may be ahead of the entries that have survived.
    memory.committed = tail.recorded.committed;
    memory.committed = memory.durable_committed();
    if let Some(upto) = new_purge_point {
        memory.push(Job::Purge { upto });
    }
    Ok((memory, tail))
}

fn open_segment(disk: &dyn Disk, sequence: u32) -> Result<Arc<Segment>, StorageError> {
    let name = segment_name(sequence);
    let file = disk.open(&name).map_err(|e| disk.io_error("open", &name, e))?;
    let segment = Segment::open(file, disk.path_of(&name))?;
    if segment.header.sequence == sequence {
        Ok(Arc::new(segment))
    } else {
        Err(segment.damaged(0, None, format!("the header is that of segment {}", segment.header.sequence)))
    }
}

fn sealed_rows(segment: &Arc<Segment>, replay: &mut Replay) -> Result<Vec<SealRow>, StorageError> {
    if let Some(rows) = read_seal(segment)? {
        return Ok(rows);
    }

    tracing::warn!(
        file = segment.path,
        "the Seal record of this segment is damaged; reading the record headers instead"
    );
    let scan = scan(segment)?;
    // A scan finds damage only if a valid header follows it. If the headers of the Seal record and of the record before
    // it are both damaged, the scan ends early, and a row would be lost unnoticed.
    let has_reached_seal = scan.ending == Ending::Seal || read_trailer(segment)? == Some(scan.end);
    if !has_reached_seal {
        return Err(segment.damaged(scan.end, None, "a record at the end of a sealed segment is not readable"));
    }
    // All of a sealed segment was durable, so no gap is a torn write.
    replay.check_corrupt_gaps(segment, &scan, &scan.gaps)?;
    Ok(rows_of(&scan))
}
