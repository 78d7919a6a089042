//! Where in a file a request reads or writes.

use crate::files::overlay::{Overlay, PendingWrite};
use keelfs_fs::Ino;
use std::sync::Arc;

#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub ino: Ino,
    pub offset: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAt {
    At(u64),
    /// An append.
    End,
    /// A write-back.
    Pages(u64),
}

impl WriteAt {
    /// Pages of a mapping belong at their offset even if the file is open with `O_APPEND`.
    pub fn of(offset: u64, open_flags: i32, is_write_back: bool) -> WriteAt {
        if is_write_back {
            WriteAt::Pages(offset)
        } else if open_flags & libc::O_APPEND != 0 {
            WriteAt::End
        } else {
            WriteAt::At(offset)
        }
    }

    /// Put the write into the file's queue in the [overlay](crate::files::overlay). Must be called in the order in
    /// which the requests have arrived.
    pub fn register(self, overlay: &Arc<Overlay>, ino: Ino, length: usize) -> PendingWrite {
        let range = |offset: u64| offset..offset.saturating_add(length as u64);
        match self {
            WriteAt::At(offset) => overlay.write_arrived(ino, Some(range(offset))),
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
