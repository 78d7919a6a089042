//! Records of write-behind changes that may be lost.
//!
//! For example, a machine loses power while its mount has queued changes. The session ends without returning its
//! delegation, and the cluster records a [`Loss`], so that operators learn which files may lack changes.

use super::reply::Refusal;
use super::types::{Ino, SessionId, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A delegation that its holder has not returned. Changes that the holder had queued are lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub session: SessionId,
    /// The label of the session, which names the machine and the mount point.
    pub label: String,
    pub time: Timestamp,
    pub cause: LossCause,
    /// The first few of the topmost borrowed files and directories: those whose own directory is not borrowed.
    pub paths: Vec<Bytes>,
    /// How many further such paths there are.
    pub more_paths: u32,
    /// At most so many changes are lost. `None`: the holder has not reported a number, and may have had no changes.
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
