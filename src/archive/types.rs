//! What an archive contains.

use super::header::BLOCK_BYTES;
use bytes::Bytes;
use keelfs_fs::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The format that this build writes, and the newest that it reads.
pub const FORMAT: u32 = 2;
/// How comments begin.
pub const START: &str = "keelfs backup ";
pub const END: &str = "keelfs end ";
/// Of a file whose holes are not whole blocks: the offset and the length of each piece of data, separated by commas.
pub const PIECES: &str = "keelfs data ";
pub const XATTR: &str = "SCHILY.xattr.";

/// Why an archive cannot be read.
pub type Result<T> = std::result::Result<T, String>;
pub const DAMAGED: &str = "it is damaged";

/// Which backup this is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    pub format: u32,
    pub cluster: Uuid,
    /// The directory that was saved, from the root of the whole tree, with escaped bytes as in `\xff`.
    pub path: String,
    /// The last log entry that the archive reflects.
    pub entry: u64,
    /// The archive contains only what later entries have changed.
    pub since: Option<u64>,
    /// It is of a snapshot, and so lacks the files that expire. Earlier releases ignore this field, and the later ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_snapshot: bool,
    /// It is of a stopped node, whose last entries the cluster may never have committed. So it has no increments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_disk: bool,
    /// Those of the cluster, if the whole tree was saved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<SavedSchedule>,
}

/// A schedule of snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSchedule {
    pub name: String,
    pub every_ns: u64,
    pub keep: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub members: u64,
    /// XXH3-128, in hexadecimal.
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
    /// The data follows.
    File(Content),
    /// In an increment, `names` lists all entries of the directory.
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
    /// Another name of an earlier member.
    Link {
        to: Vec<u8>,
    },
}

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedName {
    pub name: Vec<u8>,
    pub is_directory: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    pub size: u64,
    /// Where the data is; `None`: there are no holes.
    pub segments: Option<Vec<Segment>>,
}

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
        let whole =
            || Some(Segment { offset: 0, length: self.size }).filter(|all| all.length > 0).into_iter().collect();
        self.segments.clone().unwrap_or_else(whole)
    }

    /// The parts of the file that a backup contains: the blocks with data. GNU tar begins a new block for each part.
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
