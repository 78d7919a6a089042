//! Verifies single entries, bodies and Raft snapshots, and describes their damage as findings.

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

/// Damage counts only while the entry is not purged yet, or this node needs its body.
pub(super) fn is_needed(parts: &Parts, index: u64) -> bool {
    let first_in_log = parts.log.state().last_purged.map_or(0, |purged| purged.index + 1);
    index >= first_in_log || parts.needs_body(LogIndex(index))
}

/// `None`: the body is intact. If the check fails, that is a finding too.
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

pub(super) fn is_list_full(status: &ScrubStatus) -> bool {
    status.findings.len() >= FINDINGS_MAX
}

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
        // A log with purged entries must have a Raft snapshot, so a missing one is damage too.
        if bytes == 0 {
            log.check_coverage(purged, None).map_err(io_error)?;
        }
        Ok(bytes)
    })
    .await
}
