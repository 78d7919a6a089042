//! Cleans up after the last close of an open file, a *handle*. The kernel reports that close with the request
//! `release`, once no descriptor or mapping uses the handle any more.
//!
//! A program that has lost a lock is [*fenced*](super): the mount refuses its changes. That includes the *write-back*,
//! in which the kernel sends the pages that the program has changed through a mapping. To know what to refuse, the
//! mount records who uses each handle, and each *holder*, a process that relies on a lock. These records are removed
//! here.

use crate::mounted::Mounted;
use keelfs_fs::Ino;
use std::time::Duration;

/// How long the kernel may still use a file after it has sent the request `release` for it.
const RELEASE_TIME: Duration = Duration::from_millis(50);

impl Mounted {
    /// The kernel has released a handle. Remove the record of the handle, and those of the holders whose locks on this
    /// file have ended.
    pub fn remove_open_file(&self, ino: Ino, handle: u64) {
        self.fencing.remove_former_holders(ino);
        let has_failed_write_back = self.fencing.open_files().released(ino, handle);
        if has_failed_write_back {
            self.clear_write_back_error(ino);
        }
    }

    /// The kernel keeps the error of a failed write-back with the inode, and would report it to the next program that
    /// uses the file. So ask the kernel to forget the inode.
    fn clear_write_back_error(&self, ino: Ino) {
        let notifier = self.kernel.notifier().clone();
        self.runtime.spawn_blocking(move || {
            // The kernel does not forget an inode that it still uses, so let it finish the release first.
            std::thread::sleep(RELEASE_TIME);
            notifier.prune(&[ino]);
        });
    }
}
