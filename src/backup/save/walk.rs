//! The state and the results of a walk that writes a tree into a tar archive.

use crate::source::Source;
use keelfs_archive::{Member, MemberKind, Writer};
use keelfs_client::TreePath;
use keelfs_client::restore::is_record;
use keelfs_fs::{Attributes, Details, DirectoryEntry, FileKind, Ino, LogIndex};
use keelfs_proxy::Failure;
use std::collections::HashMap;
use std::io;

/// What an archive lacks.
#[derive(Default)]
pub struct Omitted {
    /// An archive cannot contain sockets.
    pub sockets: u64,
    /// The files whose data is damaged on the disk of a stopped node.
    pub damaged: Vec<TreePath>,
}

pub enum Error {
    Archive(io::Error),
    /// This path of the tree cannot be read.
    Call(TreePath, Failure),
    /// The path that is to be saved is no directory.
    NotDirectory,
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Archive(error)
    }
}

/// One walk through the tree. Its paths begin at the saved directory, as in the archive.
pub(super) struct Walk<'a, 'w> {
    pub(super) source: &'a Source,
    pub(super) writer: &'a mut Writer<'w>,
    /// `None`: a full backup.
    pub(super) since: Option<LogIndex>,
    pub(super) first_names: HashMap<Ino, FirstName>,
    pub(super) omitted: Omitted,
    pub(super) progress: &'a mut dyn FnMut(u64, u64),
    /// The saved directory.
    pub(super) top: &'a TreePath,
}

/// The first name of a file with hard links.
pub(super) struct FirstName {
    pub(super) path: Vec<u8>,
    /// Whether this archive contains the file. If not, the file is unchanged, and an earlier archive has it at `path`.
    pub(super) is_written: bool,
}

impl Walk<'_, '_> {
    pub(super) fn failed(&self, path: &[u8], failure: Failure) -> Error {
        Error::Call(self.top.join(path), failure)
    }

    pub(super) fn show_progress(&mut self) {
        (self.progress)(self.writer.members, self.writer.bytes);
    }
}

/// The records of the nightly backup are left out, because they describe the cluster and not its files.
pub(super) fn member(path: Vec<u8>, found: &Attributes, details: &Details, kind: MemberKind) -> Member {
    let Attributes { mode, uid, gid, atime, mtime, .. } = *found;
    let xattrs = details.xattrs.iter().filter(|(name, _)| !is_record(name)).cloned().collect();
    Member { path, kind, mode, uid, gid, atime, mtime, xattrs }
}

pub(super) fn is_socket(entry: &DirectoryEntry) -> bool {
    entry.attributes.kind == FileKind::Socket
}
