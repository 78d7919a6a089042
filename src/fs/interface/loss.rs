//! Records of write-behind changes that may be lost, so that operators learn which files may lack changes.

use super::reply::Refusal;
use super::types::{Ino, SessionId, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A delegation that its borrower has not returned.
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
    /// At most so many changes are lost, as the borrower has reported afterwards. `None`: it is unknown whether any are
    /// lost.
    pub changes: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCause {
    /// The session still lives: nothing is lost if the borrower returns in time.
    Silent,
    SessionEnded,
    /// The cluster has refused a queued change, which shows a defect in the borrower.
    Refused(Defect),
}

/// Why a queued change was refused. In the messages, "it" is the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Defect {
    #[error("its entry has too many changes")]
    TooManyChanges,
    #[error("such a command cannot be queued")]
    Command,
    #[error("inode {} is not delegated", .0.0)]
    NotHeld(Ino),
    #[error("its time is invalid, ahead of the leader's wall clock, or before the last change")]
    Time,
    #[error("it does not use the next number for a new inode")]
    Number,
    #[error("its entry changes the contents of two files")]
    SecondFile,
    #[error("it has failed: {0}")]
    Failed(Refusal),
}
