//! Lets the kernel cache attributes of which only the times keep changing.
//!
//! The kernel keeps a *copy* of each inode's attributes. The mount lets it use that copy without a request only if the
//! copy is certainly current. Usually the attributes must first [settle](KernelInode::settle): they must stay the same
//! for a while. Those of a busy file or directory never settle, because each write or new entry changes the times.
//!
//! But the kernel decides nothing by the times. Only the mode, the owner, the link count and the size are *decisive*.
//! So the kernel may also cache *steady* attributes: its copy certainly has the newest decisive ones.
//!
//! A reply does not always reach the copy: the kernel *discards* the reply if anything has updated the copy since the
//! request began. So a change of a decisive attribute *lowers* the [`Steadiness`]: from `Steady` to `Grown` if the file
//! has only grown, and otherwise to `Unsteady`.
//!
//! [`KernelInode::settle`] restores the steadiness after a wait in which no decisive attribute has changed. A write,
//! `chmod` or `chown` of this mount needs no such wait, because the kernel itself applies that change to its copy
//! before the call returns.

use super::known::{DecisiveAttributes, KernelInode, Permissions, Steadiness};
use super::replies::Caller;
use keelfs_fs::{AttributeChanges, Attributes, FileKind};

impl KernelInode {
    /// Whether the kernel may cache the `replied` attributes although they have not settled. `caller` is the thread
    /// that gets the reply. Caching also requires that the inode has no ACL, which must be checked separately.
    ///
    /// The mount later ends the caching with a notification, a FUSE message that needs no request. Any notification
    /// makes the kernel discard the replies that it has not processed yet. With steady attributes that is harmless:
    /// those replies bring nothing decisive that the copy lacks.
    pub fn is_steady(&self, replied: &Attributes, caller: Caller) -> bool {
        *replied == self.newest && self.is_copy_current(caller) && self.can_do_without_requests(replied.kind)
    }

    /// Whether the copy has the newest decisive attributes, and a notification can end their caching.
    fn is_copy_current(&self, caller: Caller) -> bool {
        // Without an inode in the kernel, the notification would have no effect.
        if !self.caching.kernel_has_inode {
            return false;
        }
        // An older reply may still overwrite the copy, if it is of a kind that the kernel never discards: an
        // *unconditional* reply, such as that to `chmod`.
        if self.awaits_unconditional(caller) {
            return false;
        }
        self.caching.steadiness == Steadiness::Steady
    }

    /// Whether the mount can do without the kernel's requests for the attributes, which caching would prevent.
    fn can_do_without_requests(&self, kind: FileKind) -> bool {
        // A cached ACL may be outdated although all decisive attributes are current.
        if self.may_have_acl() {
            return false;
        }
        // When a file with cached pages changes, the mount must wait for the threads that may be reading the pages. It
        // learns of those threads only from their requests.
        if self.uses_pages() {
            return false;
        }
        // After a directory has moved, the kernel must move it in its own cache too, which can fail. The mount learns
        // of the success only from the kernel's next request.
        let is_moving = kind == FileKind::Directory && self.has_moved_lately();
        !is_moving
    }

    /// The kernel asks for an ACL, and will cache the answer.
    pub fn begin_acl_read(&mut self) {
        self.caching.acl_reads = self.caching.acl_reads.saturating_add(1);
    }

    /// A request that [`KernelInode::begin_acl_read`] has counted has found no ACL. A request that finds one stays
    /// counted, because the kernel keeps that ACL in its cache.
    pub fn end_empty_acl_read(&mut self) {
        self.caching.acl_reads = self.caching.acl_reads.saturating_sub(1);
    }

    /// Whether the kernel may have cached an ACL. No attribute shows whether that ACL is current.
    pub fn may_have_acl(&self) -> bool {
        self.caching.acl_reads > 0
    }

    /// Adjust the steadiness to a write of this mount, after which the kernel itself raises its size to `end`.
    ///
    /// There are two cases:
    ///
    /// * `end` is the newest size, which usually includes the write already. That growth has lowered the steadiness to
    ///   [`Steadiness::Grown`]. The kernel now catches up, so the attributes are steady again.
    /// * `end` lies beyond the newest size, so the kernel's size becomes too large. For an append, the kernel computes
    ///   `end` from the size in its copy, and another mount may have truncated the file.
    pub fn adjust_steadiness_to_write(&mut self, end: u64) {
        let size = self.newest_size();
        if end > size {
            self.lower_steadiness(Steadiness::Unsteady);
        } else if end == size && self.caching.steadiness == Steadiness::Grown {
            self.caching.steadiness = Steadiness::Steady;
        }
    }

    /// Record the attributes after a `chmod` or `chown` of this mount. The kernel accepts the reply before the call
    /// returns. So the steadiness stays as it was, unless something other than the requested `changes` has changed too.
    pub fn note_own_setattr(&mut self, changed: &Attributes, changes: &AttributeChanges) {
        let old = self.newest;
        let former_steadiness = self.caching.steadiness;
        // This lowers the steadiness for any difference. That is undone below if the difference is the requested one.
        self.note_attributes(changed);

        let permissions = Permissions {
            mode: changes.mode.unwrap_or(old.mode),
            uid: changes.uid.unwrap_or(old.uid),
            gid: changes.gid.unwrap_or(old.gid),
        };
        let expected = DecisiveAttributes { permissions, ..DecisiveAttributes::of(&old) };
        if DecisiveAttributes::of(&self.newest) == expected {
            self.caching.steadiness = former_steadiness;
        }
    }

    /// Lower the steadiness if the kernel may keep the `old` attributes, and they differ from the `new` ones.
    pub(super) fn lower_steadiness_if_different(&mut self, old: DecisiveAttributes, new: DecisiveAttributes) {
        if old == new {
            return;
        }
        let has_only_grown = new.size > old.size && new.is_same_except_size(old);
        // `Grown` says that the kernel lacks nothing but the size. That is untrue if the kernel lacked more before.
        let was_unsteady = self.caching.steadiness == Steadiness::Unsteady;
        self.lower_steadiness(if has_only_grown && !was_unsteady { Steadiness::Grown } else { Steadiness::Unsteady });
    }

    /// Set the steadiness, and restart the wait after which the attributes count as steady again.
    pub(super) fn lower_steadiness(&mut self, steadiness: Steadiness) {
        self.caching.steadiness = steadiness;
        self.caching.steady_wait_began = None;
    }
}
