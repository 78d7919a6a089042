//! Writes back the pages that programs have changed through a shared mapping.
//!
//! For example, a program stores a byte in a mapped page, and exits. The kernel sends the page later, when no program
//! may be left to get an error. So the mount retries after a transient failure, and logs a final failure.
//!
//! A page may be older than a `write(2)` to the same range, and must not undo that write. So the
//! [*overlay*](crate::files::overlay) queues each write-back behind the earlier writes that overlap it, and supplies
//! the written bytes that the pages lack.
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

/// How long one try to write pages back may take, besides the time for its data. A longer try would not help. Within a
/// try, the proxy only resends the same command, whose outcome stays unknown once a node has left it unanswered. The
/// next try sends a new command.
const WRITE_BACK_TRY_TIME: Duration = Duration::from_secs(10);
/// The pause before pages are sent again after a failure.
const WRITE_BACK_PAUSE: Duration = Duration::from_secs(1);

impl Call {
    /// Write back `data`. `pending` is this request's place in the overlay's queue. The caller must already have waited
    /// for its turn there.
    pub(super) async fn write_back(&self, at: Position, data: Bytes, pending: &PendingWrite) -> Result<(), Errno> {
        let Position { ino, offset } = at;
        // Mark the file as changed, so that its close is reported to those who watch the file.
        self.handles().note_written(ino);
        let pages = pending.with_newer_writes(offset, data);
        let overwrite = Box::pin(self.overwrite_with_retries(at, pages));
        // An index file of SQLite or LMDB is *abandoned* if all its users are exiting. While the cluster has no
        // majority, the mount drops the pages of such a file. No data is lost: the next user builds the index anew.
        let written = self.await_write_back_unless_abandoned(ino, overwrite).await;
        if let Err(errno) = written {
            self.report_failed_write_back(ino, errno);
        }
        written
    }

    /// Write back pages of a mapping, and retry until the deadline. Fails if the pages are
    /// [fenced](crate::operations::fencing): a program that has mapped them has lost a lock. Fencing goes by the file's
    /// mappers, and not by the request's handle, because the kernel sends pages with any handle of the file.
    async fn overwrite_with_retries(&self, at: Position, pages: Bytes) -> Result<(), Errno> {
        // Record which processes may have mapped the file. Each try below checks whether one of them has lost a lock.
        self.record_openers_as_mappers(at.ino).await;
        // Permits limit the bytes of all write-backs in flight. This one is acquired only now, after the wait in the
        // overlay's queue. Otherwise pages that wait in that queue could hold the permits that earlier pages need.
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

    /// One try to write pages back, without extending the file. The kernel cuts pages at the size that it knows, but
    /// another mount may have truncated the file since.
    async fn overwrite_once(&self, at: Position, pages: &Bytes) -> Result<Attributes, PagesError> {
        let Position { ino, offset } = at;
        let deadline_without_data = Instant::now() + WRITE_BACK_TRY_TIME;
        let time_left = self.deadline.saturating_duration_since(deadline_without_data);
        let deadline = deadline_without_data + upload_time(pages.len()).min(time_left);
        let command = Command::Overwrite { ino, offset, length: pages.len() as u32 };
        let written = Box::pin(self.submit_pages(ino, command, pages.clone(), deadline)).await?;
        Ok(ask::typed(written)?)
    }

    /// Record and log a failed write-back. The program that stored in these pages may have closed the file, and then
    /// never learns of the error.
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

/// Whether another try may succeed.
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
