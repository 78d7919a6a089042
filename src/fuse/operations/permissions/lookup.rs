//! Checks a lookup again if the kernel may have permitted it by outdated attributes of the directory.
//!
//! The kernel asks for the directory's attributes before a lookup, but may discard the reply, and permit the search by
//! the old mode. So with that reply the mount records that a *recheck* is due for this thread, and at the lookup it
//! makes the check itself.

use crate::callers::rights::EXECUTE;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Attributes, FileKind, Ino};
use std::time::Instant;

impl Call {
    /// The caller is about to get these attributes.
    ///
    /// The mount must not simply check all lookups. overlayfs repeats lookups in its layers without the kernel's check,
    /// and with the id of a user who may have no access to the layer.
    pub fn require_lookup_check_if_permissions_changed(&self, inode: &Attributes) {
        if self.credentials.uid == 0 || inode.kind != FileKind::Directory {
            return;
        }
        let needs_recheck = self.inodes().with(inode.ino, |inode| inode.needs_recheck()).unwrap_or(false);
        if needs_recheck {
            // The caller may make no lookup at all, as after a `stat`, so the record must expire.
            let until = Instant::now() + self.mounted.options.timeout;
            self.mounted.kernel.note_recheck(inode.ino, self.tid, self.credentials.uid, until);
        }
    }

    /// Check the permission to search this directory, if the caller is unchecked, or a recheck is due.
    ///
    /// The mark or the due recheck is removed only after the check has passed. If the lookup of a name in the kernel's
    /// cache fails, Linux 6.1 repeats the lookup without a new check (`fuse_dentry_revalidate`), and the repetition
    /// must fail too.
    pub async fn check_lookup(&self, directory: Ino) -> Result<(), Errno> {
        let kernel = &self.mounted.kernel;
        let uid = self.credentials.uid;
        let outage = self.mounted.outage.as_ref();
        let needs_check_after_outage = outage.is_some_and(|outage| outage.is_unchecked(directory, self.tid));
        if needs_check_after_outage {
            Box::pin(self.check_current_access(directory, EXECUTE)).await?;
            self.take_unchecked(directory);
        } else if kernel.is_recheck_due(directory, self.tid, uid) {
            self.check_new_permissions(directory, EXECUTE).await?;
            kernel.end_recheck(directory, self.tid, uid);
        }
        Ok(())
    }
}
