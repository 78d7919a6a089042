//! Checks a lookup again if the kernel may have permitted it by outdated attributes of the directory.
//!
//! Before a lookup, the kernel checks the permission to *search* the directory (the bit `x`). That check can be wrong:
//!
//! 1. Another mount changes the directory's mode from 755 to 700.
//! 2. A thread of another user resolves a path, and the kernel asks for the directory's attributes.
//! 3. The mount replies with 700. But the kernel [discards](crate::operations::coherence) that reply, because another
//!    thread has updated the inode meanwhile.
//! 4. The kernel permits the search by the mode 755, and sends the lookup.
//!
//! So in step 3 the mount records that a *recheck* is due for this thread, and in step 4 it makes the check itself.

use crate::callers::rights::EXECUTE;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Attributes, FileKind, Ino};
use std::time::Instant;

impl Call {
    /// The caller is about to get these attributes. If they are those of a directory with new permissions, record that
    /// a recheck is due at the caller's next lookup in that directory. Root, whom a mode does not normally restrict,
    /// gets no recheck.
    ///
    /// The mount must not simply check all lookups. overlayfs repeats lookups in its layers without the kernel's check,
    /// and with the id of a user who may have no access to the layer. If the mount checked those lookups, it would
    /// wrongly refuse them.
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
    /// in two cases:
    ///
    /// * While the cluster had no majority, the mount gave the caller the last known attributes, and marked the caller
    ///   as [*unchecked*](crate::operations::waiting).
    /// * [`Call::require_lookup_check_if_permissions_changed`] has recorded that a recheck is due.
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
