//! Writes a Raft snapshot from a clone of the state, while further entries are applied.

use crate::base::blocking::{durable, in_background, io_error, is_full};
use crate::base::errors::storage_error;
use crate::base::payload::StoredMeta;
use crate::base::types::*;
use crate::parts::Parts;
use crate::storage::snapshot::{self, SnapshotData};
use keelfs_fs::State;
use keelfs_log::{Log, StorageError};
use openraft::storage::RaftSnapshotBuilder;
use std::io;
use std::sync::Arc;

pub struct Builder {
    /// `None`: no entry is applied, so there is nothing to write.
    pub(super) meta: Option<StoredMeta>,
    pub(super) state: State,
    pub(super) parts: Arc<Parts>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot<SnapshotData>> {
        let Parts { log, failure, .. } = &*self.parts;
        let Some(meta) = self.meta.clone() else { return on_disk(log, None) };
        // openraft may apply an entry before it is durable here. The Raft snapshot will refer to the entry's body, so
        // sync the log first, with an empty append.
        durable(|done| log.append(Vec::new(), done)).await?;

        let written = {
            let log = log.clone();
            let state = self.state.clone();
            let meta = meta.clone();
            in_background(move || snapshot::write(&log, &meta, &state)).await
        };
        match written {
            // Returning an error would end the node, although a later try may find space. So openraft gets the former
            // Raft snapshot as the result, and the log keeps the entries after it.
            Err(e) if is_full(&e) => {
                tracing::warn!("no space for a snapshot: {e}");
                match snapshot::newest(log) {
                    Err(damage) if is_damage(&damage) => on_disk(log, None),
                    newest => on_disk(log, newest?.as_ref()),
                }
            }
            written => {
                failure.report_storage_error(written)?;
                on_disk(log, Some(&meta))
            }
        }
    }
}

/// Describe the newest Raft snapshot of this log to openraft.
pub(super) fn on_disk(log: &Log, newest: Option<&StoredMeta>) -> io::Result<Snapshot<SnapshotData>> {
    let meta = newest.map(StoredMeta::snapshot_meta).transpose().map_err(io_error)?.unwrap_or_default();
    Ok(Snapshot { meta, snapshot: SnapshotData::OnDisk(log.clone()) })
}

pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(storage_error(error), Some(StorageError::Damaged { .. }))
}
