//! Finds the bodies to which a state refers, and which this node lacks.

use crate::base::blocking::blocking;
use keelfs_fs::{LogIndex, State};
use keelfs_log::Log;
use std::io;
use std::ops::Range;

/// The most bodies for which a peer is asked in one request.
const ASKED_MAX: usize = 256;

/// The value of `maybe_uncommitted` if no entry is in doubt.
pub const ALL_COMMITTED: Range<u64> = 0..0;

/// The first [`ASKED_MAX`] indexes that [`all_missing`] yields, found on another thread.
pub async fn missing(log: &Log, state: &State, from: LogIndex, maybe_uncommitted: Range<u64>) -> io::Result<Vec<u64>> {
    let state = state.clone();
    let log = log.clone();
    blocking(move || Ok(all_missing(&log, &state, from, maybe_uncommitted).take(ASKED_MAX).collect())).await
}

/// The indexes of the missing bodies from `from` on.
///
/// The log's own entries at the indexes `maybe_uncommitted` may differ from the committed ones, and so may their
/// bodies. At these indexes, a body counts as present only if it was imported, because peers send only the bodies of
/// applied entries.
pub fn all_missing(
    log: &Log,
    state: &State,
    from: LogIndex,
    maybe_uncommitted: Range<u64>,
) -> impl Iterator<Item = u64> {
    let is_present =
        move |index| if maybe_uncommitted.contains(&index) { log.has_import(index) } else { log.has_body(index) };
    state.live_bodies(from).map(|index| index.0).filter(move |index| !is_present(*index))
}
