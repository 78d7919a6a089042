//! What the cluster knows of changes that a client had queued, and has never sent.

use super::reply::Refusal;
use super::types::{Ino, SessionId, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A delegation that its holder has not returned. Changes that the holder had queued are lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub session: SessionId,
    /// That of the session. It names the machine and the mount point.
    pub label: String,
    pub time: Timestamp,
    pub cause: LossCause,
    /// The first of the borrowed files and directories that are not in a borrowed directory, and how many more there are.
    pub paths: Vec<Bytes>,
    pub more_paths: u32,
    /// The most changes that are lost. `None`: the holder has not reported, so it may have had none.
    pub changes: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCause {
    /// The holder is silent, but its session lives: nothing is lost if the holder returns in time.
    Silent,
    SessionEnded,
    /// The cluster has refused a queued change, which is a defect of the holder.
    Refused(Defect),
}

/// Why a queued change was refused.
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
    #[error("it does not use the next number for a new inode")]
    Number,
    #[error("its entry changes the contents of two files")]
    SecondFile,
    #[error("it has failed: {0}")]
    Failed(Refusal),
}
