//! The commands that build a restored tree in a hidden directory, and then make the tree visible.
//!
//! Programs must not see half a tree. So a restore of `/app`, for example, has three phases:
//!
//! 1. The client creates a hidden directory in `/app`, whose name begins with [`RestoreStep::HIDDEN`].
//! 2. The client fills the hidden directory, with `Make`, `Write`, `Link` and `Copy`.
//! 3. One last step makes the tree visible. `Exchange` or `Merge` moves the restored entries into `/app`, and the old
//!    entries into the hidden directory, which the client then deletes.
//!
//! There are two further cases:
//!
//! * If `/app` does not exist, the client creates the hidden directory in `/`. The last step is a `Rename` to `app`.
//! * To restore a single file from a snapshot, the client creates a hidden file instead of a hidden directory. The last
//!   step is a `Rename` or a `Replace`.
//!
//! All four kinds of last step identify the hidden directory or file by the same three fields:
//!
//! * `directory` is its parent: `/app` in the first example, and `/` if `/app` does not exist.
//! * `name` is its hidden name in `directory`.
//! * `inner` is its inode. The step is refused if `name` refers to another inode by then.

use super::arguments::{AttributeChanges, NewNode, Quota};
use super::types::{Ino, Name};
use serde::{Deserialize, Serialize};

/// A step of a restore. The *body* of a step is the file data that is sent with its command.
///
/// While the hidden tree is being built, the old tree still exists, and the two together may exceed a quota into which
/// each would fit. So only the last step checks the quotas, as if the old tree were deleted already.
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
    /// Exchange the entries and the attributes of `directory` with those of `inner`. Only the entry for `inner` itself
    /// stays where it is.
    Exchange {
        directory: Ino,
        name: Name,
        inner: Ino,
        /// The new quota of `directory`. With `None`, the old quota stays, and the restored tree must fit into it.
        quota: Option<Quota>,
    },

    // --- since format 10
    /// Copy the bytes from `offset` to the end of the file `from` into the file `to`, at the same offset. The files
    /// then share these extents. `to` keeps its modification time. One step copies a limited number of extents, and
    /// replies with the number of copied bytes, so that the client can continue after them.
    Copy { from: Ino, to: Ino, offset: u64 },
    /// As `Rename`, but a file with the name `to` is replaced.
    Replace { directory: Ino, name: Name, inner: Ino, to: Name },

    // --- since format 11
    /// As `Exchange`, but the two trees are compared at all depths, and only the entries that differ are exchanged. So
    /// unchanged files keep their inodes (see `commands/merge.rs`).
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
    MergePartial { directory: Ino, name: Name, inner: Ino, quota: Option<Quota>, source: Ino },
}

impl RestoreStep {
    /// How the name of the hidden directory begins.
    pub const HIDDEN: &str = ".keelfs-restore-";
}
