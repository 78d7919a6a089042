//! Which commands are cheap to apply.
//!
//! A node applies cheap commands on the thread that also sends its heartbeats, and all others on another thread. The
//! cost often depends on the state: for example, a write is cheap unless it replaces many extents.

use crate::interface::description::Cost;
use crate::state::State;
use crate::{Command, Ino, Location, Queued, QueuedStep};

/// The most extents or locks that a cheap command visits.
const ITEMS_MAX: usize = 64;

impl State {
    /// Whether this range of a file has more extents than a cheap command visits. The file may be in a snapshot.
    pub fn has_many_extents(&self, ino: Ino, from: u64, length: u64) -> bool {
        let end = from.saturating_add(length);
        // Clients see an inode of a snapshot under a number of its own. But the snapshot's tree stores the inode under
        // the number that it had in the live tree, which is `ino.live()`.
        self.tree_of(ino).is_ok_and(|tree| tree.extents_within(ino.live(), from, end).nth(ITEMS_MAX).is_some())
    }

    /// Whether this command may take more than some milliseconds if it is applied next: its work grows with the number
    /// of extents, locks, orphans or files.
    pub fn may_take_long(&self, command: &Command) -> bool {
        // An entry of write-behind carries many changes, each of which is a command.
        if let Command::Queued(Queued { step: QueuedStep::Changes(changes), .. }) = command {
            return changes.len() > ITEMS_MAX || changes.iter().any(|change| self.may_take_long(&change.command));
        }
        match command.describe().cost {
            Cost::Cheap => false,
            Cost::Extents { ino, offset, length } => self.has_many_extents(ino, offset, length),
            // The command may drop all extents of the file that has this name now.
            Cost::ExtentsAt(parent, name) => {
                self.dentry(parent, name).is_some_and(|old| self.has_many_extents(old.ino, 0, u64::MAX))
            }
            // When a directory leaves a folder for temporary files, the inodes below it lose the folder's deadline. A
            // rename can exchange its two names, so either name may be that of the directory.
            Cost::Move(from, to) => {
                let is_directory = |at: &Location| {
                    self.dentry(at.parent, &at.name).is_some_and(|moved| self.directory(moved.ino).is_ok())
                };
                self.is_folder_boundary(from.parent, to.parent) && (is_directory(from) || is_directory(to))
            }
            Cost::Locks(ino) => self.locks.held(ino).chain(self.locks.waiting(ino)).nth(ITEMS_MAX).is_some(),
            Cost::Items(count) => count > ITEMS_MAX,
            Cost::Costly => true,
        }
    }
}
