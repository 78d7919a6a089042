//! What clients and nodes must know to send a command, and to interpret its reply.
//!
//! [`Command::delivery`] lists every command, so that a new command compiles only when these properties are decided.

use super::command::Command;
use IfLate::{Harmful, Harmless, UndoesLocks};

pub struct Delivery {
    pub if_late: IfLate,
    /// The effect of the command ends with its session, as a lock does. A retry after that end must fail, because the
    /// stored reply would claim that the effect still holds.
    pub ends_with_session: bool,
    /// The command is a compare-and-swap or a transaction. That has two consequences:
    ///
    /// * A program repeats its update after a refusal, so a refusal must mean that the update was not made. For a
    ///   retry, `NoSuchInode` does not prove that: the file may have left the client's scope after a successful first
    ///   attempt. The client then reports an unknown result.
    /// * The command's own mount must be told about its events. The kernel sees only that an extended attribute is set,
    ///   and so does not raise the inotify events for the changed files.
    pub is_swap: bool,
}

/// What a command does if it is executed after its caller has given up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfLate {
    /// The leader accepts the command however old it is.
    Harmless,
    Harmful,
    /// As `Harmful`, and the command may also undo a later lock command, as a late unlock would. So before a client
    /// sends such a command, it makes sure that the commands that it has given up cannot be executed afterwards.
    UndoesLocks,
}

impl Command {
    pub fn delivery(&self) -> Delivery {
        match self {
            Command::OpenSession { .. } | Command::RegisterMount(_) | Command::CloseSession | Command::Barrier => {
                Delivery { if_late: Harmless, ends_with_session: false, is_swap: false }
            }
            Command::KeepAlive { .. } => Delivery { if_late: Harmless, ends_with_session: true, is_swap: false },
            Command::Lock { .. } | Command::CancelLock { .. } => {
                Delivery { if_late: UndoesLocks, ends_with_session: true, is_swap: false }
            }
            Command::ReleaseOwner { .. } => Delivery { if_late: UndoesLocks, ends_with_session: false, is_swap: false },
            Command::MakeNameless { .. } | Command::Stage { .. } => {
                Delivery { if_late: Harmful, ends_with_session: true, is_swap: false }
            }
            Command::Replace { .. } | Command::ReplaceStaged { .. } | Command::Transaction(_) => {
                Delivery { if_late: Harmful, ends_with_session: false, is_swap: true }
            }
            Command::EndSession { .. }
            | Command::Expire { .. }
            | Command::Tick
            | Command::Make { .. }
            | Command::Link { .. }
            | Command::Unlink { .. }
            | Command::RemoveDirectory { .. }
            | Command::Rename { .. }
            | Command::Write { .. }
            | Command::Append { .. }
            | Command::Put { .. }
            | Command::Allocate { .. }
            | Command::CopyRange { .. }
            | Command::SetAttributes { .. }
            | Command::SetXattr { .. }
            | Command::RemoveXattr { .. }
            | Command::SetAcl { .. }
            | Command::SetReplaceIf { .. }
            | Command::SetExpiry { .. }
            | Command::SetDefaultTtl { .. }
            | Command::SetEphemeral { .. }
            | Command::Node(_)
            | Command::LinkNameless { .. }
            | Command::SetQuota { .. }
            | Command::ExchangeEntries { .. }
            | Command::Overwrite { .. }
            | Command::Restore(_)
            | Command::SetLifetime { .. }
            | Command::Closed { .. }
            | Command::PutFile { .. }
            | Command::Queued(_)
            | Command::Recall(_)
            | Command::Snapshot(_)
            | Command::ReportLoss { .. }
            | Command::Rewrite(_)
            | Command::ReportPrograms { .. }
            | Command::SetInsideTtl { .. }
            | Command::SetUnchangedTtl { .. }
            | Command::SetNamelessExpiry { .. } => {
                Delivery { if_late: Harmful, ends_with_session: false, is_swap: false }
            }
        }
    }
}
