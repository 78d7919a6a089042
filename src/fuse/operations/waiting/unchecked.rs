//! Marks the callers that the kernel may have admitted by the last known permissions as [unchecked](crate::outage).
//! Their next lookup, listing or read of an extended attribute there checks the permissions again.

use super::substitute::KeepWaiting;
use crate::operations::call::Call;
use crate::outage::Outage;
use keelfs_fs::Ino;

/// If an unchecked caller opens the directory, the mark passes to the handle, as this bit.
pub const UNCHECKED: u64 = 1 << 60;

impl Call {
    /// Fails if the table of marks is full. A caller without a mark must not get the last known permissions.
    pub(super) fn mark_unchecked(&self, outage: &Outage, directory: Ino) -> Result<(), KeepWaiting> {
        if self.credentials.uid == 0 {
            return Ok(());
        }
        let is_marked = outage.note_unchecked(directory, self.tid);
        if is_marked { Ok(()) } else { Err(KeepWaiting) }
    }

    /// Returns whether the kernel may have checked this call with the last known permissions. The outage may be over by
    /// now.
    pub(in crate::operations) fn take_unchecked(&self, directory: Ino) -> bool {
        let Some(outage) = &self.mounted.outage else { return false };
        outage.take_unchecked(directory, self.tid)
    }
}
