//! What a node must know about each kind of command to check it against a scoped certificate.
//!
//! A scoped certificate restricts its client to reading ([`only_reads`]), to one directory, or both. The command of a
//! client that is restricted to a directory must pass two checks:
//!
//! * Its inodes must lie within that directory ([`inodes_of`]).
//! * It must not be reserved for clients of the whole tree ([`needs_the_whole_tree`]). For example, `SetQuota` on the
//!   client's own directory is reserved, or the client could raise its own quota.
//!
//! Both checks match exhaustively, so a new command needs a decision in each.

use crate::interface::description::Senders;
use crate::{Command, Ino, LockMode, Request, RestoreStep};

/// Whether a client that may only read can send this request.
pub fn only_reads(request: &Request) -> bool {
    request.command.describe().senders == Senders::Readers
}

/// Whether a client that is restricted to a directory must not send the command, even if all its inodes lie within that
/// directory. In `command`, [`Ino::ROOT`] stands for the client's directory.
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
        // No client may send these, whatever its certificate is. `server/requests/commands.rs` refuses them, so they
        // need no refusal here.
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

/// The inodes that a command acts on. The caller checks that each lies within the client's directory, and replaces the
/// client's root by the real number of that directory. A command such as `Unlink` may also say which inode it expects
/// at a name. That number is only compared, and is not listed.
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
            RestoreStep::Make { parent: ino, .. } | RestoreStep::Write { ino, .. } => vec![ino],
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
        // `KeepAlive` does list inodes: the orphans (inodes without a name) that its session does not have open. They
        // need no check, because the session gives up only its own use of them. The others here name no inode.
        Command::OpenSession { .. } | Command::KeepAlive { .. } | Command::CloseSession => Vec::new(),
        Command::SetLifetime { .. } | Command::Stage { .. } | Command::Barrier | Command::Snapshot(_) => Vec::new(),
        Command::RegisterMount(_) | Command::ReportPrograms { .. } => Vec::new(),
        Command::Closed { inodes } => inodes.iter_mut().collect(),
        // A transaction also names its uploaded contents by inode. The state machine checks that the same session has
        // uploaded them.
        Command::Transaction(transaction) => transaction.directories_mut(),
        Command::ReplaceStaged { ino, .. } => vec![ino],
        // This names an earlier session of the client, and no inode.
        Command::ReportLoss { .. } => Vec::new(),
        // No client may send these.
        Command::EndSession { .. } | Command::Expire { .. } | Command::Tick | Command::Node(_) => Vec::new(),
        Command::Recall(_) | Command::Rewrite(_) => Vec::new(),
        // These are the changes of write-behind. A delegation records the directory of its holder's certificate, and
        // the state machine keeps the changes within that directory.
        Command::Queued(_) => Vec::new(),
    }
}
