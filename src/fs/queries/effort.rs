//! Which commands are cheap to apply. A node applies these on the thread that also sends its heartbeats.

use crate::state::State;
use crate::{Command, Ino};

/// The most extents or locks that a cheap command visits.
const ITEMS_MAX: usize = 64;

impl State {
    /// Whether visiting the extents of this range of a file may take long.
    pub fn has_many_extents(&self, ino: Ino, from: u64, length: u64) -> bool {
        self.extents_within(ino, from, from.saturating_add(length)).nth(ITEMS_MAX).is_some()
    }

    /// Whether this command may take more than some milliseconds if it is applied next: its work grows with the number
    /// of extents, locks, orphans or files.
    pub fn may_take_long(&self, command: &Command) -> bool {
        let has_many_extents = |ino, from, length| self.has_many_extents(ino, from, length);
        match command {
            Command::Write { ino, offset, length } | Command::Overwrite { ino, offset, length } => {
                has_many_extents(*ino, *offset, u64::from(*length))
            }
            Command::SetAttributes { ino, changes } => {
                changes.size.is_some_and(|size| has_many_extents(*ino, size, u64::MAX))
            }
            Command::Replace { ino, .. } => has_many_extents(*ino, 0, u64::MAX),
            Command::Put { parent, name, .. } => {
                self.dentry(*parent, name).is_some_and(|old| has_many_extents(old.ino, 0, u64::MAX))
            }
            Command::Lock { ino, .. } | Command::CancelLock { ino, .. } | Command::ReleaseOwner { ino, .. } => {
                self.locks.held(*ino).chain(self.locks.waiting(*ino)).nth(ITEMS_MAX).is_some()
            }
            Command::KeepAlive { closed } => !closed.is_empty(),
            Command::Closed { inodes } => inodes.len() > ITEMS_MAX,
            Command::CloseSession
            | Command::Transaction(_)
            | Command::PutFile { .. }
            | Command::EndSession { .. }
            | Command::Expire { .. }
            | Command::ExchangeEntries { .. }
            | Command::Allocate { .. }
            | Command::CopyRange { .. }
            | Command::SetQuota { .. }
            | Command::Restore(_) => true,
            // A file that loses its last name becomes an orphan, and keeps its extents for now.
            Command::Unlink { .. }
            | Command::RemoveDirectory { .. }
            | Command::Rename { .. }
            | Command::Make { .. }
            | Command::MakeNameless { .. }
            | Command::Link { .. }
            | Command::LinkNameless { .. }
            | Command::Append { .. }
            | Command::SetXattr { .. }
            | Command::RemoveXattr { .. }
            | Command::SetAcl { .. }
            | Command::SetReplaceIf { .. }
            | Command::SetExpiry { .. }
            | Command::SetDefaultTtl { .. }
            | Command::SetEphemeral { .. }
            | Command::OpenSession { .. }
            | Command::SetLifetime { .. }
            | Command::Stage { .. }
            | Command::Barrier
            | Command::Tick
            | Command::Node(_) => false,
        }
    }
}
