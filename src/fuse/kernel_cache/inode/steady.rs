//! Attributes are *steady* while the kernel certainly has all on which it bases its decisions. The times may change.

use super::known::{DecisiveAttributes, KernelInode, Steadiness};
use super::replies::Caller;
use keelfs_fs::{AttributeChanges, Attributes, FileKind};

impl KernelInode {
    /// Whether the kernel may cache these attributes before they have settled, provided that the inode has no ACL. A
    /// notification can then discard only replies that tell the kernel nothing on which it bases a decision.
    pub fn is_steady(&self, replied: &Attributes, caller: Caller) -> bool {
        let has_more_cached = self.may_have_acl() || self.uses_pages();
        // The next request for its attributes tells whether the kernel could move the directory.
        let is_moving = replied.kind == FileKind::Directory && self.has_moved_lately();
        let has_newest = self.caching.is_created
            && self.caching.steadiness == Steadiness::Steady
            && !self.awaits_unconditional(caller);
        *replied == self.newest && has_newest && !has_more_cached && !is_moving
    }

    /// The kernel asks for an ACL, and will cache the answer.
    pub fn begin_acl_read(&mut self) {
        self.caching.acl_reads = self.caching.acl_reads.saturating_add(1);
    }

    /// That request has found no ACL.
    pub fn end_empty_acl_read(&mut self) {
        self.caching.acl_reads = self.caching.acl_reads.saturating_sub(1);
    }

    /// Whether the kernel may have cached an ACL. No attribute shows whether that ACL is current.
    pub fn may_have_acl(&self) -> bool {
        self.caching.acl_reads > 0
    }

    /// The kernel itself raises its size to the end of a write of this mount.
    pub fn note_write_end(&mut self, end: u64) {
        let size = DecisiveAttributes::of(&self.newest).size;
        if end > size {
            self.lower_steadiness(Steadiness::Unsteady);
        } else if end == size && self.caching.steadiness == Steadiness::Grown {
            self.caching.steadiness = Steadiness::Steady;
        }
    }

    /// As [`KernelInode::learn`], for a `chmod` or `chown` of this mount. The kernel takes the reply before the call returns.
    pub fn learn_from_setattr(
        &mut self,
        changed: &Attributes,
        AttributeChanges { mode, uid, gid, .. }: &AttributeChanges,
    ) {
        let old = self.newest;
        let steadiness = self.caching.steadiness;
        self.learn(changed);
        let permissions = (mode.unwrap_or(old.mode), uid.unwrap_or(old.uid), gid.unwrap_or(old.gid));
        if DecisiveAttributes::of(&self.newest) == (DecisiveAttributes { permissions, ..DecisiveAttributes::of(&old) })
        {
            self.caching.steadiness = steadiness;
        }
    }

    /// The kernel may keep the old attributes instead of the new ones.
    pub(super) fn note_difference(&mut self, old: DecisiveAttributes, new: DecisiveAttributes) {
        if old == new {
            return;
        }
        let has_only_grown = DecisiveAttributes { size: old.size.max(new.size), ..old } == new;
        let was_unsteady = self.caching.steadiness == Steadiness::Unsteady;
        self.lower_steadiness(if has_only_grown && !was_unsteady { Steadiness::Grown } else { Steadiness::Unsteady });
    }

    pub(super) fn lower_steadiness(&mut self, steadiness: Steadiness) {
        self.caching.steadiness = steadiness;
        self.caching.steady_sent = None;
    }
}
