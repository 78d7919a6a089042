//! Where in a file a request reads or writes.

use crate::files::overlay::{Overlay, PendingWrite};
use keelfs_fs::Ino;
use std::sync::Arc;

/// A position in a file.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub ino: Ino,
    pub offset: u64,
}

/// Where a write goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAt {
    /// An ordinary write, at this offset.
    At(u64),
    /// An append. The kernel's offset is not used, because another mount may have changed the size of the file.
    End,
    /// A *write-back*: the kernel saves pages of a mapping, which begin at this offset.
    Pages(u64),
}

impl WriteAt {
    /// Where a write request of the kernel goes. `is_write_back`: it contains pages of a mapping. Those belong at their
    /// offset even if the file is open with `O_APPEND`.
    pub fn of(offset: u64, open_flags: i32, is_write_back: bool) -> WriteAt {
        if is_write_back {
            WriteAt::Pages(offset)
        } else if open_flags & libc::O_APPEND != 0 {
            WriteAt::End
        } else {
            WriteAt::At(offset)
        }
    }

    /// Put the write into the file's queue in the [overlay](crate::files::overlay), so that a write and a write-back
    /// that overlap are sent one after the other. Must be called in the order in which the requests have arrived.
    pub fn register(self, overlay: &Arc<Overlay>, ino: Ino, length: usize) -> PendingWrite {
        let range = |offset: u64| offset..offset.saturating_add(length as u64);
        match self {
            WriteAt::At(offset) => overlay.write_arrived(ino, Some(range(offset))),
            // The range of an append is not known yet, so it counts as overlapping every page.
            WriteAt::End => overlay.write_arrived(ino, None),
            WriteAt::Pages(offset) => overlay.write_back_arrived(ino, range(offset)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_pages_are_never_appended() {
        assert_eq!(WriteAt::of(9, libc::O_APPEND | libc::O_WRONLY, false), WriteAt::End);
        assert_eq!(WriteAt::of(9, libc::O_APPEND | libc::O_WRONLY, true), WriteAt::Pages(9));
        assert_eq!(WriteAt::of(9, libc::O_WRONLY, false), WriteAt::At(9));
    }
}
