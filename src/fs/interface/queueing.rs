//! Which commands a client that writes behind may queue, and what it must know of them. The client and the cluster both
//! decide by this list. No field has a default.

use super::arguments::{NewNode, RenameMode};
use super::command::Command;
use super::types::{Ino, Location};

pub(crate) struct Queueing<'a> {
    /// It takes one of the inode numbers that were granted.
    pub creates: bool,
    pub versions: Versions<'a>,
    /// It can need more of a quota than a delegation has reserved. So it is not queued below a quota.
    pub may_exceed_reserve: bool,
    pub exception: Option<Exception<'a>>,
}

/// The file that may get a new version. A version is the index of an entry, so one entry has only one such file.
pub(crate) enum Versions<'a> {
    Nothing,
    NewFile,
    Content(Ino),
    /// The file that is moved, if it replaces another one.
    Replacement {
        from: &'a Location,
        to: &'a Location,
    },
}

/// When the command cannot be queued after all.
pub(crate) enum Exception<'a> {
    /// A directory is at this name. The client lacks the directories above, so it could not refuse a cycle.
    Directory(&'a Location),
    /// The file would have more names than a borrowed one may.
    ManyNames(Ino),
    /// The client has a scoped certificate. Its node must see a file without a name to let the client read it.
    ScopedCertificate,
}

impl Command {
    /// `None`: the command is always synchronous.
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

    /// The file whose content a command changes that may be queued.
    pub fn changed_content(&self) -> Option<Ino> {
        match self.queueing()?.versions {
            Versions::Content(ino) => Some(ino),
            Versions::Nothing | Versions::NewFile | Versions::Replacement { .. } => None,
        }
    }

    /// Whether a command that may be queued creates an inode.
    pub(crate) fn creates(&self) -> bool {
        self.queueing().is_some_and(|queueing| queueing.creates)
    }
}
