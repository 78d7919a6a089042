//! Writes back the pages that programs have changed through a shared mapping.
//!
//! The kernel may send a page when no program is left to get an error. So the mount retries after a transient failure,
//! and logs a final failure.
//!
//! Invariant: a write-back does not extend the file.

use super::position::Position;
use crate::abi::errno::{CallKind, NOT_APPLIED, of_failure};
use crate::files::overlay::PendingWrite;
use crate::operations::call::Call;
use crate::operations::fencing::PagesError;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{Attributes, Command, Ino};
use keelfs_proxy::{Failure, ask, upload_time};
use std::time::{Duration, Instant};

/// How long one try may take, besides the time for its data. A longer try would not help: the proxy would only resend
/// the same command, whose outcome stays unknown once a node has left it unanswered. The next try sends a new command.
const WRITE_BACK_TRY_TIME: Duration = Duration::from_secs(10);
const WRITE_BACK_PAUSE: Duration = Duration::from_secs(1);

impl Call {
    /// `pending` must already be first in the overlay's queue.
    pub(super) async fn write_back(&self, at: Position, data: Bytes, pending: &PendingWrite) -> Result<(), Errno> {
        let Position { ino, offset } = at;
        self.handles().note_written(ino);
        let pages = pending.with_newer_writes(offset, data);
        let overwrite = Box::pin(self.overwrite_with_retries(at, pages));
        let written = self.await_write_back_unless_abandoned(ino, overwrite).await;
        if let Err(errno) = written {
            self.report_failed_write_back(ino, errno);
        }
        written
    }

    /// Fencing goes by the file's mappers, and not by the request's handle, because the kernel sends pages with any
    /// handle of the file.
    async fn overwrite_with_retries(&self, at: Position, pages: Bytes) -> Result<(), Errno> {
        self.record_openers_as_mappers(at.ino).await;
        // Acquire the permit only after the wait in the overlay's queue. Otherwise waiting pages could hold the permits
        // that earlier pages need.
        let permit = self.mounted.files.admit_write_back(pages.len() as u32).await;
        let _permit = permit.map_err(|_| Errno::EIO)?;
        loop {
            match self.overwrite_once(at, &pages).await {
                Ok(written) => {
                    // The check of pages in the background must not take the new version for another client's.
                    self.inodes().with(at.ino, |inode| inode.note_attributes(&written));
                    return Ok(());
                }
                Err(error) if is_transient(&error) && !self.is_past_deadline() => {}
                Err(PagesError::SessionEnded) => return Err(NOT_APPLIED),
                Err(PagesError::Failed(failure)) => return Err(of_failure(&failure, CallKind::Change)),
            }
            tokio::time::sleep(WRITE_BACK_PAUSE).await;
        }
    }

    /// The kernel cuts pages at the size that it knows, but another mount may have truncated the file since.
    async fn overwrite_once(&self, at: Position, pages: &Bytes) -> Result<Attributes, PagesError> {
        let Position { ino, offset } = at;
        let deadline_without_data = Instant::now() + WRITE_BACK_TRY_TIME;
        let time_left = self.deadline.saturating_duration_since(deadline_without_data);
        let deadline = deadline_without_data + upload_time(pages.len()).min(time_left);
        let command = Command::Overwrite { ino, offset, length: pages.len() as u32 };
        let written = Box::pin(self.submit_pages(ino, command, pages.clone(), deadline)).await?;
        Ok(ask::typed(written)?)
    }

    fn report_failed_write_back(&self, ino: Ino, errno: Errno) {
        // The kernel's cached pages now have bytes that the file may lack.
        self.inodes().with(ino, |inode| inode.mark_pages_outdated());
        self.mounted.fencing.open_files().note_failed_write_back(ino);
        let why = std::io::Error::from_raw_os_error(errno.code()).to_string();
        let number = ino.0;
        let message = format!(
            "stores through a mapping of inode {number} are lost: {why}; `find -inum {number}` finds the file, and msync reports \
             such errors to the program"
        );
        self.mounted.warnings.warn(&why, message);
    }
}

fn is_transient(error: &PagesError) -> bool {
    match error {
        // The next try checks the pages again for locks that were lost with that session.
        PagesError::SessionEnded => true,
        // The pages may have been written, but writing them again is harmless: the mapping still shows these bytes.
        PagesError::Failed(Failure::Unknown) => true,
        PagesError::Failed(Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => true,
        PagesError::Failed(Failure::Refused(_) | Failure::Stopped(_) | Failure::Damaged(_)) => false,
    }
}
