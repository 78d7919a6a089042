//! Remembers the bodies that a cluster has lost in a recovery.
//!
//! If `keelfs recover` uses a node that was still catching up, files may refer to bodies that the node has never
//! received. The scrub would find these bodies missing, but may take days to reach them, and a restart forgets its
//! findings. So `keelfs recover` writes the sidecar file `lost`. After each start, the node reads it and reports the
//! lost bodies, until no file refers to them.

use super::scrub_progress;
use crate::base::blocking::io_error;
use keelfs_base::codec;
use keelfs_fs::{LogIndex, State};
use keelfs_log::Log;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::RangeInclusive;

const LOST_FILE: &str = "lost";

/// Where to look for the lost bodies, and how many they are. A sidecar file is too short to list them.
#[derive(Serialize, Deserialize)]
pub struct LostRange {
    pub within: RangeInclusive<LogIndex>,
    pub count: u64,
}

/// The bodies in this range to which files refer and which the log lacks, in order. Reads the disk.
pub fn find(log: &Log, state: &State, within: RangeInclusive<LogIndex>) -> Vec<LogIndex> {
    let live = state.live_bodies(*within.start()).take_while(|index| within.contains(index));
    live.filter(|index| log.lacks_body(index.0)).collect()
}

/// Record the range of these sorted indexes. An empty list clears the record.
pub fn save(log: &Log, lost: &[LogIndex]) -> io::Result<()> {
    let ends = lost.first().zip(lost.last());
    let range = ends.map(|(first, last)| LostRange { within: *first..=*last, count: lost.len() as u64 });
    let durable = true;
    log.write_sidecar(LOST_FILE, &codec::encode(LOST_FILE, &range).map_err(io_error)?, durable)
}

/// `None`: no bodies are lost.
///
/// Only a recovery that has lost bodies creates the file. So if it is unreadable, the range is the whole log, and one
/// body counts as lost until a search has shown otherwise.
pub async fn load(log: &Log) -> Option<LostRange> {
    scrub_progress::load(log, LOST_FILE).await.unwrap_or_else(|error| {
        tracing::warn!("cannot read the file {LOST_FILE} of the log: {error}; searching all files for missing data");
        Some(LostRange { within: LogIndex(0)..=last_index(log), count: 1 })
    })
}

pub fn last_index(log: &Log) -> LogIndex {
    LogIndex(log.state().last.map_or(0, |last| last.index))
}
