//! The *known damage*: the bodies that files need, and that were found damaged and have not been repaired.
//!
//! A *pass* of the [scrub](super) verifies all stored data, and shows each damaged part as a *finding* in the node's
//! status. A restart or a new pass clears the findings, and the pass may take days to reach the same bodies again. So
//! that the warning does not end meanwhile, the damage that a pass or a read has found is also kept in a list, whose
//! indexes are saved on disk. For example, a read finds body 42 damaged, and no peer has a copy. After a restart, the
//! node verifies body 42 again, and the warning continues.

use super::findings::{FINDINGS_MAX, finding_of};
use super::handle::ScrubHandle;
use crate::parts::Parts;
use crate::repair::scrub_progress::{load_damage, save_damage};
use keelfs_fs::LogIndex;
use keelfs_protocol::Finding;

impl ScrubHandle {
    /// Verify one body after a read of it has failed, and report its damage.
    pub async fn examine(&self, parts: &Parts, index: LogIndex) {
        let can_add = {
            let known = self.known.lock();
            known.len() < FINDINGS_MAX && !known.contains_key(&index)
        };
        if !can_add || !parts.needs_body(index) {
            return;
        }
        let Some(finding) = finding_of(parts, index).await else { return };
        // The files may have been deleted during the check, and the body freed. That is no damage. So report only a
        // body that is still needed, and still stored.
        if parts.needs_body(index) && parts.log.has_body(index.0) {
            tracing::warn!("a read has found: {}; files {:?}", finding.what, finding.files);
            self.add_known(parts, index, finding).await;
        }
    }

    /// Add a body to the list, and save the list. If the list has [`FINDINGS_MAX`] bodies already, nothing is added.
    pub(super) async fn add_known(&self, parts: &Parts, index: LogIndex, finding: Finding) {
        if self.known.lock().len() < FINDINGS_MAX {
            self.known.lock().insert(index, finding);
            self.save_known(parts).await;
        }
    }

    async fn save_known(&self, parts: &Parts) {
        let indexes = self.known.lock().keys().copied().collect();
        save_damage(&parts.log, indexes).await;
    }

    /// After a start, verify the bodies that were known to be damaged, and report those that still are.
    pub(super) async fn load_known(&self, parts: &Parts) {
        for index in load_damage(&parts.log).await {
            // Only a state that has applied the entry tells whether a file needs its body.
            let _ = parts.published.watch().wait_for(|applied| *applied >= index).await;
            // `finding_of` verifies the body, and returns `None` if it is intact.
            if let Some(finding) = finding_of(parts, index).await {
                self.known.lock().insert(index, finding);
            }
        }
    }

    /// Verify the known damage again, and forget the bodies that are intact now. A read may have had them repaired.
    pub(super) async fn forget_repaired(&self, parts: &Parts) {
        let indexes: Vec<_> = self.known.lock().keys().copied().collect();
        for index in indexes {
            if finding_of(parts, index).await.is_none() {
                self.known.lock().remove(&index);
            }
        }
        self.save_known(parts).await;
    }
}
