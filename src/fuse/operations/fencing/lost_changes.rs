//! The checks and records for programs that have [lost changes](crate::fencing::losses).
//!
//! The proxy of a mount with write-behind checks each change itself, because a loss can still happen while the change
//! waits in the queue. This file has three remaining cases:
//!
//! * This mount has no write-behind, but replaces a mount that had.
//! * The caller is a thread of the kernel, and so belongs to no program.
//! * The changes had reached the cluster, but went to an open orphan, which the cluster has deleted at the end of the
//!   session.

use super::failure::FENCED;
use crate::files::alias::is_alias;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Harm, Ino, SessionId};
use keelfs_proxy::{Failure, Programs};

/// The session of a file that was opened while the mount had none.
const NO_SESSION: SessionId = SessionId(0);

impl Call {
    /// Fails if an earlier mount at this path has lost changes of the caller. With write-behind, the proxy checks the
    /// losses of both mounts.
    pub(super) async fn check_inherited_losses(&self) -> Result<(), Failure> {
        let Some(losses) = self.mounted.fencing.losses() else { return Ok(()) };
        if self.mounted.writes_behind() {
            return Ok(());
        }
        let has_lost_changes = losses.has_lost(self.tid).await;
        if has_lost_changes { Err(FENCED) } else { Ok(()) }
    }

    pub(in crate::operations) async fn check_kernel_worker(&self, ino: Ino, handle: u64) -> Result<(), Errno> {
        let Some(losses) = self.mounted.fencing.losses() else { return Ok(()) };
        let opened = || self.mounted.fencing.open_files().opening(ino, handle).map(|opening| opening.at);
        let is_fenced = losses.fails_worker(self.tid, ino, opened).await;
        if is_fenced { Err(Errno::EIO) } else { Ok(()) }
    }

    /// A call through this handle has failed with `errno`. If the cluster has deleted the open file with its session,
    /// whatever the caller has written to it is lost.
    pub(in crate::operations) fn record_loss_if_deleted(&self, ino: Ino, handle: u64, errno: Errno) {
        // A deleted inode causes `ESTALE`. In a snapshot, the caller had no changes.
        if errno != Errno::ESTALE || is_alias(ino) {
            return;
        }
        let Some(opening) = self.mounted.fencing.open_files().opening(ino, handle) else { return };
        if opening.session != NO_SESSION && opening.session != self.proxy().live_session() {
            self.note_harm(Harm::LostChanges);
        }
    }
}
