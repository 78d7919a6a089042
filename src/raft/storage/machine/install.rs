//! The last step of the [install](crate::repair::install) of a Raft snapshot: it replaces the state.

use super::Machine;
use crate::base::blocking::{blocking, durable, io_error};
use crate::base::types::{SnapshotMeta, entry_id};
use crate::storage::snapshot::{self, Received, SnapshotData};
use keelfs_fs::State;
use std::io;
use tokio::sync::OwnedMutexGuard;

impl Machine {
    /// By now openraft has removed the entries that contradict the Raft snapshot, and the bodies are durable. One
    /// rename makes the file the newest snapshot, and only then does the state change. So a crash leaves either the old
    /// or the new state.
    ///
    /// Between the rename and the change of the state, the log purges the entries that the Raft snapshot covers,
    /// although openraft would do so later. This log may still have an entry that was never committed. Until the purge,
    /// a reader would get that entry's body instead of the imported one.
    pub(super) async fn replace_state(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let (state, space) = match data {
            // At its start, openraft installs the snapshot on disk if that is newer than the state. No bodies were
            // fetched for it, so there is no lock.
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
        if let Some(last) = &meta.last_log_id {
            self.parts.leases.skip_to_snapshot(entry_id(*last));
        }
        self.state = state;
        self.meta = meta.clone();
        self.publish_loaded_stamp();
        // Only now does the published state refer to the new bodies.
        drop(space);
        tracing::info!("installed a snapshot: applied {before} before, {} now", self.state.applied().0);
        Ok(())
    }

    /// Make a peer's Raft snapshot the newest one, and purge the entries that it covers.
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

        // openraft has removed the contradicting entries with their bodies, so check the bodies again.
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
