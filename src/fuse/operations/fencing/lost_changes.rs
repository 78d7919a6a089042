//! The checks and records for programs that have [lost changes](crate::fencing::losses).
//!
//! With write-behind, a `write` returns while its change is still queued. If the session ends then, or the mount is
//! killed, the change is lost. The program must not build on that change, so it is *fenced*: its later changes fail.
//! The proxy of a mount with write-behind checks that for each change. This file has three remaining cases:
//!
//! * This mount has no write-behind, but replaces a mount that had. That mount has left a
//!   [file](crate::fencing::queue_marker) that names the programs with lost changes.
//! * The caller is a thread of the kernel, and so belongs to no program.
//! * The changes had reached the cluster, but went to an open file without a name. The cluster has deleted that file at
//!   the end of the session.

use super::failure::FENCED;
use crate::files::alias::is_alias;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Harm, Ino, SessionId};
use keelfs_proxy::{Failure, Programs};

/// The mount records its session at each open of a file. This value is recorded if the mount had no session then.
const NO_SESSION: SessionId = SessionId(0);

impl Call {
    /// Fails if an earlier mount at this path used write-behind, and has lost changes of the caller. If this mount uses
    /// write-behind too, nothing is checked here, because its proxy checks the losses of both mounts.
    pub(super) async fn check_inherited_losses(&self) -> Result<(), Failure> {
        // There is no record of losses if neither this mount nor an earlier one has used write-behind.
        let Some(losses) = self.mounted.fencing.losses() else { return Ok(()) };
        if self.mounted.writes_behind() {
            return Ok(());
        }
        let has_lost_changes = losses.has_lost(self.tid).await;
        if has_lost_changes { Err(FENCED) } else { Ok(()) }
    }

    /// Fails if the caller is a worker thread of the kernel, as for a loop device, and write-behind has lost changes of
    /// this file since the handle was opened. A worker belongs to no program, so it is fenced by its handle.
    pub(in crate::operations) async fn check_kernel_worker(&self, ino: Ino, handle: u64) -> Result<(), Errno> {
        let Some(losses) = self.mounted.fencing.losses() else { return Ok(()) };
        let opened = || self.mounted.fencing.open_files().opening(ino, handle).map(|opening| opening.at);
        let is_fenced = losses.fails_worker(self.tid, ino, opened).await;
        if is_fenced { Err(Errno::EIO) } else { Ok(()) }
    }

    /// A call through this handle has failed with `errno`. If the cluster has deleted the open file, record that the
    /// caller has lost changes: whatever it has written to the file is gone. An open file without a name is kept only
    /// by the session in which it was opened, so the cluster deletes such a file when that session ends.
    pub(in crate::operations) fn record_loss_if_deleted(&self, ino: Ino, handle: u64, errno: Errno) {
        // A deleted inode causes `ESTALE`. But an alias is a file in a snapshot, where the caller had no changes.
        if errno != Errno::ESTALE || is_alias(ino) {
            return;
        }
        let Some(opening) = self.mounted.fencing.open_files().opening(ino, handle) else { return };
        // The file counts as lost only if it was opened in a session, and that session has ended since.
        if opening.session != NO_SESSION && opening.session != self.proxy().live_session() {
            self.note_harm(Harm::LostChanges);
        }
    }
}
