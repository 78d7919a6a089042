//! Lets the kernel cache attributes of which only the times keep changing.
//!
//! The attributes of a busy file or directory never settle, because each write or new entry changes the times. But the
//! kernel decides nothing by the times, so it may also cache steady attributes.
//!
//! A change of a decisive attribute lowers the [`Steadiness`], and [`KernelInode::settle`] restores it after a wait. A
//! write, `chmod` or `chown` of this mount needs no such wait, because the kernel itself applies that change to its
//! copy before the call returns.

use super::known::{DecisiveAttributes, KernelInode, Permissions, Steadiness};
use super::replies::Caller;
use keelfs_fs::{AttributeChanges, Attributes, FileKind};

impl KernelInode {
    /// Whether the kernel may cache the `replied` attributes although they have not settled. Caching also requires that
    /// the inode has no ACL, which must be checked separately.
    ///
    /// The notification that ends the grant makes the kernel discard the replies in flight. That is harmless: those
    /// replies bring nothing decisive that the copy lacks.
    pub fn is_steady(&self, replied: &Attributes, caller: Caller) -> bool {
        *replied == self.newest && self.is_copy_current(caller) && self.can_do_without_requests(replied.kind)
    }

    fn is_copy_current(&self, caller: Caller) -> bool {
        // Without an inode in the kernel, no notification could end the grant.
        if !self.caching.kernel_has_inode {
            return false;
        }
        if self.awaits_unconditional(caller) {
            return false;
        }
        self.caching.steadiness == Steadiness::Steady
    }

    /// Caching would prevent the kernel's requests for the attributes.
    fn can_do_without_requests(&self, kind: FileKind) -> bool {
        // A cached ACL may be outdated although all decisive attributes are current.
        if self.may_have_acl() {
            return false;
        }
        // The mount learns of the readers of cached pages only from their requests.
        if self.uses_pages() {
            return false;
        }
        // The mount learns only from the next request that the kernel has moved a directory.
        let is_moving = kind == FileKind::Directory && self.has_moved_lately();
        !is_moving
    }

    /// The kernel asks for an ACL, and will cache the answer.
    pub fn begin_acl_read(&mut self) {
        self.caching.acl_reads = self.caching.acl_reads.saturating_add(1);
    }

    /// A request that finds an ACL stays counted, because the kernel keeps that ACL in its cache.
    pub fn end_empty_acl_read(&mut self) {
        self.caching.acl_reads = self.caching.acl_reads.saturating_sub(1);
    }

    /// Whether the kernel may have cached an ACL. No attribute shows whether that ACL is current.
    pub fn may_have_acl(&self) -> bool {
        self.caching.acl_reads > 0
    }

    /// After a write of this mount, the kernel itself raises its size to `end`. If that is the newest size, the kernel
    /// catches up with the growth. But `end` may be larger: for an append, the kernel computes it from the size in its
    /// copy, and another mount may have truncated the file.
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

    pub(super) fn lower_steadiness_if_different(&mut self, old: DecisiveAttributes, new: DecisiveAttributes) {
        if old == new {
            return;
        }
        let has_only_grown = new.size > old.size && new.is_same_except_size(old);
        // `Grown` would be untrue if the kernel lacked more than the size before.
        let was_unsteady = self.caching.steadiness == Steadiness::Unsteady;
        self.lower_steadiness(if has_only_grown && !was_unsteady { Steadiness::Grown } else { Steadiness::Unsteady });
    }

    pub(super) fn lower_steadiness(&mut self, steadiness: Steadiness) {
        self.caching.steadiness = steadiness;
        self.caching.steady_wait_began = None;
    }
}
