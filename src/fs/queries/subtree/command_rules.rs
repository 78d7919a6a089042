//! What a node must know about each kind of command to check it against a scoped certificate.

use crate::interface::description::Senders;
use crate::{Command, Ino, LockMode, Request, RestoreStep};

/// Whether a client that may only read can send this request.
pub fn only_reads(request: &Request) -> bool {
    request.command.describe().senders == Senders::Readers
}

/// Whether the command is forbidden even if all its inodes lie within the directory, for which [`Ino::ROOT`] stands.
pub(super) fn needs_the_whole_tree(command: &Command) -> bool {
    match command {
        // A snapshot always covers the whole tree.
        Command::Snapshot(_) => true,
        // The client must not change the quota of its own directory. Nor may it have that directory deleted, by giving
        // it a deadline or by making it ephemeral.
        Command::SetExpiry { ino, .. }
        | Command::SetNamelessExpiry { ino, .. }
        | Command::SetEphemeral { ino, .. }
        | Command::SetQuota { ino, .. } => *ino == Ino::ROOT,
        Command::Restore(step) => match step {
            // These steps can give the restored directory a new quota.
            RestoreStep::Exchange { directory, quota, .. }
            | RestoreStep::Merge { directory, quota, .. }
            | RestoreStep::MergePartial { directory, quota, .. } => *directory == Ino::ROOT && quota.is_some(),
            RestoreStep::Inherit { ino } => *ino == Ino::ROOT,
            RestoreStep::Make { .. }
            | RestoreStep::Write { .. }
            | RestoreStep::Link { .. }
            | RestoreStep::Copy { .. }
            | RestoreStep::Rename { .. }
            | RestoreStep::Replace { .. } => false,
        },
        // These act only on the inodes that they name.
        Command::Make { .. }
        | Command::MakeNameless { .. }
        | Command::Link { .. }
        | Command::LinkNameless { .. }
        | Command::Unlink { .. }
        | Command::RemoveDirectory { .. }
        | Command::Rename { .. }
        | Command::ExchangeEntries { .. }
        | Command::Put { .. }
        | Command::PutFile { .. }
        | Command::Write { .. }
        | Command::Overwrite { .. }
        | Command::Append { .. }
        | Command::Replace { .. }
        | Command::ReplaceStaged { .. }
        | Command::Allocate { .. }
        | Command::CopyRange { .. }
        | Command::SetAttributes { .. }
        | Command::SetXattr { .. }
        | Command::RemoveXattr { .. }
        | Command::SetAcl { .. }
        | Command::SetReplaceIf { .. }
        | Command::SetDefaultTtl { .. }
        | Command::SetInsideTtl { .. }
        | Command::SetUnchangedTtl { .. }
        | Command::Lock { .. }
        | Command::CancelLock { .. }
        | Command::ReleaseOwner { .. }
        | Command::Closed { .. }
        | Command::Transaction(_)
        | Command::Queued(_) => false,
        // These name no inode of other clients.
        Command::OpenSession { .. }
        | Command::KeepAlive { .. }
        | Command::CloseSession
        | Command::SetLifetime { .. }
        | Command::ReportLoss { .. }
        | Command::RegisterMount(_)
        | Command::ReportPrograms { .. }
        | Command::Stage { .. }
        | Command::Barrier => false,
        // No client may send these, so `server/requests/commands.rs` refuses them.
        Command::EndSession { .. }
        | Command::Expire { .. }
        | Command::Tick
        | Command::Node(_)
        | Command::Recall(_)
        | Command::Rewrite(_) => false,
    }
}

/// Whether the command can only release locks of its own session.
pub(super) fn releases_locks(command: &Command) -> bool {
    match command {
        Command::Lock { mode, .. } => *mode == LockMode::Unlock,
        Command::CancelLock { .. } | Command::ReleaseOwner { .. } => true,
        _ => false,
    }
}

/// The inodes that must lie within the directory. An inode that a command only expects at a name is not listed.
pub(crate) fn inodes_of(command: &mut Command) -> Vec<&mut Ino> {
    match command {
        Command::Make { parent, .. }
        | Command::Unlink { parent, .. }
        | Command::RemoveDirectory { parent, .. }
        | Command::Put { parent, .. }
        | Command::PutFile { parent, .. }
        | Command::MakeNameless { parent, .. } => vec![parent],
        Command::Link { ino, parent, .. } | Command::LinkNameless { ino, parent, .. } => vec![ino, parent],
        Command::Rename { from, to, .. } => vec![&mut from.parent, &mut to.parent],
        Command::CopyRange { from, to, .. } => vec![from, to],
        Command::ExchangeEntries { directory, inner, .. } => vec![directory, inner],
        Command::Restore(step) => match step {
            RestoreStep::Make { parent: ino, .. } | RestoreStep::Write { ino, .. } | RestoreStep::Inherit { ino } => {
                vec![ino]
            }
            RestoreStep::Link { ino, parent, .. } => vec![ino, parent],
            RestoreStep::Copy { from, to, .. } => vec![from, to],
            RestoreStep::MergePartial { directory, inner, source, .. } => vec![directory, inner, source],
            RestoreStep::Rename { directory, inner, .. }
            | RestoreStep::Replace { directory, inner, .. }
            | RestoreStep::Merge { directory, inner, .. }
            | RestoreStep::Exchange { directory, inner, .. } => {
                vec![directory, inner]
            }
        },
        Command::Write { ino, .. }
        | Command::Overwrite { ino, .. }
        | Command::Append { ino, .. }
        | Command::Replace { ino, .. }
        | Command::Allocate { ino, .. }
        | Command::SetAttributes { ino, .. }
        | Command::SetXattr { ino, .. }
        | Command::RemoveXattr { ino, .. }
        | Command::SetAcl { ino, .. }
        | Command::SetReplaceIf { ino, .. }
        | Command::SetExpiry { ino, .. }
        | Command::SetNamelessExpiry { ino, .. }
        | Command::SetDefaultTtl { ino, .. }
        | Command::SetInsideTtl { ino, .. }
        | Command::SetUnchangedTtl { ino, .. }
        | Command::SetEphemeral { ino, .. }
        | Command::SetQuota { ino, .. }
        | Command::Lock { ino, .. }
        | Command::CancelLock { ino, .. }
        | Command::ReleaseOwner { ino, .. } => vec![ino],
        // The orphans in `KeepAlive` need no check, because the session gives up only its own use of them.
        Command::OpenSession { .. } | Command::KeepAlive { .. } | Command::CloseSession => Vec::new(),
        Command::SetLifetime { .. } | Command::Stage { .. } | Command::Barrier | Command::Snapshot(_) => Vec::new(),
        Command::RegisterMount(_) | Command::ReportPrograms { .. } => Vec::new(),
        Command::Closed { inodes } => inodes.iter_mut().collect(),
        // The state machine checks that the pieces belong to the session.
        Command::Transaction(transaction) => transaction.directories_mut(),
        Command::ReplaceStaged { ino, .. } => vec![ino],
        Command::ReportLoss { .. } => Vec::new(),
        // No client may send these.
        Command::EndSession { .. } | Command::Expire { .. } | Command::Tick | Command::Node(_) => Vec::new(),
        Command::Recall(_) | Command::Rewrite(_) => Vec::new(),
        // A delegation records the directory, and the state machine keeps the changes within it.
        Command::Queued(_) => Vec::new(),
    }
}
