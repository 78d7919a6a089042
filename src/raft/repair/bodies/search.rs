//! Finds the data of files that this node lacks.
//!
//! The data of a write stays in the log, as the *body* of the write's entry. A state contains no such data, but refers
//! to bodies by the indexes of their entries. So a node that gets a state from a peer, as in a Raft snapshot, must find
//! out which bodies it has to [fetch](super).
//!
//! A body at the right index may still be the wrong one. For example, a former leader has appended its own entry 42,
//! which was never committed, while the peer's state refers to the committed entry 42. So the caller names the indexes
//! at which this log is in doubt, `maybe_uncommitted`.

use crate::base::blocking::blocking;
use keelfs_fs::{LogIndex, State};
use keelfs_log::Log;
use std::io;
use std::ops::Range;

/// The most bodies for which a peer is asked in one request.
const ASKED_MAX: usize = 256;

/// The value of `maybe_uncommitted` for [`all_missing`] if no entry is in doubt: an empty range of indexes.
pub const ALL_COMMITTED: Range<u64> = 0..0;

/// The first [`ASKED_MAX`] indexes that [`all_missing`] yields, found on another thread.
pub async fn missing(log: &Log, state: &State, from: LogIndex, maybe_uncommitted: Range<u64>) -> io::Result<Vec<u64>> {
    let state = state.clone();
    let log = log.clone();
    blocking(move || Ok(all_missing(&log, &state, from, maybe_uncommitted).take(ASKED_MAX).collect())).await
}

/// The indexes of the bodies from `from` on to which `state` refers, and which the log lacks.
///
/// The log's own entries at the indexes `maybe_uncommitted` may differ from the committed ones, and so may their
/// bodies. At these indexes, a body counts as present only if it was *imported*: fetched from a peer, and stored
/// without its entry. An imported body is the right one, because peers send only the bodies of applied entries.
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
