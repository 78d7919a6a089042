//! Checks a lookup again if the kernel may have permitted it by outdated attributes of the directory.
//!
//! The kernel first asks for the directory's attributes, and then sends the lookup. The mount marks the caller at the
//! first request, and checks it at the second.

use crate::callers::rights::EXECUTE;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Attributes, FileKind, Ino};
use std::time::Instant;

impl Call {
    /// The caller is about to get these attributes. If they are those of a directory with new permissions, record that
    /// the mount must check the caller's next lookup in that directory.
    ///
    /// Before a lookup, the kernel checks the permission to *search* the directory (the bit `x`), and asks for the
    /// directory's attributes to do so. If it discards the reply, it permits the lookup by the old permissions.
    ///
    /// The mount must not simply check all lookups. overlayfs repeats lookups in its layers without the kernel's check,
    /// and with the id of a user who may have no access to the layer. A check by the mount would refuse those lookups.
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

    /// Check the permission to search this directory, if the kernel may have checked it with old attributes. That is so
    /// if the caller has got the last known attributes [during an outage](crate::operations::waiting), or has a record
    /// from [`Call::require_lookup_check_if_permissions_changed`].
    ///
    /// The caller stays due for this check until it has passed. If the lookup of a name in the kernel's cache fails,
    /// Linux 6.1 repeats the lookup without a new check (`fuse_dentry_revalidate`), and the repetition must fail too.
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
