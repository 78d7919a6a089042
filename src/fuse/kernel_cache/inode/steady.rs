//! Lets the kernel cache attributes of which only the times keep changing.
//!
//! Attributes [settle](KernelInode::settle) only if they stay the same for a while. Those of a busy file or directory
//! never do, because each write or new entry changes the times. But the kernel decides nothing by the times. So it may
//! also cache *steady* attributes: it certainly has the newest mode, owner, link count and size.
//!
//! A write, `chmod` or `chown` of this mount leaves the attributes steady, because the kernel applies it to its copy
//! before the call returns.

use super::known::{DecisiveAttributes, KernelInode, Permissions, Steadiness};
use super::replies::Caller;
use keelfs_fs::{AttributeChanges, Attributes, FileKind};

impl KernelInode {
    /// Whether the kernel may cache these attributes before they have settled, provided that the inode has no ACL. The
    /// notification that drops them can then discard only replies that bring the kernel nothing decisive.
    pub fn is_steady(&self, replied: &Attributes, caller: Caller) -> bool {
        let kernel_is_current = self.caching.is_created
            && self.caching.steadiness == Steadiness::Steady
            && !self.awaits_unconditional(caller);
        let has_acl_or_pages = self.may_have_acl() || self.uses_pages();
        // The mount needs the next request for the attributes: it tells whether the kernel could move the directory.
        let is_moving = replied.kind == FileKind::Directory && self.has_moved_lately();
        *replied == self.newest && kernel_is_current && !has_acl_or_pages && !is_moving
    }

    /// The kernel asks for an ACL, and will cache the answer.
    pub fn begin_acl_read(&mut self) {
        self.caching.acl_reads = self.caching.acl_reads.saturating_add(1);
    }

    /// A request that [`KernelInode::begin_acl_read`] has counted has found no ACL.
    pub fn end_empty_acl_read(&mut self) {
        self.caching.acl_reads = self.caching.acl_reads.saturating_sub(1);
    }

    /// Whether the kernel may have cached an ACL. No attribute shows whether that ACL is current.
    pub fn may_have_acl(&self) -> bool {
        self.caching.acl_reads > 0
    }

    /// Record a write of this mount, to whose end the kernel itself raises its size. If that is the end of the file,
    /// the kernel has caught up with the growth. If it lies beyond, the kernel's size is too large.
    pub fn note_write_end(&mut self, end: u64) {
        let size = DecisiveAttributes::of(&self.newest).size;
        if end > size {
            self.lower_steadiness(Steadiness::Unsteady);
        } else if end == size && self.caching.steadiness == Steadiness::Grown {
            self.caching.steadiness = Steadiness::Steady;
        }
    }

    /// As [`KernelInode::learn`], for a `chmod` or `chown` of this mount. The kernel accepts the reply before the call
    /// returns. So the attributes stay steady, unless something other than the requested `changes` has changed too.
    pub fn learn_from_setattr(&mut self, changed: &Attributes, changes: &AttributeChanges) {
        let old = self.newest;
        let steadiness = self.caching.steadiness;
        self.learn(changed);

        let permissions = Permissions {
            mode: changes.mode.unwrap_or(old.mode),
            uid: changes.uid.unwrap_or(old.uid),
            gid: changes.gid.unwrap_or(old.gid),
        };
        let expected = DecisiveAttributes { permissions, ..DecisiveAttributes::of(&old) };
        if DecisiveAttributes::of(&self.newest) == expected {
            self.caching.steadiness = steadiness;
        }
    }

    /// Record that the kernel may keep the `old` attributes instead of the `new` ones.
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
