//! The commands that build a restored tree in a hidden directory, and then make the tree visible.
//!
//! Programs must not see half a tree. So a restore of `/app`, for example, has three phases:
//!
//! 1. The client creates a hidden directory in `/app`, whose name begins with [`RestoreStep::HIDDEN`].
//! 2. The client fills the hidden directory, with `Make`, `Write`, `Link` and `Copy`.
//! 3. One last step makes the tree visible. `Exchange` or `Merge` moves the restored entries into `/app`, and the old
//!    entries into the hidden directory, which the client then deletes.
//!
//! If `/app` does not exist, the hidden directory is created in `/` instead, and the last step is a `Rename` to `app`.
//! A single file from a snapshot is restored likewise: as a hidden file, and then a `Rename` or a `Replace`.
//!
//! Each kind of last step identifies the hidden directory or file by three fields:
//!
//! * `directory` is the directory that contains it: `/app` for the exchange above, and `/` for the rename.
//! * `name` is its hidden name in `directory`.
//! * `inner` is its inode. The step is refused as `Raced` if `name` refers to another inode by then.

use super::arguments::{AttributeChanges, NewNode, Quota};
use super::types::{Ino, Name};
use serde::{Deserialize, Serialize};

/// A step of a restore. Quotas can refuse only the last step; `commands/restore.rs` explains why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Create an inode with the attributes in `changes`. A file gets the body, of `length` bytes, as its content.
    Make { parent: Ino, name: Name, node: NewNode, changes: AttributeChanges, length: u32 },
    /// Write the body at `offset`.
    Write { ino: Ino, offset: u64, length: u32 },
    /// Give a restored file a further name.
    Link { ino: Ino, parent: Ino, name: Name },
    /// Rename `inner` from `name` to `to`, within `directory`. The name `to` must be free.
    Rename { directory: Ino, name: Name, inner: Ino, to: Name },
    /// Exchange all entries and attributes of `directory` and `inner`, as
    /// [`Command::ExchangeEntries`](crate::Command::ExchangeEntries) does.
    Exchange {
        directory: Ino,
        name: Name,
        inner: Ino,
        /// The new quota of `directory`. With `None`, the old quota stays, and the restored tree must fit into it.
        quota: Option<Quota>,
    },

    // --- since format 10
    /// Copy the file `from` to the file `to`, from `offset` in both to the end, as
    /// [`Command::CopyRange`](crate::Command::CopyRange) does. The target keeps its modification time.
    Copy { from: Ino, to: Ino, offset: u64 },
    /// As `Rename`, but a file with the name `to` is replaced.
    Replace { directory: Ino, name: Name, inner: Ino, to: Name },

    // --- since format 11
    /// As `Exchange`, but only the entries that differ change places, at any depth (see `commands/merge.rs`).
    Merge {
        directory: Ino,
        name: Name,
        inner: Ino,
        quota: Option<Quota>,
        /// Add only the entries that the live tree lacks, and change nothing that exists.
        only_adds: bool,
    },
}

impl RestoreStep {
    /// How the name of the hidden directory begins.
    pub const HIDDEN: &str = ".keelfs-restore-";
}
