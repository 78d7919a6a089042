//! What a tar archive contains, apart from how it is encoded.

use super::header::BLOCK_BYTES;
use bytes::Bytes;
use keelfs_fs::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The version of the layout of backups that this build writes, and the newest that it reads.
pub const FORMAT: u32 = 2;
/// How the comment with the [`Start`] of a backup begins.
pub const START: &str = "keelfs backup ";
/// How the comment with the [`End`] of a backup begins.
pub const END: &str = "keelfs end ";
/// How the comment begins that lists where a file with holes has data. The offset and the length of each range follow,
/// separated by commas. Without it, a restore would write the zeros that fill the [whole blocks](Content::blocks) as
/// data.
pub const PIECES: &str = "keelfs data ";
/// The key of the record for an extended attribute is this prefix and the name.
pub const XATTR: &str = "SCHILY.xattr.";

pub type Result<T> = std::result::Result<T, String>;
pub const DAMAGED: &str = "it is damaged";

/// The first thing in a backup, which says which backup this is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    pub format: u32,
    pub cluster: Uuid,
    /// The directory that was saved, from the root of the whole tree, with escaped bytes as in `\xff`.
    pub path: String,
    /// The last log entry that the archive reflects.
    pub entry: u64,
    /// Set in an increment, which contains only the changes of the log entries after `since`, up to `entry`.
    pub since: Option<u64>,
    /// Whether a snapshot was saved. Such a backup lacks the ephemeral files. Earlier releases ignore this field, and
    /// the fields below.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_snapshot: bool,
    /// Whether that snapshot has the files that expire, as all have since format 19 of the state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub snapshot_has_expiring: bool,
    /// Whether the disk of a stopped node was saved. No increment can follow such a backup: it may reflect log entries
    /// that the cluster has never committed, and the changes after `entry` would not undo these.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_disk: bool,
    /// The schedules by which the cluster takes snapshots, if the whole tree was saved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<SavedSchedule>,
}

impl Start {
    pub fn lacks_expiring(&self) -> bool {
        self.of_snapshot && !self.snapshot_has_expiring
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSchedule {
    pub name: String,
    pub every_ns: u64,
    pub keep: u32,
}

/// The last thing in a backup, which proves that the backup is complete and intact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub members: u64,
    /// The XXH3-128 of all earlier bytes, in hexadecimal.
    pub checksum: String,
}

/// One name in the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Valid names with `/` between them. The directory that was saved has the empty path.
    pub path: Vec<u8>,
    pub kind: MemberKind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub atime: Timestamp,
    pub mtime: Timestamp,
    pub xattrs: Vec<(Bytes, Bytes)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberKind {
    /// Its data follows in the archive.
    File(Content),
    /// In an increment, `names` lists all entries of the directory, so that a restore can delete the others. In other
    /// archives, it is `None`.
    Directory {
        names: Option<Vec<ListedName>>,
    },
    Symlink {
        target: Vec<u8>,
    },
    Fifo,
    CharDevice {
        rdev: u32,
    },
    BlockDevice {
        rdev: u32,
    },
    /// A hard link: another name of the earlier member with the path `to`.
    Link {
        to: Vec<u8>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedName {
    pub name: Vec<u8>,
    pub is_directory: bool,
}

/// The size of a file, and where its holes are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    pub size: u64,
    /// Where the data is; `None`: there are no holes.
    pub segments: Option<Vec<Segment>>,
}

/// A range of bytes in a file. It has nothing to do with the segments of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    pub offset: u64,
    pub length: u64,
}

impl Segment {
    pub fn end(self) -> u64 {
        self.offset + self.length
    }
}

impl Content {
    /// Where the data is, in order.
    pub fn data(&self) -> Vec<Segment> {
        match &self.segments {
            Some(segments) => segments.clone(),
            None if self.size == 0 => Vec::new(),
            None => vec![Segment { offset: 0, length: self.size }],
        }
    }

    /// The ranges of the file that a backup stores. GNU tar expects each range to begin a new block, so the data at
    /// 600..700 is stored as 512..1024. No range extends beyond the end of the file. Ranges that touch or overlap are
    /// joined.
    pub fn blocks(&self) -> Vec<Segment> {
        let mut blocks: Vec<Segment> = Vec::new();
        for data in self.data() {
            let offset = data.offset - data.offset % BLOCK_BYTES as u64;
            let end = data.end().next_multiple_of(BLOCK_BYTES as u64).min(self.size);
            match blocks.last_mut().filter(|last| last.end() >= offset) {
                Some(last) => last.length = end - last.offset,
                None => blocks.push(Segment { offset, length: end - offset }),
            }
        }
        blocks
    }
}
