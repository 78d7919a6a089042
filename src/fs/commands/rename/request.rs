//! What describes a rename: what its client has seen at the two names, and what is there now.
//!
//! A client bases decisions on the inodes that it has seen, such as whether the caller may remove them from a sticky
//! directory. So the rename is refused if they have changed.

use crate::commands::new_names::Arrival;
use crate::state::inode::Inode;
use crate::{Ino, Location, RenameMode};

#[derive(Clone, Copy)]
pub(crate) struct SeenInodes {
    /// The inode at the old name. `None` skips the comparison.
    pub(super) moved: Option<Ino>,
    pub(super) target: SeenTarget,
}

/// What the client saw at the new name.
#[derive(Clone, Copy)]
pub(super) enum SeenTarget {
    Unchecked,
    Free,
    Inode(Ino),
}

impl SeenTarget {
    pub(super) fn matches(self, found: Option<Ino>) -> bool {
        match self {
            SeenTarget::Unchecked => true,
            SeenTarget::Free => found.is_none(),
            SeenTarget::Inode(ino) => found == Some(ino),
        }
    }
}

impl SeenInodes {
    pub(crate) const UNCHECKED: SeenInodes = SeenInodes { moved: None, target: SeenTarget::Unchecked };

    /// Convert the fields of [`Command::Rename`](crate::Command::Rename).
    pub(crate) fn from_command(moved: Option<Ino>, replaced: Option<Option<Ino>>) -> SeenInodes {
        let target = match replaced {
            None => SeenTarget::Unchecked,
            Some(None) => SeenTarget::Free,
            Some(Some(ino)) => SeenTarget::Inode(ino),
        };
        SeenInodes { moved, target }
    }
}

/// A rename whose names have been looked up.
#[derive(Clone, Copy)]
pub(super) struct Move<'a> {
    pub(super) from: &'a Location,
    pub(super) to: &'a Location,
    /// The inode at `from`.
    pub(super) moved: Ino,
    /// The inode at `to`, if any.
    pub(super) replaced: Option<Ino>,
}

impl Move<'_> {
    /// The inodes that get a new name: the moved one, and in an exchange also the other one.
    pub(super) fn arrivals(self, mode: RenameMode, source: &Inode, target: Option<&Inode>) -> Vec<Arrival> {
        let from = self.from.parent;
        let to = self.to.parent;
        let is_exchange = mode == RenameMode::Exchange;
        let mut arrivals = vec![Arrival { ino: self.moved, from, to, displaced: target.cloned(), is_exchange }];
        if is_exchange && let Some(ino) = self.replaced {
            arrivals.push(Arrival { ino, from: to, to: from, displaced: Some(source.clone()), is_exchange });
        }
        arrivals
    }
}
