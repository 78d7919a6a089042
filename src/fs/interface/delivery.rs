//! What clients and nodes must know to send a command, and to interpret its reply. No command has a default.

use super::command::Command;
use IfLate::{Harmful, Harmless, UndoesLocks};

pub struct Delivery {
    pub if_late: IfLate,
    /// What it has done ends with its session. Afterwards, a kept reply would say that it lasts.
    pub ends_with_session: bool,
    /// A conditional update that a mount makes for an attribute. So the caller repeats it after a refusal, and the kernel
    /// does not know what it has changed.
    pub is_swap: bool,
}

/// What the command does if it is executed after its caller has given up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfLate {
    /// So it need not wait for a barrier.
    Harmless,
    Harmful,
    /// It may also undo a later command of the same program: a late unlock would release a lock that was acquired since.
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
