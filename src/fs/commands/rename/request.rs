//! What describes a rename: what its client has seen at the two names, and what is there now.
//!
//! A client looks up both names before it sends a rename, and bases decisions on the inodes that it finds, such as
//! whether the caller may remove them from a sticky directory. So the command can say which inodes the client has seen.
//! For example, a client has seen that the new name is free, and another client creates a file there before the rename
//! is applied. The rename is then refused, and its client looks again.

use crate::{Ino, Location};

/// What the client saw at the two names before it sent the rename. The rename is refused if that has changed.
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
    /// Whether the new name is as the client saw it. `found` is the inode at that name now, if any.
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

    /// Convert the fields `moved` and `replaced` of [`Command::Rename`](crate::Command::Rename), which say what the
    /// client saw at the old name and at the new name.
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
