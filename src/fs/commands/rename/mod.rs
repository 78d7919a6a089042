//! `renameat2(2)`, in its four modes, and with the precondition `user.keelfs.replace-if`.
//!
//! The inode at the old name is `source`, and has the number `moved`. The inode at the new name, if any, is `target`,
//! and has the number `replaced`.

mod checks;
mod moves;
mod request;

pub(crate) use request::SeenInodes;

use crate::state::{Entry, State};
use crate::{Ino, Location, LogIndex, Outcome, Refusal, RenameMode, Reply};
use checks::{check_replace_if, check_target, target_changed};
use moves::OldName;
use request::Move;

impl State {
    /// Returns the attributes of the moved inode.
    pub(crate) fn rename(
        &mut self,
        entry: &Entry,
        from: &Location,
        to: &Location,
        mode: RenameMode,
        seen: SeenInodes,
    ) -> Outcome {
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
        let arrivals = rename.arrivals(mode, source, target);
        for arrival in &arrivals {
            self.check_arrival(arrival)?;
        }
        self.check_quotas_for_rename(mode, from.parent, to.parent, moved, replaced)?;
        // `end_draft` may refuse the rename, but also changes the state, so it must be the last check.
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
        for arrival in &arrivals {
            self.settle_arrival(entry, arrival);
        }
        self.attributes_reply(moved)
    }

    pub(crate) fn set_replace_if(&mut self, entry: &Entry, ino: Ino, version: Option<LogIndex>) -> Outcome {
        if self.inode(ino)?.is_directory() {
            return Err(Refusal::IsDirectory);
        }
        self.update_metadata(entry, ino, |inode| inode.rare.update(|rare| rare.replace_if = version));
        Ok(Reply::Done)
    }
}
