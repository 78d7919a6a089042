//! Remembers which bodies are damaged and not repaired, so that the node keeps warning about them.
//!
//! A restart or a new pass clears the findings, and the pass may take days to reach the same data again. So the damaged
//! bodies are also kept in a list, the *known damage*, which is saved on disk.

use super::findings::{FINDINGS_MAX, finding_of};
use super::handle::ScrubHandle;
use crate::parts::Parts;
use crate::repair::scrub_progress::save_damage;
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
        // The files may have been deleted during the check, and the body freed. That is no damage.
        if parts.needs_body(index) && parts.log.has_body(index.0) {
            tracing::warn!("a read has found: {}; files {:?}", finding.what, finding.files);
            self.add_known(parts, index, finding).await;
        }
    }

    pub(super) async fn add_known(&self, parts: &Parts, index: LogIndex, finding: Finding) {
        if self.known.lock().len() < FINDINGS_MAX {
            self.known.lock().insert(index, finding);
            self.save_known(parts).await;
        }
    }

    /// A pass can end before [`Self::verify_saved`] has verified all bodies from before this start, so the unverified
    /// bodies are saved too.
    async fn save_known(&self, parts: &Parts) {
        // The lock is held during the write, so that saves reach the disk in order, unless one of them is cancelled.
        let unverified = self.unverified.lock().await;
        let mut indexes = unverified.clone();
        indexes.extend(self.known.lock().keys());
        save_damage(&parts.log, indexes.into_iter().collect()).await;
    }

    /// After a start, verify the bodies that were known to be damaged, and report those that still are.
    pub(super) async fn verify_saved(&self, parts: &Parts) {
        let saved = self.unverified.lock().await.clone();
        for index in saved {
            // Only a state that has applied the entry tells whether a file needs its body.
            let _ = parts.published.watch().wait_for(|applied| *applied >= index).await;
            if let Some(finding) = finding_of(parts, index).await {
                self.known.lock().insert(index, finding);
            }
            self.unverified.lock().await.remove(&index);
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
