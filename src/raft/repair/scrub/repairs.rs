//! How the [scrub](super) repairs the damage that it has found. Whatever replaces a damaged part is verified too.

use super::findings::{is_needed, verify_snapshot};
use super::pass::Pass;
use crate::base::blocking::{blocking, io_error};
use crate::repair::bodies::fetch_body;
use crate::storage::entries;
use keelfs_fs::LogIndex;
use keelfs_log::StorageError;
use std::time::{Duration, Instant};

const SNAPSHOT_TIME: Duration = Duration::from_secs(60);

impl Pass<'_> {
    /// Returns whether the damage is gone.
    pub(super) async fn repair(&self, index: u64, damage: &StorageError) -> bool {
        let patience = Duration::ZERO;
        let has_copy = entries::repair(self.parts, index, damage, patience).await.is_ok();
        if has_copy && self.is_intact(index).await {
            return true;
        }

        let _ = fetch_body(self.parts, LogIndex(index)).await;
        if self.is_intact(index).await {
            return true;
        }

        // The damage may be in the entry's header or command, which peers no longer have once they have purged the
        // entry. This node does not need those parts either after a Raft snapshot, so purge the entry here too.
        let is_purged = self.purge_to(index, damage).await;
        is_purged && (!is_needed(self.parts, index) || self.is_intact(index).await)
    }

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
        // A Raft snapshot covers only applied entries.
        if is_purged() || self.parts.published.applied().0 < index {
            return is_purged();
        }
        tracing::warn!(
            "{damage}; no other node has entry {index} any more: purging the log up to it, after a snapshot"
        );
        while !is_purged() {
            // openraft only begins the work when it is triggered, so poll.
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

    /// Returns whether an intact Raft snapshot was written in time.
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
