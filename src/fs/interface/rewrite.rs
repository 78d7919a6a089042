//! The command that moves data of a file into a new body.

use super::types::{Ino, LogIndex};
use serde::{Deserialize, Serialize};

pub const REWRITES_FORMAT: u32 = 12;

/// The body of the entry has the bytes of these extents, one after the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrite {
    pub ino: Ino,
    pub extents: Vec<CopiedExtent>,
}

/// An extent as the leader has read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedExtent {
    /// In the file.
    pub start: u64,
    pub length: u32,
    /// The old body, and the place in it.
    pub index: LogIndex,
    pub offset: u32,
}

impl Rewrite {
    /// The length of its body.
    pub fn length(&self) -> u32 {
        self.extents.iter().map(|extent| extent.length).fold(0, u32::saturating_add)
    }
}

impl CopiedExtent {
    pub(crate) fn end(&self) -> u64 {
        self.start.saturating_add(self.length.into())
    }
}
