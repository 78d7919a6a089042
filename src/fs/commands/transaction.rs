//! Executes transactions. If all checks hold, the steps run on a copy of the state, which replaces the state if all of
//! them succeed.
//!
//! Versions are log indexes, and obey two rules:
//!
//! * No two files have the same version, so that the version in a compare-and-swap identifies one content.
//! * The version at a name never falls, so that a reader does not take a newer content for an older one.
//!
//! A transaction may change many files, but has only one log index. So one changed file gets that index, and each
//! further file takes over the version of a piece, which is free because the transaction deletes its pieces. For
//! example, the entries 50 and 51 stage two pieces, and the transaction at entry 55 writes two files, which get the
//! versions 55 and 51.
//!
//! If other clients have written the two files at the entries 52 and 53, one version would fall, so the transaction is
//! refused as `Raced`. Its client stages further, empty pieces, only for their newer versions, and tries again.

use super::cas::PutTarget;
use super::names::new_inode;
use super::rename::SeenInodes;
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

/// The version of a free name, or of an inode that does not exist.
const NO_VERSION: LogIndex = LogIndex(0);

impl State {
    pub(super) fn stage(&mut self, entry: &Entry, length: u32) -> Outcome {
        let no_permissions = 0;
        // A piece has no directory to inherit from, so a root with default attributes stands in.
        let piece = Inode { nlink: 0, ..new_inode(entry, &root(), InodeKind::EMPTY_FILE, no_permissions) };
        let ino = self.allocate_inode(entry, piece);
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

        // The position in `Aborted` counts the checks, and then the steps.
        let mut positions = 0..=u32::MAX;
        for (check, position) in checks.iter().zip(&mut positions) {
            if let Err(why) = self.evaluate(check) {
                return Ok(Reply::Aborted { position, why });
            }
        }

        let mut after = self.clone();
        let mut changed = Vec::new();
        for (step, position) in steps.iter().zip(positions) {
            if let Err(why) = after.execute_step(entry, step) {
                // A deliberate bug, which the simulation must find: the first change stays although a later step fails.
                if bugs::is_enabled(Bug::TornTransaction) && changed.len() == 1 {
                    *self = after;
                }
                return Ok(Reply::Aborted { position, why });
            }
            changed.extend(after.target_of(step));
        }

        // So far all written files have the index of this entry.
        let available = pieces.iter().map(|piece| self.version_of(*piece)).chain([entry.index]).collect();
        let floors = self.versions_to_exceed(&after, steps, changed);
        after.assign_versions(entry, floors, available)?;
        for piece in pieces {
            after.release_hold(entry.session, piece);
        }
        *self = after;

        let versions = steps.iter().map(|step| step.target().map_or(NO_VERSION, |at| self.version_at(at)));
        Ok(Reply::Committed { index: entry.index, versions: versions.collect() })
    }

    /// Check that the given inodes are different pieces of this session, and not too many.
    ///
    /// A piece must never have had a name under which another client could write to it. Adding or removing a name
    /// changes the ctime, so the ctime must still equal the birth time.
    ///
    /// Without this check, a client with a scoped certificate could also read a deleted file from outside its
    /// directory, by passing that file as a piece.
    pub(super) fn checked_pieces(
        &self,
        entry: &Entry,
        given: impl Iterator<Item = Ino>,
    ) -> Result<BTreeSet<Ino>, Refusal> {
        let is_piece = |inode: &Inode| {
            let never_had_name = !inode.is_linked() && inode.ctime == inode.btime;
            never_had_name && inode.creator == entry.session
        };
        let mut pieces = BTreeSet::new();
        for ino in given {
            let is_new = pieces.insert(ino);
            let is_valid = is_new && self.file(ino).is_ok_and(is_piece);
            if !is_valid {
                return Err(Refusal::Invalid);
            }
        }
        if pieces.len() <= TRANSACTION_PIECES_MAX { Ok(pieces) } else { Err(Refusal::Invalid) }
    }

    fn evaluate(&self, check: &Check) -> Result<(), Refusal> {
        match check {
            Check::Version { at, version } => {
                let current = self.version_at(at);
                if current == *version { Ok(()) } else { Err(Refusal::VersionMismatch { current }) }
            }
            Check::Token { at, token } => {
                let is_held = self.ino_at(at).is_some_and(|ino| self.locks.is_held(ino, *token));
                if is_held { Ok(()) } else { Err(Refusal::LockConflict) }
            }
        }
    }

    fn execute_step(&mut self, entry: &Entry, step: &Step) -> Outcome {
        match step {
            Step::Write { at, pieces, mode, is_ephemeral: false } => self.write_pieces(entry, at, pieces, *mode),
            Step::Write { at, pieces, mode, is_ephemeral: true } => self.write_ephemeral(entry, at, pieces, *mode),
            Step::Rename { from, to } => self.rename(entry, from, to, RenameMode::Replace, SeenInodes::UNCHECKED),
            Step::Remove { at } => match self.unlink(entry, at.parent, &at.name, None) {
                Err(Refusal::IsDirectory) => self.remove_directory(entry, at.parent, &at.name, None),
                removed => removed,
            },
        }
    }

    fn write_ephemeral(&mut self, entry: &Entry, at: &Location, pieces: &[Ino], mode: u32) -> Outcome {
        // The end of the session removes all names of an ephemeral file. A file that exists at this name may have hard
        // links, which must stay. So the name gets a new file.
        if self.ino_at(at).is_some() {
            self.unlink(entry, at.parent, &at.name, None)?;
        }
        self.write_pieces(entry, at, pieces, mode)?;
        let ino = self.ino_at(at).ok_or(Refusal::NoSuchName)?;
        // The file ends with the session, so it does not keep an inherited deadline.
        self.change_deadline(entry, ino, ExpiryChange::Clear);
        self.set_ephemeral(entry, ino, true)
    }

    fn write_pieces(&mut self, entry: &Entry, at: &Location, pieces: &[Ino], mode: u32) -> Outcome {
        let length = self.length_of_pieces(pieces);
        let target = PutTarget {
            parent: at.parent,
            name: &at.name,
            expected: Expected::Anything,
            // In both cases, a new file keeps the deadline that it inherits from its directory.
            expiry: if self.rules().transactions_keep_expiry() { ExpiryChange::Keep } else { ExpiryChange::Clear },
            mode,
        };
        let ino = self.file_to_put(entry, target, length)?;
        self.replace_with_pieces(entry, ino, pieces);
        self.record_event(EventKind::Close, ino);
        Ok(Reply::Done)
    }

    pub(super) fn length_of_pieces(&self, pieces: &[Ino]) -> u64 {
        let extents = pieces.iter().flat_map(|piece| self.extents_of(*piece));
        extents.map(|(_, extent)| u64::from(extent.length)).fold(0, u64::saturating_add)
    }

    pub(super) fn replace_with_pieces(&mut self, entry: &Entry, ino: Ino, pieces: &[Ino]) {
        let extents: Vec<_> =
            pieces.iter().flat_map(|piece| self.extents_of(*piece)).map(|(_, extent)| extent).collect();
        self.update_content(entry, ino, |state, _| {
            state.punch_hole(ino, 0, u64::MAX);
            let mut size = 0;
            for extent in extents {
                state.put_extent(ino, size, extent);
                size = extent.end(size);
            }
            size
        });
    }

    /// The inodes that need a new version, each with its *floor*: the version that the new one must exceed. `self` is
    /// the state before the steps, and `changed` are the inodes that the steps have written or renamed.
    fn versions_to_exceed(&self, after: &State, steps: &[Step], changed: Vec<Ino>) -> BTreeMap<Ino, LogIndex> {
        // For now, each changed inode has the index of this entry as its version.
        let entry_index = after.applied;
        let has_new_version = |ino: &Ino| after.version_of(*ino) == entry_index;
        let mut floors: BTreeMap<_, _> =
            changed.into_iter().filter(has_new_version).map(|ino| (ino, self.version_of(ino))).collect();

        // An inode that has taken the name of another inode must also exceed the version of that inode.
        for at in steps.iter().filter_map(Step::target) {
            if let Some(replaced) = self.ino_at(at)
                && let Some(successor) = after.ino_at(at)
                && replaced != successor
            {
                let floor = floors.entry(successor).or_insert(self.version_of(successor));
                *floor = self.version_of(replaced).max(*floor);
            }
        }
        floors
    }

    /// Give each inode a version above its floor, or fail with `Raced`. Inodes that are no regular files need no unique
    /// version.
    fn assign_versions(
        &mut self,
        entry: &Entry,
        floors: BTreeMap<Ino, LogIndex>,
        mut available: BTreeSet<LogIndex>,
    ) -> Result<(), Refusal> {
        let mut highest_first: Vec<_> = floors.into_iter().collect();
        highest_first.sort_by_key(|(_, floor)| Reverse(*floor));
        for (ino, floor) in highest_first {
            let candidate = if self.file(ino).is_ok() { available.pop_last() } else { Some(entry.index) };
            let version = candidate.filter(|version| *version > floor).ok_or(Refusal::Raced)?;
            self.update_inode(ino, |inode| inode.version = version);
        }
        self.update_recorded_versions();
        Ok(())
    }

    fn ino_at(&self, at: &Location) -> Option<Ino> {
        self.dentry(at.parent, &at.name).map(|dentry| dentry.ino)
    }

    fn target_of(&self, step: &Step) -> Option<Ino> {
        self.ino_at(step.target()?)
    }

    fn version_at(&self, at: &Location) -> LogIndex {
        self.ino_at(at).map_or(NO_VERSION, |ino| self.version_of(ino))
    }

    fn version_of(&self, ino: Ino) -> LogIndex {
        self.inodes.get(&ino).map_or(NO_VERSION, |inode| inode.version)
    }
}
