//! Verifies single parts of what is stored, and describes their damage as *findings*.
//!
//! The [scrub](super) reads all that a node stores, to find damage before the data is needed. A *part* is a log entry,
//! a *body* (the file data that was written with an entry), or the Raft snapshot. A finding says which part is damaged,
//! and names the first files that are affected. Damage to an entry or a body counts only while this node needs it
//! ([`is_needed`]).

use crate::base::blocking::{blocking, io_error};
use crate::parts::Parts;
use keelfs_fs::LogIndex;
use keelfs_log::{Log, StorageError};
use keelfs_protocol::{Finding, ScrubStatus};
use std::io;

/// The most findings of one pass that are kept in full.
pub(super) const FINDINGS_MAX: usize = 32;
/// The most files that a finding names.
const FILES_MAX: usize = 3;

/// Whether the entry is not purged yet, or this node needs its body.
pub(super) fn is_needed(parts: &Parts, index: u64) -> bool {
    let first_in_log = parts.log.state().last_purged.map_or(0, |purged| purged.index + 1);
    index >= first_in_log || parts.needs_body(LogIndex(index))
}

/// Verify one body, and describe its damage. `None`: the body is intact. If the check fails, that is a finding too.
pub(super) async fn finding_of(parts: &Parts, index: LogIndex) -> Option<Finding> {
    let log = parts.log.clone();
    // `verify` checks only what is stored, so it also succeeds if the body is missing.
    let what = match blocking(move || log.verify(index.0).map_err(io_error)).await {
        Err(error) => error.to_string(),
        Ok(_) if parts.log.has_body(index.0) => return None,
        Ok(_) => StorageError::NoBody { index: index.0 }.to_string(),
    };
    Some(Finding { what, files: files_of(parts, index).await, mended: false })
}

/// The paths of the first files that have data in this body.
pub(super) async fn files_of(parts: &Parts, index: LogIndex) -> Vec<String> {
    let state = parts.published.state();
    let paths = blocking(move || Ok(state.files_of_body(index, FILES_MAX))).await.unwrap_or_default();
    paths.iter().map(|path| path.escape_ascii().to_string()).collect()
}

/// Whether the list of findings is full, so that further findings are only counted.
pub(super) fn is_list_full(status: &ScrubStatus) -> bool {
    status.findings.len() >= FINDINGS_MAX
}

/// Count a finding as damaged, and also as `mended` if it was repaired. List it if the list has room.
pub(super) fn add_finding(status: &mut ScrubStatus, finding: Finding) {
    status.damaged += 1;
    status.mended += u64::from(finding.mended);
    if !is_list_full(status) {
        status.findings.push(finding);
    }
}

/// Verify the newest Raft snapshot, and return its size, or 0 if there is none.
pub(super) async fn verify_snapshot(log: &Log) -> io::Result<u64> {
    let log = log.clone();
    blocking(move || {
        let purged = log.state().last_purged;
        let bytes = log.verify_snapshot().map_err(io_error)?;
        // A log with purged entries must have a Raft snapshot, so a missing one is damage too. `check_coverage` returns
        // that error; `None` tells it that there is no Raft snapshot.
        if bytes == 0 {
            log.check_coverage(purged, None).map_err(io_error)?;
        }
        Ok(bytes)
    })
    .await
}
