//! `renameat2(2)`, in its four modes: `Replace`, `NoReplace`, `Exchange`, and `Whiteout`, which leaves a marker for
//! overlayfs at the old name.
//!
//! A program can make a rename conditional. It sets `user.keelfs.replace-if` on the file to a version, and the file's
//! next rename then succeeds only if it replaces a file with that version.
//!
//! [`State::rename`] first makes all [`checks`]. Then [`moves`] changes the names and the versions. [`request`] has the
//! types that describe a rename.

mod checks;
mod moves;
mod request;

pub(crate) use request::SeenInodes;

use super::new_names::Arrival;
use crate::state::{Entry, State};
use crate::{Ino, Location, LogIndex, Outcome, Refusal, RenameMode, Reply};
use checks::{check_replace_if, check_target, target_changed};
use moves::OldName;
use request::Move;

impl State {
    /// Check and execute a rename. `seen` has the inodes that the client saw at the two names; the rename is refused if
    /// it finds others. Returns the attributes of the moved inode.
    pub(crate) fn rename(
        &mut self,
        entry: &Entry,
        from: &Location,
        to: &Location,
        mode: RenameMode,
        seen: SeenInodes,
    ) -> Outcome {
        // The checks need both the number of each inode and the inode itself:
        //
        // * at the old name, the number is `moved`, and the inode is `source`;
        // * at the new name, the number is `replaced`, and the inode is `target`. Both are `None` if the name is free.
        let (moved, source) = self.lookup_expected(from.parent, &from.name, seen.moved)?;
        self.linked_directory(to.parent)?;
        let replaced = self.dentry(to.parent, &to.name).map(|dentry| dentry.ino);
        if !seen.target.matches(replaced) {
            return Err(target_changed(mode, replaced));
        }
        let target = replaced.map(|ino| self.inode(ino)).transpose()?;
        check_target(mode, source, target)?;
        // As in POSIX, nothing happens if both names refer to the same inode.
        if replaced == Some(moved) {
            return self.attributes_reply(moved);
        }

        let rename = Move { from, to, moved, replaced };
        self.check_no_loop(mode, rename)?;
        if mode.replaces() && target.is_some_and(|target| target.entries() > 0) {
            return Err(Refusal::NotEmpty);
        }
        check_replace_if(source, target)?;
        let entering_folders = self.check_arrivals(mode, rename)?;
        self.check_quotas_for_rename(mode, from.parent, to.parent, moved, replaced)?;
        // `keelfs update --rename` writes a new file, the *draft*, and renames it over the old file. A draft is
        // ephemeral until then, so that a failed client leaves none behind. `end_draft` refuses the rename if the draft
        // may lack attributes of the old file, and otherwise makes the draft an ordinary file. That changes the state,
        // so the call comes last, when nothing else can refuse the rename.
        if self.is_draft(&from.name, source) {
            self.end_draft(moved, replaced)?;
        }

        // `check_target` has refused an `Exchange` whose new name is free.
        match (mode, replaced) {
            (RenameMode::Exchange, Some(other)) => self.exchange(entry, rename, other),
            (RenameMode::Whiteout, _) => {
                let directory = self.directory(from.parent)?.clone();
                self.move_to_new_name(entry, rename, OldName::BecomesWhiteout { directory: &directory });
            }
            _ => self.move_to_new_name(entry, rename, OldName::IsRemoved),
        }
        for Arrival { ino, to, .. } in entering_folders {
            self.inherit_folder_deadline(entry, to, ino);
        }
        self.attributes_reply(moved)
    }

    /// Set the precondition of the inode's next rename, for `user.keelfs.replace-if`. `None` clears it.
    pub(crate) fn set_replace_if(&mut self, entry: &Entry, ino: Ino, version: Option<LogIndex>) -> Outcome {
        if self.inode(ino)?.is_directory() {
            return Err(Refusal::IsDirectory);
        }
        self.update_metadata(entry, ino, |inode| inode.rare.update(|rare| rare.replace_if = version));
        Ok(Reply::Done)
    }
}
