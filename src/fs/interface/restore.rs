//! The commands that build a restored tree in a hidden directory, and then make the tree visible.
//!
//! Programs must not see half a tree. So a restore of `/app` has three phases:
//!
//! 1. The client creates a hidden directory in `/app`, whose name begins with [`RestoreStep::HIDDEN`].
//! 2. The client fills the hidden directory, with `Make`, `Write`, `Link` and `Copy`.
//! 3. One last step, `Exchange` or `Merge`, moves the restored entries into `/app`, and the old entries into the hidden
//!    directory, which the client then deletes.
//!
//! If `/app` does not exist, the hidden directory is created in `/`, and the last step is a `Rename`. A single file
//! from a snapshot is restored as a hidden file, and ends with a `Rename` or a `Replace`.
//!
//! In each last step, `inner` is the hidden inode, `name` its name, and `directory` its parent. The step is refused if
//! `name` refers to another inode by then.

use super::arguments::{AttributeChanges, NewNode, Quota};
use super::types::{Ino, Name};
use serde::{Deserialize, Serialize};

/// Only the last step of a restore checks the quotas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// A file gets the body as its content.
    Make {
        parent: Ino,
        name: Name,
        node: NewNode,
        changes: AttributeChanges,
        length: u32,
    },
    Write {
        ino: Ino,
        offset: u64,
        length: u32,
    },
    Link {
        ino: Ino,
        parent: Ino,
        name: Name,
    },
    /// Rename `inner` from `name` to `to`, within `directory`. The name `to` must be free.
    Rename {
        directory: Ino,
        name: Name,
        inner: Ino,
        to: Name,
    },
    /// As [`Command::ExchangeEntries`](crate::Command::ExchangeEntries).
    Exchange {
        directory: Ino,
        name: Name,
        inner: Ino,
        /// The new quota of `directory`. With `None`, the old quota stays, and the restored tree must fit into it.
        quota: Option<Quota>,
    },

    // --- since format 10
    /// Copy the file `from`, from `offset` on, into `to` at the same offset, by sharing extents. `to` keeps its
    /// modification time. One step copies a limited number of extents, and replies with the number of copied bytes.
    Copy {
        from: Ino,
        to: Ino,
        offset: u64,
    },
    /// As `Rename`, but a file with the name `to` is replaced.
    Replace {
        directory: Ino,
        name: Name,
        inner: Ino,
        to: Name,
    },

    // --- since format 11
    /// As `Exchange`, but only the entries that differ are exchanged, at all depths. So unchanged files keep their
    /// inodes.
    Merge {
        directory: Ino,
        name: Name,
        inner: Ino,
        quota: Option<Quota>,
        /// Add only the entries that `directory` and its subdirectories lack, and change nothing that exists.
        only_adds: bool,
    },

    // --- since format 18
    /// As `Merge`, but `inner` is a *partial* copy of `source`, a directory in a snapshot: it may lack what `directory`
    /// has unchanged. The step is refused as `Raced` if `directory` does not have all of that.
    MergePartial {
        directory: Ino,
        name: Name,
        inner: Ino,
        quota: Option<Quota>,
        source: Ino,
    },

    // --- since format 19
    /// Give the deadline of their folder for temporary files to this restored inode and to those below it that have
    /// none, but not to the entries of nested folders. This comes last, so that nothing expires during the upload.
    Inherit {
        ino: Ino,
    },
}

impl RestoreStep {
    /// How the name of the hidden directory begins.
    pub const HIDDEN: &str = ".keelfs-restore-";
}
