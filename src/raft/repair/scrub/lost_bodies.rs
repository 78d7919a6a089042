//! Tells the user which files lack data after `keelfs recover` has restarted the cluster ([`lost`]).

use super::findings::{FINDINGS_MAX, files_of};
use super::handle::{LostBodies, ScrubHandle};
use crate::base::blocking::{blocking, compute, io_error};
use crate::parts::Parts;
use crate::repair::lost;
use keelfs_log::StorageError;
use keelfs_protocol::Finding;
use std::io;
use std::time::{Duration, Instant};

/// How often the node checks whether the files with lost bodies were deleted.
const LOST_INTERVAL: Duration = Duration::from_millis(500);

impl ScrubHandle {
    /// Report the bodies that a recovery has lost, until their files are deleted.
    pub(super) async fn report_lost(&self, parts: &Parts) -> io::Result<()> {
        let Some(range) = lost::load(&parts.log).await else { return Ok(()) };
        // Until the search is done, the status shows only the recorded count.
        *self.lost.lock() = LostBodies { count: range.count, findings: Vec::new() };
        // Only a state that has applied all entries of the range tells which files need their bodies. A leader
        // may remove the last entries, if they were never committed.
        let end = || lost::last_index(&parts.log).min(*range.within.end());
        parts.published.watch().wait_for(|applied| *applied >= end()).await.map_err(io_error)?;
        let log = parts.log.clone();
        let state = parts.published.state();
        let mut bodies = blocking(move || Ok(lost::find(&log, &state, range.within))).await?;

        while !bodies.is_empty() {
            let begun = Instant::now();
            let mut findings = Vec::new();
            for &index in bodies.iter().take(FINDINGS_MAX) {
                let what = StorageError::NoBody { index: index.0 }.to_string();
                findings.push(Finding { what, files: files_of(parts, index).await, mended: false });
            }
            *self.lost.lock() = LostBodies { count: bodies.len() as u64, findings };
            // Finding the files of a body looks at all extents, so the pause grows with the time that this took.
            tokio::time::sleep(LOST_INTERVAL.max(10 * begun.elapsed())).await;
            compute(|| bodies.retain(|index| parts.needs_body(*index)));
        }
        *self.lost.lock() = LostBodies::default();
        compute(|| lost::save(&parts.log, &[]))
    }
}
