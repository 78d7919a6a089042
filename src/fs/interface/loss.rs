//! Records of write-behind changes that may be lost.
//!
//! With write-behind, a mount keeps changes in its memory, and sends them later. For that, the cluster gives the mount
//! a *delegation*: the sole right to change some inodes. The mount is the *holder* of the delegation, and has
//! *borrowed* these inodes.
//!
//! If the holder's machine loses power, for example, its session ends before it has returned the delegation. The
//! cluster then records a [`Loss`], so that operators learn which files may lack changes.

use super::reply::Refusal;
use super::types::{Ino, SessionId, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A delegation that its holder has not returned. Any changes that the holder had queued are lost, or with
/// [`LossCause::Silent`], are at risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub session: SessionId,
    /// The label of the session, which names the machine and the mount point.
    pub label: String,
    pub time: Timestamp,
    pub cause: LossCause,
    /// The paths of the first few borrowed files and directories. An inode is left out if its directory is borrowed
    /// too.
    pub paths: Vec<Bytes>,
    /// How many further such paths there are.
    pub more_paths: u32,
    /// At most so many changes are lost, as the holder has reported afterwards. `None`: the holder has not reported a
    /// number, so it is unknown whether any changes are lost.
    pub changes: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCause {
    /// The holder is silent, but its session lives: nothing is lost if the holder returns in time.
    Silent,
    SessionEnded,
    /// The cluster has refused a queued change. A holder may queue only changes that will succeed, so this shows a
    /// defect in the holder.
    Refused(Defect),
}

/// Why a queued change was refused. In the messages, "it" is the change, and "its entry" is the log entry that contains
/// the change, usually with others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Defect {
    #[error("its entry has too many changes")]
    TooManyChanges,
    #[error("such a command cannot be queued")]
    Command,
    #[error("inode {} is not delegated", .0.0)]
    NotHeld(Ino),
    #[error("its time is invalid, ahead of the leader's clock, or before the last change")]
    Time,
    /// The holder numbers its new inodes itself, from a range that the cluster has reserved for it. Each new inode must
    /// get the next number of that range.
    #[error("it does not use the next number for a new inode")]
    Number,
    /// One entry may change the contents of only one file. The index of the entry becomes the version of that file, and
    /// no two files may have the same version.
    #[error("its entry changes the contents of two files")]
    SecondFile,
    #[error("it has failed: {0}")]
    Failed(Refusal),
}
