//! Creates a name without opening it: `mkdir`, `mknod`, `symlink` and `link`.

use super::entry::Entry;
use crate::abi::translate::{self, CreateMode};
use crate::kernel_cache::times::PROCESS_TIME;
use crate::operations::call::{Call, typed};
use fuser::Errno;
use keelfs_fs::{Attributes, Command, Ino, NewNode};
use std::ffi::OsStr;

impl Call {
    /// Create an inode of the kind that `node` describes, under this name.
    pub async fn make(&self, parent: Ino, name: &OsStr, node: NewNode, mode: CreateMode) -> Result<Entry, Errno> {
        let location = translate::location(parent, name)?;
        let CreateMode { mode, umask } = mode;
        let made = self.submit(Command::Make { parent, name: location.name.clone(), node, mode, umask }).await?;
        self.new_entry(&location, typed(made)?).await
    }

    /// Give the existing inode `ino` a new name in `parent`.
    pub async fn link(&self, ino: Ino, parent: Ino, name: &OsStr) -> Result<Entry, Errno> {
        let location = translate::location(parent, name)?;
        let name = location.name.clone();
        // `Link` is for an inode that has a name. A file of `O_TMPFILE` has none, and needs its own command. Such a
        // file may not be linked if it was opened with `O_EXCL`, but the kernel has already checked that.
        let command = if self.handles().is_nameless(ino) {
            // `keelfs update --rename` links its new file under a special name, as a *draft*, and then renames it.
            // Record such a link, so that the mount can remove the draft if the command is killed before the rename.
            self.mounted.files.drafts().before_link(ino, &location);
            Command::LinkNameless { ino, parent, name }
        } else {
            Command::Link { ino, parent, name }
        };
        let linked: Attributes = typed(self.submit(command).await?)?;
        self.handles().set_named(ino);
        let entry = self.new_entry(&location, linked).await?;
        // The kernel usually discards a reply's attributes if it has got others since the request began. The reply to a
        // link is *unconditional*: however late the caller processes it, it overwrites the kernel's attributes. So
        // replies with newer attributes must wait until the caller has processed this one, which is assumed to take at
        // most `PROCESS_TIME`.
        self.inodes().with(ino, |inode| inode.note_unconditional(self.tid, PROCESS_TIME));
        Ok(entry)
    }
}
