//! Compare-and-swap: replacing the whole content of a file, if the file still has the version that the writer has seen.
//!
//! A version is a log index: each write gives the file the index of its entry. For example, two writers have read
//! version 41, and each sends `Replace { expected: 41, .. }`. The log orders them as the entries 42 and 43. Entry 42
//! replaces the content, and makes the version 42. Entry 43 is refused with `VersionMismatch`, which a mount reports as
//! `EBUSY`. On a mount, a program sets the extended attribute `user.keelfs.cas`, and the mount names the file by inode
//! ([`State::replace`]). Clients without a mount name the file by directory and name ([`State::put`]).
//!
//! Invariants:
//!
//! * Check and replacement are one command, so at most one of several writers that saw the same version succeeds.
//! * Each change of the content gives a new version, even if an earlier content returns.
//! * No file has version 0. Expecting 0 means "only if the file does not exist".

use super::names::RequestedMode;
use crate::state::inode::{Inode, InodeKind};
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{Expected, ExpiryChange, Ino, LogIndex, Name, Outcome, Refusal};

/// As an expected version, this demands that the file does not exist.
const NO_FILE: LogIndex = LogIndex(0);

/// The arguments of [`Command::Put`](crate::Command::Put) without the content.
#[derive(Clone, Copy)]
pub(crate) struct PutTarget<'a> {
    pub parent: Ino,
    pub name: &'a Name,
    pub expected: Expected,
    pub expiry: ExpiryChange,
    /// The mode of the file if it is created.
    pub mode: u32,
}

impl State {
    /// An expected version of 0 is always refused, because the file exists.
    pub(crate) fn replace(
        &mut self,
        entry: &Entry,
        ino: Ino,
        expected: LogIndex,
        expiry: ExpiryChange,
        length: u32,
    ) -> Outcome {
        self.check_replace(ino, expected, expiry, length.into())?;
        self.replace_content(entry, ino, length);
        self.change_deadline(entry, ino, expiry);
        self.attributes_reply(ino)
    }

    /// As [`State::replace`], for a content that is too large for one entry.
    pub(super) fn replace_staged(
        &mut self,
        entry: &Entry,
        ino: Ino,
        expected: LogIndex,
        expiry: ExpiryChange,
        pieces: &[Ino],
    ) -> Outcome {
        self.checked_pieces(entry, pieces.iter().copied())?;
        self.check_replace(ino, expected, expiry, self.length_of_pieces(pieces))?;
        self.replace_with_pieces(entry, ino, pieces);
        self.change_deadline(entry, ino, expiry);
        // Releasing a piece deletes it. Its data stays, because the file now refers to the same bodies.
        for piece in pieces {
            self.release_hold(entry.session, *piece);
        }
        self.attributes_reply(ino)
    }

    fn check_replace(&self, ino: Ino, expected: LogIndex, expiry: ExpiryChange, length: u64) -> Result<(), Refusal> {
        let file = self.file(ino)?;
        // A file without a name is refused. Another writer that expected the same version may have renamed a new file
        // over this one (`user.keelfs.replace-if`), and only one of the two writers may succeed.
        self.linked_inode(ino)?;
        check_version(file, Expected::Version(expected))?;
        self.check_expiry_change(ino, expiry)?;
        self.check_quotas_for_data(ino, length, file.allocated())
    }

    pub(crate) fn put(&mut self, entry: &Entry, target: PutTarget, length: u32) -> Outcome {
        let ino = self.file_to_put(entry, target, length.into())?;
        self.replace_content(entry, ino, length);
        self.attributes_reply(ino)
    }

    /// As [`State::put`], with the content of the file `source`, which loses its name `source_name` in the target's
    /// directory.
    pub(super) fn put_file(&mut self, entry: &Entry, target: PutTarget, source_name: &Name, source: Ino) -> Outcome {
        // A check may still fail after the first change, so the changes go to a clone.
        let mut after = self.clone();
        // The source is removed first, so that quotas count the content once. That may delete the source from `after`,
        // so it is read from `self`.
        after.unlink(entry, target.parent, source_name, Some(source))?;
        let source_inode = self.file(source)?;
        let ino = after.file_to_put(entry, target, source_inode.allocated())?;
        after.update_content(entry, ino, |state, _| {
            state.punch_hole(ino, 0, u64::MAX);
            for (start, extent) in self.extents_of(source) {
                state.put_extent(ino, start, extent);
            }
            source_inode.size()
        });

        *self = after;
        self.attributes_reply(ino)
    }

    /// Find or create the file for a put, with all checks, and set its deadline. The caller then replaces the content.
    pub(super) fn file_to_put(&mut self, entry: &Entry, target: PutTarget, length: u64) -> Result<Ino, Refusal> {
        let PutTarget { parent, name, expected, expiry, mode } = target;
        let directory = self.linked_directory(parent)?.clone();
        if let Some(dentry) = self.dentry(parent, name) {
            self.prepare_put_into(entry, dentry.ino, target, length)?;
            return Ok(dentry.ino);
        }

        let expects_a_file = matches!(expected, Expected::Version(version) if version != NO_FILE);
        if expects_a_file {
            return Err(Refusal::NoSuchName);
        }
        self.check_quotas_for_name(parent, Total::file(length))?;
        let requested = RequestedMode { mode, umask: 0 };
        let ino = self.create(entry, parent, &directory, name, InodeKind::EMPTY_FILE, requested);
        self.set_first_deadline(entry, ino, expiry);
        Ok(ino)
    }

    /// [`State::file_to_put`] for a file that exists.
    fn prepare_put_into(&mut self, entry: &Entry, ino: Ino, target: PutTarget, length: u64) -> Result<(), Refusal> {
        let file = self.file(ino)?;
        check_version(file, target.expected)?;
        self.check_expiry_change(ino, target.expiry)?;
        self.check_quotas_for_data(ino, length, file.allocated())?;

        let was_temporary = file.expires_inside();
        self.change_deadline(entry, ino, target.expiry);
        // A put must not make a temporary file permanent, even with `ExpiryChange::Clear`.
        if was_temporary {
            self.inherit_folder_deadline(entry, target.parent, ino);
        }
        Ok(())
    }
}

fn check_version(inode: &Inode, expected: Expected) -> Result<(), Refusal> {
    match expected {
        Expected::Anything => Ok(()),
        Expected::Version(NO_FILE) => Err(Refusal::NameTaken),
        Expected::Version(version) if version == inode.version => Ok(()),
        Expected::Version(_) => Err(Refusal::VersionMismatch { current: inode.version }),
    }
}
