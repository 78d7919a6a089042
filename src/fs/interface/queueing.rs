//! Which commands a client with write-behind may queue, and what it must know about them.
//!
//! The client reports success before the cluster has executed a command, so it may queue only commands whose result it
//! can predict. The client and the cluster both decide by [`Command::queueing`].

use super::arguments::{NewNode, RenameMode};
use super::command::Command;
use super::types::{Ino, Location};

pub(crate) struct Queueing<'a> {
    /// The command creates an inode, and so takes one of the client's reserved inode numbers.
    pub creates: bool,
    pub versions: Versions<'a>,
    /// The command is not queued if a directory above its inodes has a quota. A delegation reserves enough of each
    /// quota for the data that a queue carries. But a link, a move to another directory, or an `Allocate` carries no
    /// data, and can still charge any number of bytes.
    pub may_exceed_reserve: bool,
    pub exception: Option<Exception<'a>>,
}

/// The file to which a command may give a new version.
///
/// A version is the index of a log entry, and no two regular files may have the same version. So all queued commands in
/// one entry may give a new version to only one regular file.
pub(crate) enum Versions<'a> {
    Nothing,
    NewFile,
    Content(Ino),
    /// The file that a rename moves. It gets a new version only if it replaces another file.
    Replacement {
        from: &'a Location,
        to: &'a Location,
    },
}

/// A situation in which a command cannot be queued, although its kind can.
pub(crate) enum Exception<'a> {
    /// A rename of a directory. The client does not know all directories above the target, so it could not tell whether
    /// the directory would be moved into itself.
    Directory(&'a Location),
    /// A link that would give this file more names than a borrowed file may have.
    ManyNames(Ino),
    /// The creation of a file without a name, by a client whose certificate is scoped to a directory.
    ///
    /// The client could not read that file later. A node allows access to a file without a path only after it has seen
    /// the client use the file, and the node does not see a queued creation.
    ScopedCertificate,
}

impl Command {
    /// `None`: the command is never queued.
    pub(crate) fn queueing(&self) -> Option<Queueing<'_>> {
        Some(match self {
            Command::Make { node, .. } => Queueing {
                creates: true,
                versions: if *node == NewNode::File { Versions::NewFile } else { Versions::Nothing },
                may_exceed_reserve: false,
                exception: None,
            },
            Command::MakeNameless { .. } => Queueing {
                creates: true,
                versions: Versions::NewFile,
                may_exceed_reserve: false,
                exception: Some(Exception::ScopedCertificate),
            },
            Command::Link { ino, .. } | Command::LinkNameless { ino, .. } => Queueing {
                creates: false,
                versions: Versions::Nothing,
                may_exceed_reserve: true,
                exception: Some(Exception::ManyNames(*ino)),
            },
            Command::Rename { from, to, mode: RenameMode::Replace | RenameMode::NoReplace, .. } => Queueing {
                creates: false,
                versions: Versions::Replacement { from, to },
                may_exceed_reserve: from.parent != to.parent,
                exception: Some(Exception::Directory(from)),
            },
            Command::Write { ino, .. } | Command::Append { ino, .. } => Queueing {
                creates: false,
                versions: Versions::Content(*ino),
                may_exceed_reserve: false,
                exception: None,
            },
            Command::Allocate { ino, .. } => Queueing {
                creates: false,
                versions: Versions::Content(*ino),
                may_exceed_reserve: true,
                exception: None,
            },
            Command::SetAttributes { ino, changes } => Queueing {
                creates: false,
                versions: if changes.size.is_some() { Versions::Content(*ino) } else { Versions::Nothing },
                may_exceed_reserve: false,
                exception: None,
            },
            Command::Unlink { .. }
            | Command::RemoveDirectory { .. }
            | Command::SetXattr { .. }
            | Command::RemoveXattr { .. }
            | Command::SetAcl { .. }
            | Command::ReleaseOwner { .. }
            | Command::Closed { .. }
            | Command::Lock { wait: false, .. } => {
                Queueing { creates: false, versions: Versions::Nothing, may_exceed_reserve: false, exception: None }
            }
            Command::Rename { mode: RenameMode::Exchange | RenameMode::Whiteout, .. }
            | Command::Lock { wait: true, .. }
            | Command::OpenSession { .. }
            | Command::KeepAlive { .. }
            | Command::CloseSession
            | Command::EndSession { .. }
            | Command::Expire { .. }
            | Command::Tick
            | Command::Node(_)
            | Command::Replace { .. }
            | Command::Put { .. }
            | Command::CopyRange { .. }
            | Command::SetReplaceIf { .. }
            | Command::SetExpiry { .. }
            | Command::SetDefaultTtl { .. }
            | Command::SetEphemeral { .. }
            | Command::CancelLock { .. }
            | Command::SetQuota { .. }
            | Command::ExchangeEntries { .. }
            | Command::Overwrite { .. }
            | Command::Restore(_)
            | Command::SetLifetime { .. }
            | Command::Stage { .. }
            | Command::Transaction(_)
            | Command::PutFile { .. }
            | Command::Barrier
            | Command::Queued(_)
            | Command::ReportLoss { .. }
            | Command::RegisterMount(_)
            | Command::ReportPrograms { .. }
            | Command::Recall(_)
            | Command::Rewrite(_)
            | Command::SetInsideTtl { .. }
            | Command::SetUnchangedTtl { .. }
            | Command::ReplaceStaged { .. }
            | Command::SetNamelessExpiry { .. }
            | Command::Snapshot(_) => return None,
        })
    }

    /// The file whose content this command changes. `None` if there is no such file, or if the command cannot be
    /// queued.
    pub fn changed_content(&self) -> Option<Ino> {
        match self.queueing()?.versions {
            Versions::Content(ino) => Some(ino),
            Versions::Nothing | Versions::NewFile | Versions::Replacement { .. } => None,
        }
    }

    /// Whether this command can be queued, and creates an inode.
    pub(crate) fn creates(&self) -> bool {
        self.queueing().is_some_and(|queueing| queueing.creates)
    }
}
