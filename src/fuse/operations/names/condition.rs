//! Keeps a program from bypassing the condition `replace-if` by a copy.
//!
//! When a rename fails, Python's `shutil.move` and other tools copy the source over the target. That would overwrite
//! the very update that the condition protects. So after its rename has failed, a file with a condition cannot be
//! opened for reading on this mount, until the program sets the condition again or removes it.

use crate::operations::call::Call;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::Ino;
use keelfs_fs::syntax::{self, Virtual};
use keelfs_proxy::ask;
use std::ffi::OsStr;

impl Call {
    /// `EBUSY` if this open may be the start of a copy that replaces a conditional rename.
    pub(super) async fn check_not_copying(&self, ino: Ino, flags: i32) -> Result<(), Errno> {
        let failed_renames = self.mounted.files.failed_renames();
        // An open for writing stays possible: a program may write the file anew for its next try.
        if flags & libc::O_ACCMODE != libc::O_RDONLY || !failed_renames.contains(ino) {
            return Ok(());
        }
        match self.ask(ask::xattr(ino, Bytes::from_static(b"user.keelfs.replace-if"))).await {
            Err(Errno::NO_XATTR) => {
                failed_renames.remove(ino);
                Ok(())
            }
            Err(errno) => Err(errno),
            Ok(_) => {
                let message = "cannot open a file for reading whose rename with keelfs.replace-if has failed, because a \
                               copy would bypass the condition: set that attribute again, or remove it";
                self.mounted.warnings.warn("replace-if", message);
                Err(Errno::EBUSY)
            }
        }
    }

    /// A new condition has not failed yet.
    pub fn note_if_new_condition(&self, ino: Ino, name: &OsStr) {
        if syntax::virtual_name(name.as_encoded_bytes()).and_then(Virtual::named) == Some(Virtual::ReplaceIf) {
            self.mounted.files.failed_renames().remove(ino);
        }
    }
}
