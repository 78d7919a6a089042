//! Transactions: several changes of files that take effect together, or not at all.
//!
//! A transaction has *checks*, such as the version of a file, and *steps* that write, rename or remove files. If all
//! checks hold, the steps run on a copy of the state, which replaces the state if all of them succeed.
//!
//! The client uploads the contents before the transaction (`Stage`), as *pieces*: files without a name that only its
//! session holds. So a content can have any size, nobody else sees it, and it disappears with the session.
//!
//! Versions are log indexes, and obey two rules:
//!
//! * No two files have the same version, so that the version in a compare-and-swap identifies one content.
//! * The version at a name never falls, so that a reader does not take a newer content for an older one.
//!
//! A transaction may change many files, but has only one log index. So one changed file gets that index, and each
//! further file takes over the version of a piece, which is free because the transaction deletes its pieces:
//!
//! 1. The entries 50 and 51 stage two pieces, which get the versions 50 and 51.
//! 2. The transaction at entry 55 writes two files. One file gets version 55, and the other gets 51.
//!
//! Now suppose that other clients have written the two files at the entries 52 and 53. The version of one file would
//! fall from 52 to 51, so the transaction is refused as `Raced`. Its client stages further, empty pieces, only for
//! their newer versions, and tries again.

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

/// Stands for the version of a free name, or of an inode that does not exist. No file has this version.
const NO_VERSION: LogIndex = LogIndex(0);

impl State {
    /// Create a piece with the body of this entry as its content.
    pub(super) fn stage(&mut self, entry: &Entry, length: u32) -> Outcome {
        let no_permissions = 0;
        // A new inode inherits from its directory. A piece has none, so a root with default attributes stands in.
        let piece = Inode { nlink: 0, ..new_inode(entry, &root(), InodeKind::EMPTY_FILE, no_permissions) };
        let ino = self.allocate_inode(entry, piece);
        self.hold_new_orphan(entry.session, ino);
        self.replace_content(entry, ino, length);
        self.attributes_reply(ino)
    }

    /// Execute a transaction. If a check or a step fails, the reply is `Aborted`, and nothing changes.
    pub(super) fn transact(&mut self, entry: &Entry, transaction: &Transaction) -> Outcome {
        let Transaction { checks, steps, .. } = transaction;
        if checks.len().max(steps.len()) > TRANSACTION_STEPS_MAX {
            return Err(Refusal::Invalid);
        }
        let pieces = self.checked_pieces(entry, transaction.pieces())?;

        // The position in an `Aborted` reply counts the checks, and then the steps. So both loops take their numbers
        // from this one iterator.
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

        // So far all written files have the index of this entry. Give each a version of its own, and delete the pieces.
        let available = pieces.iter().map(|piece| self.version_of(*piece)).chain([entry.index]).collect();
        let floors = self.versions_to_exceed(&after, steps, changed);
        after.assign_versions(entry, floors, available)?;
        for piece in pieces {
            after.release_hold(entry.session, piece);
        }
        *self = after;

        // The reply has a version for each step: that of the file which the step leaves. A removal leaves none.
        let versions = steps.iter().map(|step| step.target().map_or(NO_VERSION, |at| self.version_at(at)));
        Ok(Reply::Committed { index: entry.index, versions: versions.collect() })
    }

    /// Check that the given inodes are different pieces of this session, and not too many.
    ///
    /// A piece must be a file that this session has created, and that has never had a name under which another client
    /// could write to it. Adding or removing a name changes the ctime, so the ctime must still equal the birth time.
    ///
    /// This check also confines a client whose certificate is limited to one directory. Pieces lie in no directory, so
    /// the limit cannot be checked for them. Without this check, the client could read a deleted file from outside its
    /// directory by passing that file as a piece.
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

    /// Fails if the check does not hold.
    fn evaluate(&self, check: &Check) -> Result<(), Refusal> {
        match check {
            Check::Version { at, version } => {
                let current = self.version_at(at);
                if current == *version { Ok(()) } else { Err(Refusal::VersionMismatch { current }) }
            }
            // The exclusive lock with this fencing token must still be held on the file.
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

    /// Put a new, ephemeral file with the contents of these pieces at a name.
    fn write_ephemeral(&mut self, entry: &Entry, at: &Location, pieces: &[Ino], mode: u32) -> Outcome {
        // The end of the session removes all names of an ephemeral file. A file that exists at this name may have hard
        // links, which must stay. So the name gets a new file.
        if self.ino_at(at).is_some() {
            self.unlink(entry, at.parent, &at.name, None)?;
        }
        self.write_pieces(entry, at, pieces, mode)?;
        let ino = self.ino_at(at).ok_or(Refusal::NoSuchName)?;
        // The file ends with the session, so it does not keep a deadline that it has inherited from its directory.
        self.change_deadline(entry, ino, ExpiryChange::Clear);
        self.set_ephemeral(entry, ino, true)
    }

    /// Create or overwrite the file at a name, with the contents of these pieces.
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
        // This event tells watchers that the content is complete.
        self.record_event(EventKind::Close, ino);
        Ok(Reply::Done)
    }

    pub(super) fn length_of_pieces(&self, pieces: &[Ino]) -> u64 {
        let extents = pieces.iter().flat_map(|piece| self.extents_of(*piece));
        extents.map(|(_, extent)| u64::from(extent.length)).fold(0, u64::saturating_add)
    }

    /// Replace the whole content of a file by the contents of these pieces, one after the other.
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
        // A step that changes an inode's version sets it to the index of this entry, for now. Such an inode must exceed
        // its own version before the transaction.
        let entry_index = after.applied;
        let has_new_version = |ino: &Ino| after.version_of(*ino) == entry_index;
        let mut floors: BTreeMap<_, _> =
            changed.into_iter().filter(has_new_version).map(|ino| (ino, self.version_of(ino))).collect();

        // An inode that has taken the name of another inode must exceed the version of that inode, and also its own
        // version before the transaction.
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

    /// Give each inode a version above its floor. The file with the highest floor gets the highest available version,
    /// and so on. Fails with `Raced` if the available versions are too few or too old. Inodes that are no regular files
    /// need no unique version, and all get the index of this entry.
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
        // The steps have recorded their events for watchers before the versions were final.
        self.update_recorded_versions();
        Ok(())
    }

    fn ino_at(&self, at: &Location) -> Option<Ino> {
        self.dentry(at.parent, &at.name).map(|dentry| dentry.ino)
    }

    /// The inode at the name that this step writes or renames to.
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
