//! Bodies that a recovered cluster lacks, because its node was catching up when the others were lost.
//!
//! The scrub may take days to get to them, and a restart forgets its findings. So the recovery leaves a note, and the
//! node reports these bodies from each start on, until no file refers to them.

use crate::base::blocking::{blocking, io_error};
use keelfs_base::codec;
use keelfs_fs::{LogIndex, State};
use keelfs_log::Log;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::RangeInclusive;

const LOST_FILE: &str = "lost";

/// Where to look for the lost bodies. A note is too short to list them.
#[derive(Serialize, Deserialize)]
pub struct LostRange {
    pub within: RangeInclusive<LogIndex>,
    pub count: u64,
}

/// The live bodies that the log lacks, in order. Reads the disk.
pub fn find(log: &Log, state: &State, within: RangeInclusive<LogIndex>) -> Vec<LogIndex> {
    let live = state.live_bodies(*within.start()).take_while(|index| within.contains(index));
    live.filter(|index| log.lacks_body(index.0)).collect()
}

pub fn save(log: &Log, lost: &[LogIndex]) -> io::Result<()> {
    let ends = lost.first().zip(lost.last());
    let note = ends.map(|(first, last)| LostRange { within: *first..=*last, count: lost.len() as u64 });
    log.write_named_note(LOST_FILE, &codec::encode(LOST_FILE, &note).map_err(io_error)?, true)
}

pub async fn load(log: &Log) -> Option<LostRange> {
    let log = log.clone();
    let note = blocking(move || Ok(log.named_note(LOST_FILE))).await.ok()??;
    codec::decode(LOST_FILE, &note).ok()?
}
