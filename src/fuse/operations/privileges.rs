//! When a file loses its *privileges*: the setuid bit, the setgid bit and its capabilities.
//!
//! The state machine drops the privileges with each change of the owner or the content. Only a write by root keeps the
//! two bits. If this mount is the upper layer of an overlayfs, that rule is wrong in two cases. FUSE marks neither
//! case, so the mount must recognize them itself (docs/kernel.md has the sources).
//!
//! **A user's write through an overlay** must drop the bits, but it comes with the credentials of root, who has mounted
//! the overlay. So the mount reads the rights of the thread itself from `/proc`.
//!
//! **A copy-up**, with which overlayfs copies a file to its upper layer, must lose nothing. It creates a file without a
//! name, and sets the capabilities, the size, the mode and the owner, in this order. The state machine would drop what
//! the earlier steps have set, so the mount sets that again.
//!
//! The mount recognizes a copy-up by a missing request: the kernel reads a file's capabilities before a real `truncate`
//! or `chown`, but not between the steps of a copy-up.
//!
//! 1. A thread sets the capabilities or the mode. The mount records that thread as the file's *setter*.
//! 2. Any read of the capabilities clears the record (`getxattr` in `requests.rs`).
//! 3. The thread changes the size or the owner. If it is still the setter, the change is a step of a copy-up.

use super::call::Call;
use super::permissions::NOBODY;
use crate::callers::rights;
use crate::files::handles::PrivilegeSetter;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{AllocateMode, AttributeChanges, Attributes, CAPABILITIES, Command, FileKind, Ino, XattrMode};
use keelfs_proxy::ask;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

enum Restore {
    Nothing,
    Capabilities(Bytes),
}

impl Call {
    /// The kernel lets a thread keep the setuid and setgid bits if it has `CAP_FSETID`. But the state machine sees only
    /// the user id, and always lets root keep them. So if root must lose the bits, it writes as [`NOBODY`].
    pub fn into_writer(mut self, keeps_setuid: bool) -> Call {
        if !keeps_setuid && self.credentials.uid == 0 {
            self.credentials.uid = NOBODY;
        }
        self
    }

    /// As [`Call::into_writer`], with the thread's own rights from `/proc`. Use it where the kernel sends no decision,
    /// or where the request may have come through an overlay.
    pub fn into_checked_writer(self) -> Call {
        let keeps_setuid = self.credentials.uid != 0 || rights::may_keep_setuid(self.tid, self.credentials);
        self.into_writer(keeps_setuid)
    }

    /// Setting the capabilities of a file without a name may be the first step of a copy-up.
    pub fn note_xattr_set(&self, ino: Ino, name: &OsStr) {
        if name.as_bytes() == CAPABILITIES && self.handles().is_nameless(ino) {
            self.handles().replace_privilege_setter(ino, Some(self.privilege_setter()));
        }
    }

    fn privilege_setter(&self) -> PrivilegeSetter {
        PrivilegeSetter { tid: self.tid, uid: self.credentials.uid }
    }

    /// Change any attributes, including the size. `keeps_setuid`: the kernel's decision for a truncation.
    pub async fn set_attributes(
        self,
        ino: Ino,
        handle: Option<u64>,
        mut changes: AttributeChanges,
        keeps_setuid: bool,
    ) -> Result<Attributes, Errno> {
        let may_extend = changes.size.is_some_and(|size| size > 0);
        let _resize = if may_extend { Some(self.begin_resize(ino)) } else { None };
        self.check_set_attributes(ino, &changes).await?;

        // The record of the last setter serves only once.
        let setter = self.privilege_setter();
        let sets_mode = changes.mode.is_some();
        let is_copy_up = self.handles().replace_privilege_setter(ino, None) == Some(setter);
        let restore = if is_copy_up { self.prepare_copy_up_step(ino, &mut changes).await? } else { Restore::Nothing };

        let call = self.into_writer(keeps_setuid).prepare_loss_of_set_id_bits(ino, &changes).await?;
        let changed = call.change_attributes(ino, handle, changes).await?;

        if let Restore::Capabilities(value) = restore {
            let name = Bytes::from_static(CAPABILITIES);
            call.submit(Command::SetXattr { ino, name, value, mode: XattrMode::Any }).await?;
        }
        // A new mode may be a step of a copy-up.
        if sets_mode && call.may_have_setter(ino, changed.kind) {
            call.handles().replace_privilege_setter(ino, Some(setter));
        }
        Ok(changed)
    }

    /// The setter's next `chown` keeps all privileges, even those that another mount has set in between. So a setter is
    /// recorded only where no other mount can set any, or where they are harmless.
    fn may_have_setter(&self, ino: Ino, kind: FileKind) -> bool {
        match kind {
            // No other mount can reach an inode without a name.
            FileKind::File | FileKind::Directory => self.handles().is_nameless(ino),
            // overlayfs copies special files under a name, but their privileges have no effect.
            _ => true,
        }
    }

    /// A change of the owner would drop the two bits, so the present mode is added to the `changes`.
    async fn prepare_copy_up_step(&self, ino: Ino, changes: &mut AttributeChanges) -> Result<Restore, Errno> {
        let sets_owner = changes.uid.is_some() || changes.gid.is_some();
        let drops_capabilities = sets_owner || changes.size.is_some();
        if !drops_capabilities {
            return Ok(Restore::Nothing);
        }
        if sets_owner {
            let file = self.ask_for_change(ask::attributes(ino)).await?;
            changes.mode.get_or_insert(file.mode);
        }
        match self.ask_for_change(ask::xattr(ino, Bytes::from_static(CAPABILITIES))).await {
            Err(Errno::NO_XATTR) => Ok(Restore::Nothing),
            value => value.map(Restore::Capabilities),
        }
    }

    /// Returns the call with the credentials for the `changes`.
    ///
    /// Before a write that must drop privileges, FUSE sends a request without any changes. Through an overlay, that
    /// request and a truncation come with the credentials of root, whoever the caller is. So for these two, the
    /// thread's own rights are checked too.
    async fn prepare_loss_of_set_id_bits(self, ino: Ino, changes: &AttributeChanges) -> Result<Call, Errno> {
        let precedes_write = *changes == AttributeChanges::default();
        let truncates = changes.size.is_some();
        let call = if precedes_write || truncates { self.into_checked_writer() } else { self };

        // A request without changes drops nothing by itself.
        let must_drop_bits = call.credentials.uid == NOBODY;
        if precedes_write && must_drop_bits {
            call.drop_set_id_bits(ino).await?;
        }
        Ok(call)
    }

    /// The state machine treats an allocation as a write, but it changes no content. Setting the mode instead could
    /// undo a concurrent `chmod` by another mount.
    async fn drop_set_id_bits(&self, ino: Ino) -> Result<(), Errno> {
        let file = self.ask_for_change(ask::attributes(ino)).await?;
        if file.kind == FileKind::File && file.mode & (libc::S_ISUID | libc::S_ISGID) != 0 {
            self.submit(Command::Allocate { ino, mode: AllocateMode::KeepSize, offset: 0, length: 1 }).await?;
        }
        Ok(())
    }
}
