//! The last step of installing a Raft snapshot: it replaces the state.
//!
//! The state has no file data. It refers to *bodies*: the data of log entries, which is stored in the log. So a node
//! that lacks purged entries has received the leader's Raft snapshot into a temporary file, and has also fetched the
//! bodies ([`crate::repair::install`]). Here the file becomes the newest Raft snapshot, and its state is published.
//!
//! The old state does not refer to the fetched bodies, so other tasks would free them as unused. To prevent that, the
//! install holds the lock `space`, which a task needs to free bodies, until the new state is published.

use super::Machine;
use crate::base::blocking::{blocking, durable, io_error};
use crate::base::types::{SnapshotMeta, entry_id};
use crate::storage::snapshot::{self, Received, SnapshotData};
use keelfs_fs::State;
use std::io;
use tokio::sync::OwnedMutexGuard;

impl Machine {
    /// Replace the state with that of a Raft snapshot.
    ///
    /// By now openraft has removed the entries that contradict the Raft snapshot, and the bodies are durable. One
    /// rename makes the file the newest snapshot, and only then does the state change. So a crash leaves either the old
    /// or the new state.
    ///
    /// Between the rename and the change of the state, the log purges the entries that the Raft snapshot covers,
    /// although openraft would do so later. For example, this log may still have an entry 42 that was never committed,
    /// while the new state refers to the body of the committed entry 42, which was fetched. Until the purge, a reader
    /// of body 42 would get the body of the wrong entry.
    pub(super) async fn replace_state(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let (state, space) = match data {
            // At its start, openraft installs the snapshot on disk if that is newer than the state. No bodies were
            // fetched for it, so there is no lock that keeps them from being freed.
            SnapshotData::OnDisk(source) => {
                let log = self.parts.log.clone();
                (blocking(move || snapshot::adopt(&source, &log)).await?, None)
            }
            SnapshotData::Received(received) => {
                let (state, space) = self.place_received(meta, *received).await?;
                (state, Some(space))
            }
        };

        let before = self.state.applied().0;
        // The entries between the two states were never applied here. So only the hash after the last one is known,
        // and the history of events for watchers must begin anew.
        self.parts.published.publish(&state, &[(state.applied(), state.hash())]);
        self.parts.published.history.restart(state.applied());
        // Tell the leases that the state was replaced, so that no client keeps an answer that the new state outdates.
        if let Some(last) = &meta.last_log_id {
            self.parts.leases.skip_to_snapshot(entry_id(*last));
        }
        self.state = state;
        self.meta = meta.clone();
        // Publish the cluster time of the new state. If this node becomes the leader, it needs that time to ask the
        // voters how long the cluster was down.
        self.publish_loaded_stamp();
        // Only now does the published state refer to the new bodies, so other tasks may free unused bodies again.
        drop(space);
        tracing::info!("installed a snapshot: applied {before} before, {} now", self.state.applied().0);
        Ok(())
    }

    /// Make a peer's Raft snapshot the newest one, by renaming its temporary file, and purge the entries that it
    /// covers. Returns its state, and the lock that keeps its bodies from being freed.
    async fn place_received(
        &self,
        meta: &SnapshotMeta,
        received: Received,
    ) -> io::Result<(State, OwnedMutexGuard<()>)> {
        let Received { state, may_lack, staged, space } = received;
        if meta.last_log_id.map(entry_id) != Some(staged.last()) {
            return Err(io::Error::other(format!("a snapshot of {:?} instead of {meta}", staged.last())));
        }
        self.save_applied_as_committed().await?;

        // openraft has removed the contradicting entries with their bodies, so check again that the log has the bodies
        // that this node needs. A witness needs none below `first`. `check_bodies` explains the exceptions `may_lack`.
        let log = self.parts.log.clone();
        let first = self.parts.retention.first_needed(&state);
        let placed = blocking(move || {
            snapshot::check_bodies(&log, &state, first, &may_lack)?;
            log.place_snapshot(staged).map_err(io_error)?;
            Ok(state)
        });
        let state = self.parts.failure.report_storage_error(placed.await)?;

        if let Some(last) = &meta.last_log_id {
            durable(|done| self.parts.log.purge(entry_id(*last), done)).await?;
        }
        Ok((state, space))
    }

    /// Before a peer's Raft snapshot is installed, record durably that all applied entries are committed.
    ///
    /// The purge for a peer's Raft snapshot may remove all entries after the log's recorded commit index, with their
    /// bodies ([`keelfs_log::Log::purge`]). That index can lag behind the applied one, also after a power failure. The
    /// purge would then remove bodies of applied entries. The new state may need those, and no install fetches them.
    async fn save_applied_as_committed(&self) -> io::Result<()> {
        let Some(last) = self.meta.last_log_id.map(entry_id) else { return Ok(()) };
        if self.parts.log.committed().is_none_or(|committed| committed.index < last.index) {
            self.parts.log.save_committed(Some(last));
        }
        // An empty append makes everything before it durable.
        durable(|done| self.parts.log.append(Vec::new(), done)).await
    }
}
