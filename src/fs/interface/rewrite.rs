//! The command that defragments a part of a file.
//!
//! The leader reads the data of several extents, and proposes a [`Rewrite`] with that data as its body. The file then
//! refers to the new body, so that the old bodies can be freed. `commands/rewrite.rs` applies the command.

use super::types::{Ino, LogIndex};
use serde::{Deserialize, Serialize};

/// The first format of the state that has rewrites.
pub const REWRITES_FORMAT: u32 = 12;

/// Moves extents of a file into the body of this entry. The body has the bytes of `extents`, one after the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrite {
    pub ino: Ino,
    pub extents: Vec<CopiedExtent>,
}

/// An extent whose data the leader has copied into the new body. A client may overwrite the range before the rewrite is
/// applied. So the command says where the data was, and only the bytes that are still there are moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedExtent {
    /// The offset of the extent in the file.
    pub start: u64,
    pub length: u32,
    /// The entry with the old body.
    pub index: LogIndex,
    /// The offset of the data in the old body.
    pub offset: u32,
}

impl Rewrite {
    /// The length of the new body.
    pub fn length(&self) -> u32 {
        self.extents.iter().map(|extent| extent.length).fold(0, u32::saturating_add)
    }
}

impl CopiedExtent {
    /// The offset in the file at which the extent ends.
    pub(crate) fn end(&self) -> u64 {
        self.start.saturating_add(self.length.into())
    }
}
