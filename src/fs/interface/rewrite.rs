//! The command that defragments a part of a file. `commands/rewrite.rs` has the rules.

use super::types::{Ino, LogIndex};
use serde::{Deserialize, Serialize};

pub const REWRITES_FORMAT: u32 = 12;

/// Moves extents of a file into the body of this entry. The body has the bytes of `extents`, one after the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrite {
    pub ino: Ino,
    pub extents: Vec<CopiedExtent>,
}

/// An extent whose data the leader has copied into the new body. Only the bytes that no client has overwritten since
/// are moved.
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
    pub(crate) fn end(&self) -> u64 {
        self.start.saturating_add(self.length.into())
    }
}
