//! What clients and nodes must know to send a command, and to interpret its reply.
//!
//! [`Command::delivery`] lists every command, so that a new command compiles only when these properties are decided.

use super::command::Command;
use IfLate::{Harmful, Harmless, UndoesLocks};

/// The properties of a command that matter for sending it.
pub struct Delivery {
    pub if_late: IfLate,
    /// The effect of the command ends with its session, as a lock does. If the session has ended, a retry of such a
    /// command must fail. It must not get the stored reply of the first execution, which would claim that the effect
    /// still holds.
    pub ends_with_session: bool,
    /// The command is a compare-and-swap or a transaction. That has two consequences:
    ///
    /// * A program repeats its update after a refusal, so a refusal must mean that the update was not made.
    ///   `NoSuchInode` does not prove that for a retry: the first attempt may have succeeded, and the file may since
    ///   have left the directory to which the client's certificate is scoped. So if an earlier attempt may have been
    ///   executed, the client reports an unknown result instead of that refusal.
    /// * The command's own mount must be told about its events. The kernel normally raises the inotify events for the
    ///   changes through that mount. But a program requests this command by setting an extended attribute, so the
    ///   kernel does not know which files have changed.
    pub is_swap: bool,
}

/// What a command does if it is *late*: if it is executed after its caller has given up, as after a long delay in the
/// network.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfLate {
    /// A late execution does no harm, so the leader accepts the command however old it is.
    Harmless,
    /// A late execution would make a change that the caller no longer expects.
    Harmful,
    /// As `Harmful`, and the command may also undo a later lock command of the same program. For example, a late unlock
    /// would release a lock that the program has acquired since. So before a client sends a command of this kind, it
    /// makes sure that the commands that it has given up cannot be executed afterwards.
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
