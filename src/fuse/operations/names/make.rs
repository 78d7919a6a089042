//! Creates a name without opening it: `mkdir`, `mknod`, `symlink` and `link`.

use super::entry::Entry;
use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate::{self, CreateMode};
use crate::kernel_cache::times::PROCESS_TIME;
use crate::operations::call::{Call, typed};
use fuser::Errno;
use keelfs_fs::{Attributes, Command, Ino, Location, NewNode, Refusal, syntax};
use keelfs_proxy::{Failure, ask};
use std::ffi::OsStr;

impl Call {
    pub async fn make(&self, parent: Ino, name: &OsStr, node: NewNode, mode: CreateMode) -> Result<Entry, Errno> {
        let location = translate::location(parent, name)?;
        let CreateMode { mode, umask } = mode;
        let made = self.submit(Command::Make { parent, name: location.name.clone(), node, mode, umask }).await?;
        self.new_entry(&location, typed(made)?).await
    }

    pub async fn link(&self, ino: Ino, parent: Ino, name: &OsStr) -> Result<Entry, Errno> {
        let location = translate::location(parent, name)?;
        let name = location.name.clone();
        // The kernel has already refused to link a nameless file that was opened with `O_EXCL`.
        let command = if self.handles().is_nameless(ino) {
            self.mounted.files.drafts().before_link(ino, &location);
            Command::LinkNameless { ino, parent, name }
        } else {
            self.check_link_replaces_no_kept_file(ino, &location).await?;
            Command::Link { ino, parent, name }
        };
        let linked: Attributes = match self.try_submit(command).await {
            Ok(reply) => typed(reply)?,
            Err(Failure::Refused(Refusal::MUST_COPY)) => return Err(self.refuse_link()),
            Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
        };
        self.handles().set_named(ino);
        let entry = self.new_entry(&location, linked).await?;
        // The reply to a link is unconditional, so replies with newer attributes must wait for it.
        self.inodes().with(ino, |inode| inode.note_unconditional(self.tid, PROCESS_TIME));
        Ok(entry)
    }

    /// Refuse to link a file with its own expiry in the place of a file without one.
    ///
    /// The state machine refuses that only if it takes one rename. `jdupes -L` renames the document away, links the
    /// equal download to the free name, and then removes the document. Only the mount sees one thread take these steps.
    async fn check_link_replaces_no_kept_file(&self, ino: Ino, at: &Location) -> Result<(), Errno> {
        let Some(former) = self.mounted.files.recent_names().moved_away(self.tid, at) else { return Ok(()) };
        if Box::pin(self.has_own_expiry(ino)).await? != Some(true) {
            return Ok(());
        }
        let former_expires = Box::pin(self.has_own_expiry(former)).await?;
        if former_expires == Some(false) { Err(self.refuse_link()) } else { Ok(()) }
    }

    /// `None`: the inode no longer exists.
    async fn has_own_expiry(&self, ino: Ino) -> Result<Option<bool>, Errno> {
        match self.ask_for_change(ask::details(ino)).await {
            Err(Errno::ESTALE) => Ok(None),
            details => Ok(Some(details?.xattrs.iter().any(|(name, value)| {
                name == "user.keelfs.expires" && value != "0" && syntax::strip_inside(value).is_none()
            }))),
        }
    }

    /// Log the cause, because the caller gets only an error number. Many programs then make a copy.
    fn refuse_link(&self) -> Errno {
        let message =
            "refused a hard link that would share the expiry of a file with another place; copy the file instead";
        self.mounted.warnings.warn("link", message);
        Errno::EXDEV
    }
}
