//! `renameat2(2)`, with the precondition of `user.keelfs.replace-if`.
//!
//! Versions: an inode that replaces another gets the index of the rename as its version. The version at a name thus
//! never falls while there is a file; otherwise a reader that saw version 40 of /f could later see version 30 and take
//! it for older content. If two inodes are exchanged, only the one with the lower version gets a new one. No two files
//! ever have the same version (I18), so the expected version of a `cas` identifies one content, wherever it was moved.

use crate::state::inode::{Inode, InodeKind};
use crate::state::{Entry, State};
use crate::{EventKind, Ino, Location, LogIndex, Outcome, Refusal, RenameMode, Reply};

/// The format since which a directory knows when it was moved ([`Inode::moved`]).
pub(crate) const MOVES_FORMAT: u32 = 5;
/// What overlayfs reads as a deleted name. Its mode is 0.
const WHITEOUT: InodeKind = InodeKind::CharDevice { rdev: 0 };

impl State {
    /// `seen`: the inodes that the proposer saw at the two names (moved, replaced). Returns the attributes of the moved
    /// inode.
    pub(crate) fn rename(
        &mut self,
        entry: &Entry,
        from: &Location,
        to: &Location,
        mode: RenameMode,
        seen: (Option<Ino>, Option<Option<Ino>>),
    ) -> Outcome {
        let (moved, source) = self.lookup_expected(from.parent, &from.name, seen.0)?;
        self.linked_directory(to.parent)?;
        let replaced = self.dentry(to.parent, &to.name).map(|dentry| dentry.ino);
        if seen.1.is_some_and(|seen| seen != replaced) {
            return Err(target_changed(mode, replaced));
        }
        let target = replaced.map(|ino| self.inode(ino)).transpose()?;
        check_target(mode, source, target)?;
        if replaced == Some(moved) {
            return self.attributes_reply(moved);
        }
        self.check_no_loop(mode, (from, moved), (to, replaced))?;
        if mode.replaces() && target.is_some_and(|target| target.entries() > 0) {
            return Err(Refusal::NotEmpty);
        }
        check_replace_if(source, target)?;
        self.check_move(mode, (from.parent, moved), (to.parent, replaced))?;
        if self.is_draft(&from.name, source) {
            self.end_draft(moved, replaced)?;
        }
        match replaced {
            Some(other) if mode == RenameMode::Exchange => self.exchange(entry, (from, moved), (to, other)),
            _ => {
                let whiteout_in = match mode {
                    RenameMode::Whiteout => Some(self.directory(from.parent)?.clone()),
                    _ => None,
                };
                self.relink(entry, (from, moved), (to, replaced), whiteout_in);
            }
        }
        self.attributes_reply(moved)
    }

    /// Fails if a directory would be moved below itself, in either direction of an exchange.
    fn check_no_loop(
        &self,
        mode: RenameMode,
        (from, moved): (&Location, Ino),
        (to, replaced): (&Location, Option<Ino>),
    ) -> Result<(), Refusal> {
        if from.parent == to.parent {
            return Ok(());
        }
        let replaced_into_itself = match replaced {
            Some(other) if mode == RenameMode::Exchange => self.is_ancestor_or_self(other, from.parent),
            _ => false,
        };
        if replaced_into_itself || self.is_ancestor_or_self(moved, to.parent) {
            Err(Refusal::IntoItself)
        } else {
            Ok(())
        }
    }

    /// Whether `ancestor` is this directory or one above it.
    pub(crate) fn is_ancestor_or_self(&self, ancestor: Ino, directory: Ino) -> bool {
        self.derived.upwards(directory).any(|at| at == ancestor)
    }

    fn relink(
        &mut self,
        entry: &Entry,
        (from, moved): (&Location, Ino),
        (to, replaced): (&Location, Option<Ino>),
        whiteout_in: Option<Inode>,
    ) {
        let (deleted, has_whiteout) = (replaced.filter(|ino| self.has_one_name(*ino)), whiteout_in.is_some());
        // An editor saves a file by replacing it. That must not make the file temporary.
        if replaced.is_some_and(|ino| self.inode(ino).is_ok_and(|old| !old.expires_inside())) {
            self.end_folder_deadline(moved);
        }
        match whiteout_in {
            Some(directory) => {
                let ino = self.create_unlinked(entry, (from.parent, &directory), WHITEOUT, (0, 0));
                self.replace_dentry(entry, from.parent, &from.name, ino);
            }
            None => self.remove_name(entry, from.parent, &from.name),
        }
        match replaced {
            Some(other) => {
                self.replace_dentry(entry, to.parent, &to.name, moved);
                self.drop_link(entry, to.parent, other);
            }
            None => self.add_name(entry, to.parent, &to.name, moved),
        }
        self.after_move(entry, moved, from.parent, to.parent);
        let moves = self.format >= MOVES_FORMAT;
        self.update_metadata(entry, moved, |inode| finish_move(inode, entry, replaced.is_some(), moves));
        if let Some(from) = self.site((from.parent, &from.name)) {
            self.record_at(EventKind::Rename { from }, (to.parent, &to.name), moved, deleted);
        }
        if has_whiteout && let Some(left) = self.dentry(from.parent, &from.name) {
            self.record_at(EventKind::Create, (from.parent, &from.name), left.ino, None);
        }
    }

    fn exchange(&mut self, entry: &Entry, (from, moved): (&Location, Ino), (to, other): (&Location, Ino)) {
        self.replace_dentry(entry, to.parent, &to.name, moved);
        self.replace_dentry(entry, from.parent, &from.name, other);
        self.after_move(entry, moved, from.parent, to.parent);
        self.after_move(entry, other, to.parent, from.parent);
        let version = |ino| self.inode(ino).map(|inode| inode.version).unwrap_or_default();
        let moved_is_older = version(moved) <= version(other);
        let moves = self.format >= MOVES_FORMAT;
        self.update_metadata(entry, moved, |inode| finish_move(inode, entry, moved_is_older, moves));
        self.update_metadata(entry, other, |inode| {
            if moves && inode.is_directory() {
                inode.rare.update(|rare| rare.replace_if = Some(entry.index));
            }
            if !moved_is_older {
                inode.version = entry.index;
            }
        });
        // What was below a directory is gone if a file has taken its name.
        let named = [moved, other].into_iter().find(|ino| self.directory(*ino).is_ok());
        self.record_at(EventKind::Rescan, (from.parent, &from.name), named.unwrap_or(other), None);
        self.record_at(EventKind::Rescan, (to.parent, &to.name), named.unwrap_or(moved), None);
    }

    /// `user.keelfs.replace-if`; `None` clears it.
    pub(super) fn set_replace_if(&mut self, entry: &Entry, ino: Ino, version: Option<LogIndex>) -> Outcome {
        if self.inode(ino)?.is_directory() {
            return Err(Refusal::IsDirectory);
        }
        self.update_metadata(entry, ino, |inode| inode.rare.update(|rare| rare.replace_if = version));
        Ok(Reply::Done)
    }
}

impl RenameMode {
    /// Whether an existing target is replaced.
    fn replaces(self) -> bool {
        matches!(self, RenameMode::Replace | RenameMode::Whiteout)
    }
}

/// The refusal if the target name refers to another inode than the proposer saw. An exchange needs an existing target.
fn target_changed(mode: RenameMode, replaced: Option<Ino>) -> Refusal {
    match replaced {
        None if mode == RenameMode::Exchange => Refusal::NoSuchName,
        _ => Refusal::Raced,
    }
}

fn check_target(mode: RenameMode, source: &Inode, target: Option<&Inode>) -> Result<(), Refusal> {
    match (mode, target) {
        (RenameMode::Exchange, None) => Err(Refusal::NoSuchName),
        (RenameMode::Exchange, Some(_)) | (_, None) => Ok(()),
        (RenameMode::NoReplace, Some(_)) => Err(Refusal::NameTaken),
        (RenameMode::Replace | RenameMode::Whiteout, Some(target)) => {
            match (source.is_directory(), target.is_directory()) {
                (true, false) => Err(Refusal::NotDirectory),
                (false, true) => Err(Refusal::IsDirectory),
                _ => Ok(()),
            }
        }
    }
}

fn check_replace_if(source: &Inode, target: Option<&Inode>) -> Result<(), Refusal> {
    match (source.replace_if(), target) {
        (None, _) | (Some(LogIndex(0)), None) => Ok(()),
        (Some(LogIndex(0)), Some(_)) => Err(Refusal::NameTaken),
        (Some(_), None) => Err(Refusal::NoSuchName),
        (Some(version), Some(target)) if version == target.version => Ok(()),
        (Some(_), Some(target)) => Err(Refusal::VersionMismatch { current: target.version }),
    }
}

/// Update the moved inode. The precondition applies to one rename only. `moves`: directories know when they were moved.
fn finish_move(inode: &mut Inode, entry: &Entry, new_version: bool, moves: bool) {
    let moved = (moves && inode.is_directory()).then_some(entry.index);
    inode.rare.update(|rare| rare.replace_if = moved);
    if new_version {
        inode.version = entry.index;
    }
}
