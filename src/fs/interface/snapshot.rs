//! Snapshots of the tree, as plain data.
//!
//! The *live tree* is the tree that programs change. An inode in a snapshot has an inode number of its own, so that
//! queries, reads, caches and copies need no parameter for the snapshot:
//!
//! ```text
//! bit 60   bits 42 to 59                bits 0 to 41
//! 1        the number of the snapshot   the number of the inode in the live tree
//! ```
//!
//! So a cluster takes no more snapshots once it has created 2⁴² inodes.

use super::types::{Attributes, ClusterTime, FileKind, Ino, LogIndex, Name, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub const SNAPSHOTS_FORMAT: u32 = 10;
/// Mounts show the snapshots of a directory under this name.
pub const SNAPSHOTS_NAME: &[u8] = b".snapshots";

const IN_SNAPSHOT: u64 = 1 << 60;
const INODE_BITS: u32 = 42;
pub(crate) const INODE_MASK: u64 = (1 << INODE_BITS) - 1;
/// The highest number of a snapshot; after it, the numbers begin again at 0.
pub(crate) const NUMBER_MASK: u32 = (1 << 18) - 1;

impl Ino {
    /// A number that no inode has. Every answer about snapshots depends on it, and every snapshot command touches it.
    pub(crate) const SNAPSHOTS: Ino = Ino(0);

    pub fn in_snapshot(self, number: u32) -> Ino {
        Ino(IN_SNAPSHOT | u64::from(number) << INODE_BITS | self.0)
    }

    /// `None` for an inode of the live tree.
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

/// A client may send these commands only as root.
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
/// Comparing the trees is slow, and in the state machine it would make all writers wait. So the leader
/// [decides](crate::State::fill_verdict) before it proposes the command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    #[default]
    Fits,
    /// Only releases up to 0.11.0 give this verdict: the snapshot fits after the scheduled snapshots up to this log
    /// index are deleted.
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

/// A record that an earlier release has deleted scheduled snapshots early, for lack of memory or disk space.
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
    /// Why the schedule's last attempt to take a snapshot has failed.
    pub failure: Option<Shortage>,
}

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

/// One page of the names of the inodes that differ between two trees, in the order of the inodes' numbers.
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
    /// The name is from the new tree.
    pub is_new: bool,
    /// `ino` and `parent` are numbers of the live tree, even for a name in a snapshot.
    pub ino: Ino,
    pub parent: Ino,
    pub path: Bytes,
    pub kind: FileKind,
    /// A hash that is equal for an inode and its restored copy. The hash of a directory does not depend on its entries.
    pub fingerprint: u128,
}
