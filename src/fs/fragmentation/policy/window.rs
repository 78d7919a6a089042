//! The units of defragmentation: windows and rewrites.
//!
//! Each write makes an extent, which points into the *body* (the data) of the write's log entry. Many small writes thus
//! leave many extents. And a body keeps all its disk space while any extent points into it, even if its other bytes are
//! *dead*: no longer used by any file. A *rewrite* is the command that mends both, by copying some extents into one new
//! body. A body has at most one mebibyte, and a file is examined in *windows* of that size. [`policy`](super) decides
//! which extents of a window are worth a rewrite.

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
    /// The window of an extent that starts at this offset.
    pub(crate) fn at(ino: Ino, offset: u64) -> Window {
        Window { ino, start: offset.saturating_sub(offset % WINDOW_BYTES) }
    }
}

/// An extent that begins at the file offset `start`, in the form in which a rewrite names it. Its data is at `offset`
/// in the body of the log entry `index`.
pub(crate) fn copied(start: u64, &Extent { length, index, offset }: &Extent) -> CopiedExtent {
    CopiedExtent { start, length, index, offset }
}

/// Pack extents of one file into as many commands as their number and their bytes need. No extent is split between two
/// commands, because the first command would leave the old body partly dead, and so fragmented.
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
