//! Basic types: numbers, names, times, attributes, the state format, and broken invariants.

use keelfs_base::limits::NAME_BYTES_MAX;
use keelfs_base::timing::CLOCK_SKEW_NS_MAX;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// The newest format that this build supports. A *format* is a version of the state: it determines what a Raft snapshot
/// contains, and the rules by which entries are applied.
pub const FORMAT: u32 = 19;
/// The oldest format in which a cluster serves clients. Every release that may be a peer reads it.
pub const FORMAT_FLOOR: u32 = 18;
/// The format of a new state, and the oldest that this build supports.
pub(crate) const FORMAT_MIN: u32 = 2;

/// From this format on, the times of changes follow a wall clock that is set back. In earlier formats, the wall time
/// never falls, and rises by only a nanosecond for each change until the clock has caught up.
pub(crate) const CORRECTED_CLOCK_FORMAT: u32 = 13;
pub const WITNESSES_FORMAT: u32 = 14;
pub(crate) const TEMPORARY_FOLDERS_FORMAT: u32 = 15;
/// The first format with `ReplaceStaged` and `SetNamelessExpiry`, which `keelfs update` needs.
pub(crate) const UPDATES_FORMAT: u32 = 15;
/// The first format with folders of the form `1h unchanged`, and with `Cause::Expiry`.
pub(crate) const UNCHANGED_FORMAT: u32 = 16;

pub(crate) const NANOS_PER_SECOND: u32 = 1_000_000_000;

/// Number of an inode. Allocated in ascending order and never reused, so no generation number is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ino(pub u64);

impl Ino {
    /// The root directory (`FUSE_ROOT_ID`).
    pub const ROOT: Ino = Ino(1);
}

/// Position of an entry in the Raft log. Also the version that the entry gives to what it changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogIndex(pub u64);

/// Identifies a session: the index of the entry that opened it. 0 stands for no session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub u64);

/// Position of a request within its session, starting at 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sequence(pub u64);

/// The *cluster time*: a monotonic time in nanoseconds, only comparable with other cluster times. Only a leader
/// advances it, so it stands still while there is no leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterTime(pub u64);

/// A wall-clock time like `struct timespec`: seconds since 1970 (negative before) and nanoseconds below 10⁹.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timestamp {
    pub seconds: i64,
    pub nanos: u32,
}

impl Timestamp {
    pub fn after(self, ns: u64) -> Timestamp {
        let later = std::time::Duration::from_nanos(ns.saturating_add(self.nanos.into()));
        Timestamp { seconds: self.seconds.saturating_add_unsigned(later.as_secs()), nanos: later.subsec_nanos() }
    }

    /// Whether this time is so far ahead of `clock` that skew cannot explain it.
    pub fn is_far_ahead_of(self, clock: Timestamp) -> bool {
        self > clock.after(CLOCK_SKEW_NS_MAX)
    }
}

/// The *stamp* of a log entry: its index, and the times that the leader sets when it proposes the entry. The clocks of
/// successive leaders may disagree, so the state machine adjusts both times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub index: LogIndex,
    pub cluster: ClusterTime,
    pub wall: Timestamp,
}

/// A name in a directory: 1 to 255 bytes without `/` and NUL, and neither `.` nor `..`. Not necessarily UTF-8.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Name(NameBytes);

/// The longest name that needs no allocation. A [`Name`] then takes 24 bytes.
const SHORT_NAME_BYTES_MAX: usize = 22;

/// The length alone determines the variant, and unused bytes are zero. So the derived equality and hash are correct.
#[derive(Clone, PartialEq, Eq, Hash)]
enum NameBytes {
    Short { length: u8, bytes: [u8; SHORT_NAME_BYTES_MAX] },
    Long(Arc<[u8]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadName {
    #[error("a name cannot be empty")]
    Empty,
    #[error("a name cannot be longer than {NAME_BYTES_MAX} bytes")]
    TooLong,
    #[error("a name cannot contain '/' or NUL")]
    BadByte,
    #[error("'.' and '..' are not names")]
    Dots,
}

impl Name {
    pub fn new(bytes: &[u8]) -> Result<Name, BadName> {
        match bytes {
            [] => Err(BadName::Empty),
            _ if bytes.len() > NAME_BYTES_MAX => Err(BadName::TooLong),
            b"." | b".." => Err(BadName::Dots),
            _ if bytes.iter().any(|b| matches!(b, b'/' | 0)) => Err(BadName::BadByte),
            _ if bytes.len() > SHORT_NAME_BYTES_MAX => Ok(Name(NameBytes::Long(bytes.into()))),
            _ => {
                let padded = std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
                Ok(Name(NameBytes::Short { length: bytes.len() as u8, bytes: padded }))
            }
        }
    }

    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            NameBytes::Short { length, bytes } => bytes.get(..usize::from(*length)).unwrap_or_default(),
            NameBytes::Long(bytes) => bytes,
        }
    }
}

impl Ord for Name {
    fn cmp(&self, other: &Name) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Name) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl TryFrom<Vec<u8>> for Name {
    type Error = BadName;
    fn try_from(bytes: Vec<u8>) -> Result<Name, BadName> {
        Name::new(&bytes)
    }
}

impl From<Name> for Vec<u8> {
    fn from(name: Name) -> Vec<u8> {
        name.as_bytes().to_vec()
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_bytes())
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Name, D::Error> {
        let bytes = bytes::Bytes::deserialize(deserializer)?;
        Name::new(&bytes).map_err(D::Error::custom)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.as_bytes().escape_ascii())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_bytes().escape_ascii())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    pub parent: Ino,
    pub name: Name,
}

/// The caller's user and group. The kernel of its machine checks the access (`default_permissions`). The state machine
/// uses the credentials for the owner of new inodes, and to decide whether a change clears setuid and setgid bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    pub uid: u32,
    pub gid: u32,
}

/// Type of an inode (`S_IFMT`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FileKind {
    File,
    Directory,
    Symlink,
    Fifo,
    Socket,
    CharDevice,
    BlockDevice,
}

/// The attributes that `stat(2)` returns, and the two log indexes that keelfs adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    pub ino: Ino,
    pub kind: FileKind,
    /// Permission bits with setuid, setgid and sticky: `mode & 0o7777`.
    pub mode: u32,
    pub nlink: u32,
    pub uid: u32,
    pub gid: u32,
    pub rdev: u32,
    /// In bytes. For a symlink the length of its target; for a directory a value that grows with its entries.
    pub size: u64,
    /// Bytes of data; holes do not count.
    pub allocated: u64,
    pub atime: Timestamp,
    pub mtime: Timestamp,
    pub ctime: Timestamp,
    pub btime: Timestamp,
    /// Index of the entry that last changed the content; the content of a directory is its list of names. A rename that
    /// puts this inode in place of another one counts as such a change too.
    pub version: LogIndex,
    /// Index of the entry that last changed anything.
    pub change: LogIndex,
}

/// A violated invariant, with its number in the list at [`State`](crate::State), such as `I7`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invariant {number} is broken: {what}")]
pub struct Broken {
    pub number: &'static str,
    pub what: String,
}

pub(crate) fn ensure(number: &'static str, holds: bool, what: impl FnOnce() -> String) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(Broken { number, what: what() }) }
}

#[cfg(test)]
mod tests {
    use super::Name;

    #[test]
    fn a_name_is_what_the_kernel_would_allow() {
        for bad in [&b""[..], b".", b"..", b"a/b", b"a\0", &[b'a'; 256]] {
            assert!(Name::new(bad).is_err(), "{}", bad.escape_ascii());
            let bytes = keelfs_base::codec::encode("name", &bad.to_vec()).ok();
            assert!(keelfs_base::codec::decode::<Name>("name", &bytes.unwrap_or_default()).is_err());
        }
        for good in [&b"..."[..], b" ", b"\xff\n", &[b'a'; 255]] {
            let name = Name::new(good).ok();
            let bytes = keelfs_base::codec::encode("name", &name).unwrap_or_default();
            assert_eq!(keelfs_base::codec::decode("name", &bytes), Ok(name));
        }
    }
}
