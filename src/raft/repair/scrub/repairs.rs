//! How the [scrub](super) repairs the damage that it has found in a *pass*, one reading of all that this node stores.
//!
//! An entry consists of a header, a command and a body. Purging an entry removes the first two, but the body stays
//! while a file refers to it. So a repair first asks the peers for the whole entry, and then for its body alone. If
//! neither helps, this node purges the entry too, which gets rid of a damaged header or command. A damaged Raft
//! snapshot is built again from the state in memory. Whatever replaces a damaged part is verified too.

use super::findings::{is_needed, verify_snapshot};
use super::pass::Pass;
use crate::base::blocking::{blocking, io_error};
use crate::repair::bodies::fetch_body;
use crate::storage::entries;
use keelfs_fs::LogIndex;
use keelfs_log::StorageError;
use std::time::{Duration, Instant};

/// How long building a Raft snapshot may take.
const SNAPSHOT_TIME: Duration = Duration::from_secs(60);

impl Pass<'_> {
    /// Try the ways to repair a damaged entry, one after the other. Returns whether the damage is gone.
    pub(super) async fn repair(&self, index: u64, damage: &StorageError) -> bool {
        // If the entry is not purged, get a copy of it from a peer. Each peer is asked only once.
        let patience = Duration::ZERO;
        let has_copy = entries::repair(self.parts, index, damage, patience).await.is_ok();
        if has_copy && self.is_intact(index).await {
            return true;
        }

        // Otherwise get a copy of the body alone. The result is ignored, because `is_intact` shows whether that helped.
        let _ = fetch_body(self.parts, LogIndex(index)).await;
        if self.is_intact(index).await {
            return true;
        }

        // No peer has sent a copy that helps. The damage may be in the entry's header or command, which peers no longer
        // have once they have purged the entry. This node does not need those parts either after a Raft snapshot, so
        // purge the entry here too. Then only its body must be intact, and only if a file refers to the body.
        let is_purged = self.purge_to(index, damage).await;
        is_purged && (!is_needed(self.parts, index) || self.is_intact(index).await)
    }

    /// Whether the log stores something for this entry, and its checksums are right.
    async fn is_intact(&self, index: u64) -> bool {
        let log = self.parts.log.clone();
        let verified = blocking(move || log.verify(index).map_err(io_error)).await;
        // `verify` also succeeds if nothing is stored for the entry.
        verified.is_ok() && self.parts.log.next_stored(index) == Some(index)
    }

    /// Write a Raft snapshot that covers this entry, and purge the log up to the entry. Returns whether the entry is
    /// purged.
    async fn purge_to(&self, index: u64, damage: &StorageError) -> bool {
        let deadline = Instant::now() + SNAPSHOT_TIME;
        let is_purged = || self.parts.log.state().last_purged.is_some_and(|purged| purged.index >= index);
        // A Raft snapshot covers only applied entries, so this function cannot purge a later entry.
        if is_purged() || self.parts.published.applied().0 < index {
            return is_purged();
        }
        tracing::warn!(
            "{damage}; no other node has entry {index} any more: purging the log up to it, after a snapshot"
        );
        while !is_purged() {
            // openraft only begins the work when it is triggered. So poll: first until its newest Raft snapshot covers
            // the entry, and then until the entry is purged.
            let is_covered = self.parts.metrics.now().snapshot.is_some_and(|last| last.index >= index);
            let triggered = if is_covered {
                self.raft.trigger().purge_log(index).await
            } else {
                self.raft.trigger().snapshot().await
            };
            if triggered.is_err() || Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        true
    }

    /// Replace a damaged Raft snapshot with a new one. Returns whether that has succeeded within [`SNAPSHOT_TIME`].
    pub(super) async fn rebuild_snapshot(&self) -> bool {
        let deadline = Instant::now() + SNAPSHOT_TIME;
        if self.raft.trigger().snapshot().await.is_err() {
            return false;
        }
        while verify_snapshot(&self.parts.log).await.is_err() {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        true
    }
}
