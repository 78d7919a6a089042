//! Marks the callers that the kernel may have admitted by outdated permissions.
//!
//! The kernel checks permissions with the attributes that the mount gives it. During an [*outage*](super), when the
//! majority is lost, the mount gives it the last known attributes of the mount's root, so that `df` does not hang. But
//! another mount may have revoked a permission since. So the mount marks a caller that gets these attributes as
//! *unchecked* in that directory. The caller's next lookup, listing or read of an extended attribute there waits for
//! the majority, and checks the permissions again.

use super::substitute::KeepWaiting;
use crate::operations::call::Call;
use crate::outage::Outage;
use keelfs_fs::Ino;

/// If an unchecked caller opens the directory, the mark passes to the handle, as this bit of the handle's number. The
/// kernel sends that number with each listing, so the mount knows that it must check the permissions first.
pub const UNCHECKED: u64 = 1 << 60;

impl Call {
    /// Mark the caller as unchecked in this directory. The superuser needs no mark.
    ///
    /// Fails if the table of marks is full. A caller without a mark would not be checked again, so it must not get the
    /// last known permissions.
    pub(super) fn mark_unchecked(&self, outage: &Outage, directory: Ino) -> Result<(), KeepWaiting> {
        if self.credentials.uid == 0 {
            return Ok(());
        }
        let is_marked = outage.note_unchecked(directory, self.tid);
        if is_marked { Ok(()) } else { Err(KeepWaiting) }
    }

    /// Remove the caller's mark. Returns whether the kernel may have checked this call with the last known permissions.
    /// The outage may be over by now.
    pub(in crate::operations) fn take_unchecked(&self, directory: Ino) -> bool {
        let Some(outage) = &self.mounted.outage else { return false };
        outage.take_unchecked(directory, self.tid)
    }
}
