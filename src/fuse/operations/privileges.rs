//! When a file loses its *privileges*: the setuid bit, the setgid bit and its capabilities.
//!
//! The state machine drops them with each change of the owner or the content, but lets root keep the bits in a write.
//! overlayfs needs two corrections of that rule, for which FUSE sends no flag (docs/kernel.md has the sources):
//!
//! * A *copy-up*, with which overlayfs copies a file to its upper layer, must lose nothing. It sets the capabilities,
//!   the size, the mode and the owner, in this order. The mount recognizes it by a missing request: before a real
//!   `truncate` or `chown`, the kernel asks for the capabilities under the inode's lock. So the mount records who has
//!   just set privileges, and that request clears the record.
//! * A write through an overlay comes with the credentials of root, who has mounted the overlay. So the mount reads the
//!   rights of the thread itself.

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

impl Call {
    /// Let the write clear setuid and setgid bits, or keep them. The kernel decides this by the capability
    /// `CAP_FSETID`; the state machine lets root alone keep the bits. So a root without the capability writes as
    /// [`NOBODY`].
    pub fn into_writer(mut self, keeps_setuid: bool) -> Call {
        if !keeps_setuid && self.credentials.uid == 0 {
            self.credentials.uid = NOBODY;
        }
        self
    }

    /// As [`Call::into_writer`], for requests in which the kernel does not send its decision about the thread.
    pub fn into_checked_writer(self) -> Call {
        let keeps_setuid = self.credentials.uid != 0 || rights::may_keep_setuid(self.tid, self.credentials);
        self.into_writer(keeps_setuid)
    }

    /// The caller has set this extended attribute.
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
        let _resize = self.begin_resize(ino, changes.size.unwrap_or(0));
        self.check_set_attributes(ino, &changes).await?;

        let setter = self.privilege_setter();
        let sets_mode = changes.mode.is_some();
        let previous_setter = self.handles().replace_privilege_setter(ino, None);
        let is_copy_up = previous_setter == Some(setter);
        let capabilities = if is_copy_up { self.keep_privileges(ino, &mut changes).await? } else { None };

        // Before a write, the kernel demands that privileges are dropped. FUSE sends that as a request without changes.
        let precedes_write = changes == AttributeChanges::default();
        let mut call = self.into_writer(keeps_setuid);
        if precedes_write || changes.size.is_some() {
            call = call.into_checked_writer();
        }
        if precedes_write && call.credentials.uid == NOBODY {
            call.drop_set_id_bits(ino).await?;
        }
        let changed = call.change_attributes(ino, handle, changes).await?;

        // The change has dropped the capabilities of a copy-up, so set them again.
        if let Some(value) = capabilities {
            let name = Bytes::from_static(CAPABILITIES);
            call.submit(Command::SetXattr { ino, name, value, mode: XattrMode::Any }).await?;
        }
        // A new mode may be the next step of a copy-up. overlayfs copies a regular file without a name, so no other
        // mount can change the file between these steps. Special files have a name, but their privileges have no
        // effect.
        let is_special = !matches!(changed.kind, FileKind::File | FileKind::Directory);
        if sets_mode && (is_special || call.handles().is_nameless(ino)) {
            call.handles().replace_privilege_setter(ino, Some(setter));
        }
        Ok(changed)
    }

    /// Make a change of owner keep the mode. Returns the capabilities that the changes will drop.
    async fn keep_privileges(&self, ino: Ino, changes: &mut AttributeChanges) -> Result<Option<Bytes>, Errno> {
        if changes.uid.is_some() || changes.gid.is_some() {
            let file = self.ask_for_change(ask::attributes(ino)).await?;
            changes.mode.get_or_insert(file.mode);
        } else if changes.size.is_none() {
            return Ok(None);
        }
        match self.ask_for_change(ask::xattr(ino, Bytes::from_static(CAPABILITIES))).await {
            Err(Errno::NO_XATTR) => Ok(None),
            value => value.map(Some),
        }
    }

    /// Drop the setuid and setgid bits by an allocation, which changes nothing else. Setting the mode instead could
    /// undo a `chmod` by another mount.
    async fn drop_set_id_bits(&self, ino: Ino) -> Result<(), Errno> {
        let file = self.ask_for_change(ask::attributes(ino)).await?;
        if file.kind == FileKind::File && file.mode & (libc::S_ISUID | libc::S_ISGID) != 0 {
            self.submit(Command::Allocate { ino, mode: AllocateMode::KeepSize, offset: 0, length: 1 }).await?;
        }
        Ok(())
    }
}
