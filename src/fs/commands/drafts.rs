//! Drafts: the files with which `keelfs update --rename` replaces others.
//!
//! The client writes a file without a name, then copies the attributes of the old file, sets `replace-if`, links the
//! file under a [reserved name](Name::is_draft), and renames it. These are ordinary calls, so the kernel checks the
//! permissions and tells its watchers. The rules here add what no client can ensure between two calls.

use crate::state::inode::Inode;
use crate::state::{Entry, State};
use crate::{Ino, NANOS_PER_SECOND, Name, Refusal};

const DRAFTS_FORMAT: u32 = 16;

impl Name {
    /// How the name of a draft begins.
    pub const DRAFT: &str = ".keelfs-update-";

    pub fn is_draft(&self) -> bool {
        self.as_bytes().starts_with(Name::DRAFT.as_bytes())
    }
}

impl State {
    pub(super) fn is_draft(&self, name: &Name, inode: &Inode) -> bool {
        self.format >= DRAFTS_FORMAT && inode.replace_if().is_some() && name.is_draft()
    }

    /// A draft is ephemeral from its first name until its rename, so a machine that fails leaves none behind.
    pub(super) fn begin_draft(&mut self, entry: &Entry, ino: Ino, name: &Name) {
        if self.inodes.get(&ino).is_some_and(|inode| !inode.is_linked() && self.is_draft(name, inode)) {
            self.update_inode(ino, |inode| inode.rare.update(|rare| rare.ephemeral = Some(entry.session)));
        }
    }

    /// Make a draft an ordinary file, unless it lacks something that the replaced file has.
    pub(super) fn end_draft(&mut self, ino: Ino, replaced: Option<Ino>) -> Result<(), Refusal> {
        if let Some(replaced) = replaced {
            let (draft, old) = (self.inode(ino)?, self.inode(replaced)?);
            // A `chmod`, a link or a new expiry may have come after the attributes were copied.
            if old.change > draft.version {
                return Err(Refusal::VersionMismatch { current: old.version });
            }
            // Only root sees the attributes `trusted.*`, and a user namespace shows all unmapped ids alike.
            if old.xattr_bytes > draft.xattr_bytes || (old.uid, old.gid) != (draft.uid, draft.gid) {
                return Err(Refusal::NotPermitted);
            }
            // The attribute `expires` is rounded to seconds, and no file may expire early.
            let lost_ns = old.deadline().zip(draft.deadline()).and_then(|(old, new)| old.0.checked_sub(new.0));
            if lost_ns.is_some_and(|ns| ns < NANOS_PER_SECOND.into()) && old.expires_inside() == draft.expires_inside()
            {
                self.put_deadline(ino, old.rare.get().deadline);
            }
        }
        self.update_inode(ino, |inode| inode.rare.update(|rare| rare.ephemeral = None));
        Ok(())
    }
}
