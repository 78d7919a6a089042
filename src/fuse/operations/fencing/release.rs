//! Removes the records of fencing after the last close of a handle.

use crate::mounted::Mounted;
use keelfs_fs::Ino;
use std::time::Duration;

/// How long the kernel may still use a file after it has sent the request `release` for it.
const RELEASE_TIME: Duration = Duration::from_millis(50);

impl Mounted {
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
