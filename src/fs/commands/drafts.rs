//! Drafts: the files with which `keelfs update --rename` replaces others.
//!
//! The client replaces a file in five steps:
//!
//! 1. It writes the new content to a file without a name, the *draft*.
//! 2. It copies the attributes of the old file to the draft.
//! 3. It sets `user.keelfs.replace-if` on the draft, so that the rename fails if the old file has got a new version.
//! 4. It links the draft under a [reserved name](Name::is_draft).
//! 5. It renames the draft over the old file.
//!
//! These are ordinary system calls, so the kernel checks the permissions and notifies programs that watch the file. But
//! between two calls, the client's machine may fail, or another client may change the old file. So the state machine
//! adds two rules: a draft disappears with its session, and its rename is refused if the draft lacks attributes that
//! the old file has.

use crate::state::inode::Inode;
use crate::state::{Entry, State};
use crate::{Ino, NANOS_PER_SECOND, Name, Refusal};

impl Name {
    pub const DRAFT: &str = ".keelfs-update-";

    pub fn is_draft(&self) -> bool {
        self.as_bytes().starts_with(Name::DRAFT.as_bytes())
    }
}

impl State {
    pub(super) fn is_draft(&self, name: &Name, inode: &Inode) -> bool {
        self.rules().has_drafts() && inode.replace_if().is_some() && name.is_draft()
    }

    /// Make a draft ephemeral when it is about to get its first name, so that a failed client leaves no draft behind.
    /// Does nothing for other inodes.
    pub(super) fn begin_draft(&mut self, entry: &Entry, ino: Ino, name: &Name) {
        if self.inodes.get(&ino).is_some_and(|inode| !inode.is_linked() && self.is_draft(name, inode)) {
            self.update_inode(ino, |inode| inode.rare.update(|rare| rare.ephemeral = Some(entry.session)));
        }
    }

    /// Make the draft an ordinary file, just before its rename. Fails if it may lack attributes of the file `replaced`.
    pub(super) fn end_draft(&mut self, ino: Ino, replaced: Option<Ino>) -> Result<(), Refusal> {
        if let Some(replaced) = replaced {
            let draft = self.inode(ino)?;
            let old = self.inode(replaced)?;
            // Another client may have changed the old file after step 2, as by a `chmod`. The state knows only that
            // step 2 followed the last write to the draft, so it compares with the index of that write.
            if old.change > draft.version {
                return Err(Refusal::VersionMismatch { current: old.version });
            }
            // Only root sees the extended attributes `trusted.*`, so another user cannot copy them.
            let lacks_xattrs = old.xattr_bytes > draft.xattr_bytes;
            // A user namespace shows one substitute for all ids that it does not map. So a client in such a namespace
            // may have copied the substitute instead of the true owner or group.
            let has_other_owner = (old.uid, old.gid) != (draft.uid, draft.gid);
            if lacks_xattrs || has_other_owner {
                return Err(Refusal::NotPermitted);
            }
            // The client has copied the deadline through the attribute `expires`, which is rounded to seconds. No file
            // may expire early, so a deadline that was rounded down becomes exact again.
            if has_rounded_deadline(draft, old) {
                self.put_deadline(ino, old.rare.get().deadline);
            }
        }
        self.update_inode(ino, |inode| inode.rare.update(|rare| rare.ephemeral = None));
        Ok(())
    }
}

fn has_rounded_deadline(draft: &Inode, old: &Inode) -> bool {
    let (Some(copied), Some(exact)) = (draft.deadline(), old.deadline()) else { return false };
    let lost_ns = exact.0.checked_sub(copied.0);
    lost_ns.is_some_and(|ns| ns < NANOS_PER_SECOND.into()) && old.expires_inside() == draft.expires_inside()
}
