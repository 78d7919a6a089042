//! Snapshots of the tree, as plain data.
//!
//! The *live tree* is the tree that programs change, as opposed to its snapshots. An inode in a snapshot has an inode
//! number of its own, so that queries, reads, caches and copies need no parameter for the snapshot. That inode number
//! has these bits:
//!
//! ```text
//! bit 60   bits 42 to 59                bits 0 to 41
//! 1        the number of the snapshot   the number of the inode in the live tree
//! ```
//!
//! Only 42 bits remain for the inode. So a cluster takes no more snapshots once it has created 2⁴² inodes.

use super::types::{Attributes, ClusterTime, FileKind, Ino, LogIndex, Name, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first format of the state that has snapshots.
pub const SNAPSHOTS_FORMAT: u32 = 10;
/// Mounts show the snapshots of a directory under this name.
pub const SNAPSHOTS_NAME: &[u8] = b".snapshots";

/// The bit that marks the number of an inode in a snapshot.
const IN_SNAPSHOT: u64 = 1 << 60;
const INODE_BITS: u32 = 42;
pub(crate) const INODE_MASK: u64 = (1 << INODE_BITS) - 1;
/// The 18 bits of a snapshot's number. This is also the highest such number; after it, the numbers begin again at 0.
pub(crate) const NUMBER_MASK: u32 = (1 << 18) - 1;

impl Ino {
    /// A number that no inode has. For caches, it stands for the set of all snapshots: a cached answer about snapshots
    /// depends on this number, and every snapshot command touches the number, and so invalidates these answers.
    pub(crate) const SNAPSHOTS: Ino = Ino(0);

    /// The inode number that this inode of the live tree has in the snapshot `number`.
    pub fn in_snapshot(self, number: u32) -> Ino {
        Ino(IN_SNAPSHOT | u64::from(number) << INODE_BITS | self.0)
    }

    /// The number of the snapshot that this inode is in. `None` for an inode of the live tree.
    pub fn snapshot(self) -> Option<u32> {
        let marker_and_higher_bits = self.0 & !(INODE_MASK | u64::from(NUMBER_MASK) << INODE_BITS);
        let is_in_snapshot = marker_and_higher_bits == IN_SNAPSHOT;
        let number = (self.0 >> INODE_BITS) as u32 & NUMBER_MASK;
        is_in_snapshot.then_some(number)
    }

    /// The number that this inode has, or had, in the live tree.
    pub fn live(self) -> Ino {
        if self.snapshot().is_some() { Ino(self.0 & INODE_MASK) } else { self }
    }
}

/// Whether a snapshot or a schedule may have this name. A valid name needs no escapes in tables and in the labels of
/// metrics.
pub fn is_snapshot_name(name: &Name) -> bool {
    let is_plain = |c: char| !c.is_control() && !matches!(c, '"' | '\\');
    let is_valid = |text: &str| text.chars().all(is_plain) && !text.starts_with(['-', ' ']) && !text.ends_with(' ');
    str::from_utf8(name.as_bytes()).is_ok_and(is_valid)
}

/// A change of the snapshots or their schedules. A client may send these commands only as root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotCommand {
    /// Take a snapshot. The reply is `Committed`.
    Create {
        name: Name,
        verdict: Verdict,
    },
    Delete {
        name: Name,
    },
    /// Add or change a schedule, which takes a snapshot every `every_ns` and keeps the newest `keep`. A new schedule is
    /// due at once.
    Schedule {
        name: Name,
        every_ns: u64,
        keep: u32,
    },
    /// Remove a schedule. Its snapshots stay.
    Unschedule {
        name: Name,
    },
    SetMemoryLimit {
        bytes: u64,
    },
    /// Proposed by the leader: take the next snapshot of a schedule. Has no effect unless the schedule is due.
    RunSchedule {
        schedule: Name,
        name: Name,
        verdict: Verdict,
    },
    /// Only releases up to 0.11.0 propose this, on full disks: delete the scheduled snapshots that were taken up to the
    /// log index `through`. The newest snapshot of each schedule stays.
    GiveUp {
        through: LogIndex,
    },
}

/// Whether another snapshot fits into the memory and on the disks.
///
/// To decide that, the trees of the snapshots must be compared, which is slow. If the state machine did so while it
/// applies the entry, all writers would wait. So the leader decides before it proposes the command, and
/// [puts its verdict](crate::State::fill_verdict) into the command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    #[default]
    Fits,
    /// Only releases up to 0.11.0 give this verdict: the snapshot fits after the scheduled snapshots up to this log
    /// index are deleted.
    FitsWithout(LogIndex),
    /// The snapshot does not fit.
    Lacks(Shortage),
}

/// Why there can be no further snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Shortage {
    #[error("there are too many snapshots")]
    Count,
    #[error("the snapshots have reached their limit of memory")]
    Memory,
    #[error("the disks are full")]
    Disks,
}

/// A record that an earlier release has deleted scheduled snapshots early, for lack of memory or disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyDeletion {
    pub time: Timestamp,
    pub shortage: Shortage,
}

/// A rule by which the cluster takes snapshots at intervals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub every_ns: u64,
    /// How many snapshots of this schedule are kept.
    pub keep: u32,
    /// When the next snapshot is due.
    pub next: ClusterTime,
    /// Why the schedule's last attempt to take a snapshot has failed.
    pub failure: Option<Shortage>,
}

/// One item in the list of a directory's snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotEntry {
    pub name: Name,
    /// The entry that has taken the snapshot.
    pub index: LogIndex,
    pub time: Timestamp,
    /// The schedule that has taken the snapshot. `None`: a client has taken it.
    pub schedule: Option<Name>,
    /// The attributes of the directory in this snapshot.
    pub directory: Attributes,
}

/// The size of the data that a snapshot contains, but that no newer snapshot and not the live tree contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotSize {
    pub disk_bytes: u64,
    pub memory_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotSettings {
    pub schedules: Vec<(Name, Schedule)>,
    pub memory_bytes_max: u64,
}

/// One page of the comparison of two trees: the names of the inodes that differ, in the order of the inodes' numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Differences {
    pub names: Vec<DifferingName>,
    /// The inode with which the next page begins, and how many of its names are listed already. `None`: this is the
    /// last page.
    pub next: Option<(Ino, u32)>,
}

/// One name, in one of the two trees, of an inode that differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferingName {
    /// Which tree this name is from: `true` for the new tree, `false` for the old one.
    pub is_new: bool,
    /// `ino` and `parent` are numbers of the live tree, even for a name in a snapshot.
    pub ino: Ino,
    pub parent: Ino,
    pub path: Bytes,
    pub kind: FileKind,
    /// A hash that is equal for an inode and its restored copy. The hash of a directory does not depend on its entries.
    pub fingerprint: u128,
}
