//! Transactions: the steps run on a copy of the state, which replaces the state if all of them succeed.
//!
//! Contents arrive before, as *pieces*: files without a name that only their session holds. So they have any size,
//! nobody sees them, and they disappear with their session.
//!
//! Versions: no two files may have the same one (I18), but a transaction has only one index. So its other files get
//! the versions of its pieces, which it deletes. If another client has changed such a file after the pieces were
//! staged, the file's version would fall. Then the transaction is refused as `Raced`, and its client adds newer pieces.

use super::names::new_inode;
use crate::state::inode::{Inode, InodeKind};
use crate::state::{Entry, State, root};
use crate::{
    Check, EventKind, Expected, ExpiryChange, Ino, Location, LogIndex, Outcome, Refusal, RenameMode, Reply, Step,
    Transaction,
};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::{TRANSACTION_PIECES_MAX, TRANSACTION_STEPS_MAX};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

impl State {
    pub(super) fn stage(&mut self, entry: &Entry, length: u32) -> Outcome {
        let ino = self.allocate_inode(entry, Inode { nlink: 0, ..new_inode(entry, &root(), InodeKind::EMPTY_FILE, 0) });
        self.hold_new_orphan(entry.session, ino);
        self.replace_content(entry, ino, length);
        self.attributes_reply(ino)
    }

    pub(super) fn transact(&mut self, entry: &Entry, transaction: &Transaction) -> Outcome {
        let Transaction { checks, steps, .. } = transaction;
        if checks.len().max(steps.len()) > TRANSACTION_STEPS_MAX {
            return Err(Refusal::Invalid);
        }
        let pieces = self.checked_pieces(entry, transaction.pieces())?;
        let mut positions = 0..=u32::MAX;
        for (check, position) in checks.iter().zip(&mut positions) {
            if let Err(why) = self.holds(check) {
                return Ok(Reply::Aborted { position, why });
            }
        }
        let (mut after, mut changed) = (self.clone(), Vec::new());
        for (step, position) in steps.iter().zip(positions) {
            if let Err(why) = after.take_step(entry, step) {
                if bugs::is_enabled(Bug::TornTransaction) && changed.len() == 1 {
                    *self = after;
                }
                return Ok(Reply::Aborted { position, why });
            }
            changed.extend(step.target().and_then(|at| after.ino_at(at)));
        }
        let versions = pieces.iter().map(|ino| self.version_of(Some(*ino))).chain([entry.index]).collect();
        after.assign_versions(entry, self.versions_to_exceed(&after, steps, changed), versions)?;
        pieces.into_iter().for_each(|ino| after.release_hold(entry.session, ino));
        *self = after;
        let versions = steps.iter().map(|step| self.version_of(step.target().and_then(|at| self.ino_at(at))));
        Ok(Reply::Committed { index: entry.index, versions: versions.collect() })
    }

    /// Checks their number too. A piece has not changed since this session created it, so it never had a name, and its
    /// content is the session's own: a scoped certificate cannot read other files with it.
    pub(super) fn checked_pieces(
        &self,
        entry: &Entry,
        mut given: impl Iterator<Item = Ino>,
    ) -> Result<BTreeSet<Ino>, Refusal> {
        let is_piece =
            |inode: &Inode| !inode.is_linked() && inode.creator == entry.session && inode.ctime == inode.btime;
        let mut pieces = BTreeSet::new();
        let are_valid = given.all(|ino| self.file(ino).is_ok_and(is_piece) && pieces.insert(ino));
        if are_valid && pieces.len() <= TRANSACTION_PIECES_MAX { Ok(pieces) } else { Err(Refusal::Invalid) }
    }

    fn holds(&self, check: &Check) -> Result<(), Refusal> {
        match check {
            Check::Version { at, version } => match self.version_of(self.ino_at(at)) {
                current if current == *version => Ok(()),
                current => Err(Refusal::VersionMismatch { current }),
            },
            Check::Token { at, token } => {
                let is_held = self.ino_at(at).is_some_and(|ino| self.locks.is_held(ino, *token));
                if is_held { Ok(()) } else { Err(Refusal::LockConflict) }
            }
        }
    }

    fn take_step(&mut self, entry: &Entry, step: &Step) -> Outcome {
        match step {
            Step::Write { at, pieces, mode, is_ephemeral: false } => self.write_pieces(entry, at, pieces, *mode),
            Step::Write { at, pieces, mode, is_ephemeral: true } => {
                // The end of the session would remove the other names of an existing file too.
                if self.ino_at(at).is_some() {
                    self.unlink(entry, at.parent, &at.name, None)?;
                }
                self.write_pieces(entry, at, pieces, *mode)?;
                let ino = self.ino_at(at).ok_or(Refusal::NoSuchName)?;
                self.change_deadline(entry, ino, ExpiryChange::Clear);
                self.set_ephemeral(entry, ino, true)
            }
            Step::Rename { from, to } => self.rename(entry, from, to, RenameMode::Replace, (None, None)),
            Step::Remove { at } => match self.unlink(entry, at.parent, &at.name, None) {
                Err(Refusal::IsDirectory) => self.remove_directory(entry, at.parent, &at.name, None),
                removed => removed,
            },
        }
    }

    fn write_pieces(&mut self, entry: &Entry, at: &Location, pieces: &[Ino], mode: u32) -> Outcome {
        let length = self.length_of_pieces(pieces);
        let ino =
            self.file_to_put(entry, (at.parent, &at.name), Expected::Anything, ExpiryChange::Clear, (mode, length))?;
        self.replace_with_pieces(entry, ino, pieces);
        self.record(EventKind::Close, ino);
        Ok(Reply::Done)
    }

    pub(super) fn length_of_pieces(&self, pieces: &[Ino]) -> u64 {
        pieces.iter().flat_map(|ino| self.extents_of(*ino)).fold(0, |end, (_, extent)| extent.end(end))
    }

    pub(super) fn replace_with_pieces(&mut self, entry: &Entry, ino: Ino, pieces: &[Ino]) {
        let extents: Vec<_> = pieces.iter().flat_map(|ino| self.extents_of(*ino)).map(|(_, extent)| extent).collect();
        self.update_content(entry, ino, |state, _| {
            state.punch_hole(ino, 0, u64::MAX);
            extents.iter().fold(0, |start, extent| {
                state.put_extent(ino, start, *extent);
                extent.end(start)
            })
        });
    }

    /// The inodes that need a new version `after` the steps, each with the one that it must exceed: its own former
    /// version, and that of the inode whose name it has taken. `changed`: those that were written or renamed.
    fn versions_to_exceed(&self, after: &State, steps: &[Step], changed: Vec<Ino>) -> BTreeMap<Ino, LogIndex> {
        let has_index = |ino: &Ino| after.version_of(Some(*ino)) == after.applied;
        let own = |ino| (ino, self.version_of(Some(ino)));
        let mut floors: BTreeMap<_, _> = changed.into_iter().filter(has_index).map(own).collect();
        for at in steps.iter().filter_map(Step::target) {
            if let (Some(old), Some(new)) = (self.ino_at(at), after.ino_at(at))
                && old != new
            {
                let floor = floors.entry(new).or_insert(self.version_of(Some(new)));
                *floor = self.version_of(Some(old)).max(*floor);
            }
        }
        floors
    }

    /// The file that must exceed the highest version gets the highest one. Other kinds of inodes can share the index.
    fn assign_versions(
        &mut self,
        entry: &Entry,
        floors: BTreeMap<Ino, LogIndex>,
        mut versions: BTreeSet<LogIndex>,
    ) -> Result<(), Refusal> {
        let mut floors: Vec<_> = floors.into_iter().collect();
        floors.sort_by_key(|(_, floor)| Reverse(*floor));
        for (ino, floor) in floors {
            let version = if self.file(ino).is_ok() { versions.pop_last() } else { Some(entry.index) };
            let version = version.filter(|version| *version > floor).ok_or(Refusal::Raced)?;
            self.update_inode(ino, |inode| inode.version = version);
        }
        self.update_recorded_versions();
        Ok(())
    }

    fn ino_at(&self, at: &Location) -> Option<Ino> {
        self.dentry(at.parent, &at.name).map(|dentry| dentry.ino)
    }

    /// 0: there is no such inode.
    fn version_of(&self, ino: Option<Ino>) -> LogIndex {
        ino.and_then(|ino| self.inodes.get(&ino)).map_or(LogIndex(0), |inode| inode.version)
    }
}
