//! Refuses the truncation with which the kernel undoes a failed write.
//!
//! If an asynchronous write (`libaio`, io_uring) beyond the end of a file fails, the kernel truncates the file to the
//! size that it last saw (fs/fuse/file.c, `fuse_do_truncate`). That would cut off what other mounts have appended
//! since. And there is nothing to undo, because a write is atomic.
//!
//! The request equals that of `ftruncate`, which programs call after a failed write too. Only `/proc` tells the two
//! apart.

use crate::callers::intent;
use crate::files::failed_writes::Writer;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Attributes, Ino};

impl Call {
    /// Whether this truncation to `size` may come from the kernel, and not from the program.
    pub(super) async fn may_undo_write(&self, ino: Ino, handle: u64, size: u64) -> bool {
        let tid = self.tid;
        let follows_failed_write = self.mounted.files.failed_writes().take(Writer { tid, handle });
        if !follows_failed_write {
            return false;
        }
        match tokio::task::spawn_blocking(move || intent::is_truncating(tid)).await {
            Ok(Some(is_truncating)) => !is_truncating,
            Ok(None) | Err(_) => self.inodes().with(ino, |inode| inode.may_have_size(size)) == Some(true),
        }
    }

    /// The kernel ignores the result of its own truncation. But the request may be a program's after all, so it
    /// succeeds only if the file has that size.
    pub(super) async fn skip_truncation(&self, ino: Ino, size: u64) -> Result<Attributes, Errno> {
        let found = self.attributes(ino).await?;
        if found.size != size {
            return Err(Errno::EBUSY);
        }
        self.prepare_truncation_reply(&found).await;
        Ok(found)
    }
}
