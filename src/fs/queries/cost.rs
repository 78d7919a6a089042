//! Which commands are cheap to apply. A node applies cheap commands on the thread that also sends its heartbeats, and
//! all others on another thread.

use crate::interface::description::Cost;
use crate::state::State;
use crate::{Command, Ino, Location, Queued, QueuedStep};

/// The most extents or locks that a cheap command visits.
const ITEMS_MAX: usize = 64;

impl State {
    /// Whether this range of a file has more extents than a cheap command visits. The file may be in a snapshot.
    pub fn has_many_extents(&self, ino: Ino, from: u64, length: u64) -> bool {
        let end = from.saturating_add(length);
        self.tree_of(ino).is_ok_and(|tree| tree.extents_within(ino.live(), from, end).nth(ITEMS_MAX).is_some())
    }

    /// Whether this command may take more than some milliseconds if it is applied next.
    pub fn may_take_long(&self, command: &Command) -> bool {
        if let Command::Queued(Queued { step: QueuedStep::Changes(changes), .. }) = command {
            return changes.len() > ITEMS_MAX || changes.iter().any(|change| self.may_take_long(&change.command));
        }
        match command.describe().cost {
            Cost::Cheap => false,
            Cost::Extents { ino, offset, length } => self.has_many_extents(ino, offset, length),
            Cost::ExtentsAt(parent, name) => {
                self.dentry(parent, name).is_some_and(|old| self.has_many_extents(old.ino, 0, u64::MAX))
            }
            // A rename can exchange its two names, so either name may be that of a directory that changes its folder.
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
