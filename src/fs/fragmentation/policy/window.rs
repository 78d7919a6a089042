//! The units of defragmentation: windows, which have the size of the largest body, and the commands that rewrite them.

use crate::state::records::Extent;
use crate::{CopiedExtent, Ino, Rewrite};
use keelfs_base::limits::BODY_BYTES_MAX;

pub(super) const WINDOW_BYTES: u64 = BODY_BYTES_MAX as u64;
/// So many extents fit into one command, and are applied in some milliseconds.
const REWRITE_EXTENTS_MAX: usize = 4096;

/// The extents that start in one mebibyte of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Window {
    pub(crate) ino: Ino,
    pub(super) start: u64,
}

impl Window {
    pub(crate) fn at(ino: Ino, offset: u64) -> Window {
        Window { ino, start: offset.saturating_sub(offset % WINDOW_BYTES) }
    }
}

pub(crate) fn copied(start: u64, &Extent { length, index, offset }: &Extent) -> CopiedExtent {
    CopiedExtent { start, length, index, offset }
}

/// Pack extents of one file into commands. No extent is split between two commands, because the first would leave the
/// old body partly dead, and so fragmented.
pub(crate) fn commands(ino: Ino, extents: impl IntoIterator<Item = CopiedExtent>) -> Vec<Rewrite> {
    let mut rewrites = Vec::<Rewrite>::new();
    // The bytes of the last command, including the extent that is being added.
    let mut bytes = 0_usize;
    for extent in extents {
        bytes = bytes.saturating_add(extent.length as usize);
        match rewrites.last_mut() {
            Some(last) if bytes <= BODY_BYTES_MAX && last.extents.len() < REWRITE_EXTENTS_MAX => {
                last.extents.push(extent)
            }
            _ => {
                rewrites.push(Rewrite { ino, extents: vec![extent] });
                bytes = extent.length as usize;
            }
        }
    }
    rewrites
}
