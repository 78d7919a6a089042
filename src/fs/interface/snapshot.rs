//! Snapshots of the tree, as plain data.
//!
//! Decision: an inode in a snapshot has a number of its own, which contains the snapshot's. So all queries, reads,
//! caches and copies work there unchanged. Cost: a cluster that has created 2⁴² inodes takes no more snapshots.

use super::types::{Attributes, ClusterTime, FileKind, Ino, LogIndex, Name, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first format of the state that has snapshots.
pub const SNAPSHOTS_FORMAT: u32 = 10;
/// Mounts show the snapshots of a directory under this name.
pub const SNAPSHOTS_NAME: &[u8] = b".snapshots";

const IN_SNAPSHOT: u64 = 1 << 60;
const INODE_BITS: u32 = 42;
pub(crate) const INODE_MASK: u64 = (1 << INODE_BITS) - 1;
/// The numbers of snapshots begin again at 0 after this one.
pub(crate) const NUMBER_MASK: u32 = (1 << 18) - 1;

impl Ino {
    /// No inode. All answers about snapshots depend on it, and all their commands touch it.
    pub(crate) const SNAPSHOTS: Ino = Ino(0);

    pub(crate) fn in_snapshot(self, number: u32) -> Ino {
        Ino(IN_SNAPSHOT | u64::from(number) << INODE_BITS | self.0)
    }

    /// The number of the snapshot that this inode is in.
    pub fn snapshot(self) -> Option<u32> {
        (self.0 / IN_SNAPSHOT == 1).then_some((self.0 >> INODE_BITS) as u32 & NUMBER_MASK)
    }

    /// The number that it has, or had, in the live tree.
    pub fn live(self) -> Ino {
        self.snapshot().map_or(self, |_| Ino(self.0 & INODE_MASK))
    }
}

/// Whether a snapshot or a schedule may have this name. It needs no escapes in tables and in the labels of metrics.
pub fn is_snapshot_name(name: &Name) -> bool {
    let is_plain = |c: char| !c.is_control() && !matches!(c, '"' | '\\');
    let is_valid = |text: &str| text.chars().all(is_plain) && !text.starts_with(['-', ' ']) && !text.ends_with(' ');
    str::from_utf8(name.as_bytes()).is_ok_and(is_valid)
}

/// Of clients, only root may send these.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotCommand {
    /// The reply is `Committed`.
    Create {
        name: Name,
        verdict: Verdict,
    },
    Delete {
        name: Name,
    },
    /// Add or change a schedule. A new one is due at once.
    Schedule {
        name: Name,
        every_ns: u64,
        keep: u32,
    },
    /// Its snapshots stay.
    Unschedule {
        name: Name,
    },
    SetMemoryLimit {
        bytes: u64,
    },
    /// Proposed by the leader. Has no effect unless the schedule is due.
    RunSchedule {
        schedule: Name,
        name: Name,
        verdict: Verdict,
    },
    /// Proposed by the leader while the disks are full: delete the scheduled snapshots up to this one, except the newest
    /// of each schedule.
    GiveUp {
        through: LogIndex,
    },
}

/// Whether another snapshot fits into the memory and on the disks. The leader [fills it in](crate::State::fill_verdict):
/// the answer needs a comparison of trees, for which all writers would wait if the entry made it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    #[default]
    Fits,
    /// It fits without the scheduled snapshots up to this one, except the newest of each other schedule.
    FitsWithout(LogIndex),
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

/// The cluster has deleted scheduled snapshots that their schedules would have kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyDeletion {
    pub time: Timestamp,
    pub shortage: Shortage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub every_ns: u64,
    pub keep: u32,
    pub next: ClusterTime,
    /// Why its last run has failed, or why its snapshots were given up since.
    pub failure: Option<Shortage>,
}

/// A snapshot, and one directory in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotEntry {
    pub name: Name,
    /// The entry that has created it.
    pub index: LogIndex,
    pub time: Timestamp,
    pub schedule: Option<Name>,
    pub directory: Attributes,
}

/// What a snapshot has, and neither the newer ones nor the live tree.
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

/// Some names of the inodes that differ between two trees, in the order of these inodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Differences {
    pub names: Vec<DifferingName>,
    /// The inode with which the list continues, and how many of its names are done. `None`: it is complete.
    pub next: Option<(Ino, u32)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferingName {
    /// It is in the second tree.
    pub is_new: bool,
    /// The numbers are those of the live tree.
    pub ino: Ino,
    pub parent: Ino,
    pub path: Bytes,
    pub kind: FileKind,
    /// Equal for an inode and its restored copy. That of a directory does not depend on its entries.
    pub fingerprint: u128,
}
