//! What the tests of several files share.

use keelfs_fs::{Attributes, FileKind, Ino, LogIndex, Timestamp};

/// The attributes of an empty file of root.
pub fn attributes() -> Attributes {
    let time = Timestamp::default();
    Attributes {
        ino: Ino(2),
        kind: FileKind::File,
        mode: 0o644,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        size: 0,
        allocated: 0,
        atime: time,
        mtime: time,
        ctime: time,
        btime: time,
        version: LogIndex(1),
        change: LogIndex(1),
    }
}
