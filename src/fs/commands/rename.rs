//! `renameat2(2)`, in its four modes: `Replace`, `NoReplace`, `Exchange`, and `Whiteout`, which leaves a marker for
//! overlayfs at the old name.
//!
//! A program can make a rename conditional. It sets `user.keelfs.replace-if` on the file to a version, and the file's
//! next rename then succeeds only if it replaces a file with that version.
//!
//! The version at a name must never fall. Otherwise a reader that saw version 40 of `/f` could later see version 30,
//! and take the newer content for the older one. So an inode that replaces another gets the index of the rename as its
//! version.
//!
//! No two files may have the same version, so that the expected version of a compare-and-swap identifies one content,
//! wherever the file was moved. So two inodes that are exchanged cannot both get the index of the rename. Only the
//! inode with the lower version gets it. For example, `/a` has version 30, `/b` has version 40, and entry 50 exchanges
//! them. The version at `/a` rises to 40 by itself. The version at `/b` would fall to 30, and becomes 50 instead.

use super::names::RequestedMode;
use crate::state::inode::{Inode, InodeKind};
use crate::state::{Entry, State};
use crate::{EventKind, Ino, Location, LogIndex, Outcome, Refusal, RenameMode, Reply};

/// From this format on, a directory records when it was moved ([`Inode::moved`]), so that an incremental backup can
/// save everything below it.
pub(crate) const MOVES_FORMAT: u32 = 5;
/// What overlayfs reads as a deleted name. Its mode is 0.
const WHITEOUT: InodeKind = InodeKind::CharDevice { rdev: 0 };

/// What the client saw at the two names before it sent the rename. The rename is refused if that has changed.
#[derive(Clone, Copy)]
pub(crate) struct SeenInodes {
    /// The inode at the old name. `None` skips the comparison.
    moved: Option<Ino>,
    target: SeenTarget,
}

/// What the client saw at the new name.
#[derive(Clone, Copy)]
enum SeenTarget {
    Unchecked,
    Free,
    Inode(Ino),
}

impl SeenInodes {
    pub(super) const UNCHECKED: SeenInodes = SeenInodes { moved: None, target: SeenTarget::Unchecked };

    /// Decode the fields of [`Command::Rename`](crate::Command::Rename) with these names.
    pub(super) fn from_command(moved: Option<Ino>, replaced: Option<Option<Ino>>) -> SeenInodes {
        let target = match replaced {
            None => SeenTarget::Unchecked,
            Some(None) => SeenTarget::Free,
            Some(Some(ino)) => SeenTarget::Inode(ino),
        };
        SeenInodes { moved, target }
    }
}

/// A rename whose names have been looked up.
#[derive(Clone, Copy)]
struct Move<'a> {
    from: &'a Location,
    to: &'a Location,
    /// The inode at `from`.
    moved: Ino,
    /// The inode at `to`, if any.
    replaced: Option<Ino>,
}

impl State {
    /// Check and execute a rename. Returns the attributes of the moved inode.
    pub(crate) fn rename(
        &mut self,
        entry: &Entry,
        from: &Location,
        to: &Location,
        mode: RenameMode,
        seen: SeenInodes,
    ) -> Outcome {
        // The inode at the old name is `source`, with the number `moved`. The inode at the new name, if any, is
        // `target`, with the number `replaced`.
        let (moved, source) = self.lookup_expected(from.parent, &from.name, seen.moved)?;
        self.linked_directory(to.parent)?;
        let replaced = self.dentry(to.parent, &to.name).map(|dentry| dentry.ino);
        let is_as_seen = match seen.target {
            SeenTarget::Unchecked => true,
            SeenTarget::Free => replaced.is_none(),
            SeenTarget::Inode(ino) => replaced == Some(ino),
        };
        if !is_as_seen {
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
        self.check_quotas_for_rename(mode, from.parent, to.parent, moved, replaced)?;
        // The *draft*, the new file of `keelfs update --rename`, has further checks. If they pass, `end_draft` also
        // makes the draft an ordinary file. So the call comes last, when nothing else can refuse the rename.
        if self.is_draft(&from.name, source) {
            self.end_draft(moved, replaced)?;
        }

        match (mode, replaced) {
            (RenameMode::Exchange, Some(other)) => self.exchange(entry, rename, other),
            (RenameMode::Whiteout, _) => {
                let directory = self.directory(from.parent)?.clone();
                self.relink(entry, rename, Some(directory));
            }
            _ => self.relink(entry, rename, None),
        }
        self.attributes_reply(moved)
    }

    /// Fails if a directory would be moved below itself, in either direction of an exchange.
    fn check_no_loop(&self, mode: RenameMode, Move { from, to, moved, replaced }: Move) -> Result<(), Refusal> {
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

    /// Give the moved inode its new name, in place of the replaced inode. If a whiteout is to take the old name,
    /// `whiteout_in` is the inode of the old directory.
    fn relink(&mut self, entry: &Entry, Move { from, to, moved, replaced }: Move, whiteout_in: Option<Inode>) {
        // For the event that watchers get: the replaced inode, if it loses its last name.
        let deleted = replaced.filter(|ino| self.has_one_name(*ino));
        let has_whiteout = whiteout_in.is_some();
        // An editor saves a file by replacing it with a new one. In a folder for temporary files, the new file has got
        // a deadline from the folder. If the old file had no such deadline, saving it must not make it temporary.
        let replaces_permanent = replaced.is_some_and(|ino| self.inode(ino).is_ok_and(|old| !old.expires_inside()));
        if replaces_permanent {
            self.end_folder_deadline(moved);
        }

        match whiteout_in {
            Some(directory) => {
                let ino =
                    self.create_before_naming(entry, from.parent, &directory, WHITEOUT, RequestedMode::NO_PERMISSIONS);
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
        self.end_deadlines_if_moved_out(entry, moved, from.parent, to.parent);
        let gets_new_version = replaced.is_some();
        self.update_metadata(entry, moved, |inode| finish_move(inode, entry, gets_new_version));

        if let Some(old_site) = self.event_site(from.parent, &from.name) {
            self.record_event_with_deleted(EventKind::Rename { from: old_site }, to.parent, &to.name, moved, deleted);
        }
        if has_whiteout && let Some(whiteout) = self.dentry(from.parent, &from.name) {
            self.record_event_at(EventKind::Create, from.parent, &from.name, whiteout.ino);
        }
    }

    /// Exchange the moved inode with `other`, the inode at the new name.
    fn exchange(&mut self, entry: &Entry, Move { from, to, moved, .. }: Move, other: Ino) {
        self.replace_dentry(entry, to.parent, &to.name, moved);
        self.replace_dentry(entry, from.parent, &from.name, other);
        self.end_deadlines_if_moved_out(entry, moved, from.parent, to.parent);
        self.end_deadlines_if_moved_out(entry, other, to.parent, from.parent);

        // The inode with the lower version gets a new one, so that the version falls at neither name. In a tie, `moved`
        // gets the new version.
        let version = |ino| self.inode(ino).map(|inode| inode.version).unwrap_or_default();
        let moved_is_older = version(moved) <= version(other);
        self.update_metadata(entry, moved, |inode| finish_move(inode, entry, moved_is_older));
        // `other` is updated as `finish_move` does it, except that `other` keeps its `replace-if`. This rename has
        // checked only the precondition of `moved`.
        self.update_metadata(entry, other, |inode| {
            if entry.format >= MOVES_FORMAT && inode.is_directory() {
                inode.mark_moved(entry.index);
            }
            if !moved_is_older {
                inode.version = entry.index;
            }
        });

        // Watchers are told to rescan both names. A rescan covers what is below a name only if the event's inode is a
        // directory. If a directory was exchanged with a file, its subtree has appeared at one name and has vanished
        // from the other. So both events get the directory as their inode.
        let directory = [moved, other].into_iter().find(|ino| self.directory(*ino).is_ok());
        self.record_event_at(EventKind::Rescan, from.parent, &from.name, directory.unwrap_or(other));
        self.record_event_at(EventKind::Rescan, to.parent, &to.name, directory.unwrap_or(moved));
    }

    /// Set the precondition of the inode's next rename, for `user.keelfs.replace-if`. `None` clears it.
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

/// The refusal if the new name is not as the client saw it. `Raced` tells the client to look again, and retry. But an
/// exchange needs an inode at the new name, so it fails with `NoSuchName` if that name is free by now.
fn target_changed(mode: RenameMode, replaced: Option<Ino>) -> Refusal {
    match replaced {
        None if mode == RenameMode::Exchange => Refusal::NoSuchName,
        _ => Refusal::Raced,
    }
}

/// Check that the mode and the types of the inodes allow `source` to take the name of `target`.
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

/// Check the precondition of `source`, if it has one. The expected version 0 means that the new name must be free.
fn check_replace_if(source: &Inode, target: Option<&Inode>) -> Result<(), Refusal> {
    match (source.replace_if(), target) {
        (None, _) | (Some(LogIndex(0)), None) => Ok(()),
        (Some(LogIndex(0)), Some(_)) => Err(Refusal::NameTaken),
        (Some(_), None) => Err(Refusal::NoSuchName),
        (Some(version), Some(target)) if version == target.version => Ok(()),
        (Some(_), Some(target)) => Err(Refusal::VersionMismatch { current: target.version }),
    }
}

/// Update the moved inode: record the move of a directory, or clear the precondition of any other inode.
fn finish_move(inode: &mut Inode, entry: &Entry, gets_new_version: bool) {
    if entry.format >= MOVES_FORMAT && inode.is_directory() {
        inode.mark_moved(entry.index);
    } else {
        // A precondition applies to one rename only. A directory gets here only in older formats, and never has one.
        inode.rare.update(|rare| rare.replace_if = None);
    }
    if gets_new_version {
        inode.version = entry.index;
    }
}
