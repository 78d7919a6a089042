//! What front ends get instead of a result, and what they ask about the disks.

use keelfs_fs::Refusal;
use keelfs_raft::TryError;
use serde::{Deserialize, Serialize};

/// Why a call returned no result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The state machine refused the command or query. The refusal is the same on all nodes.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No majority within the time. A command was not proposed and will not be executed.
    #[error("no majority answered in time: nothing was changed")]
    NoMajority,
    /// The command may have been executed, or may still be.
    #[error("no answer in time: whether the change was made is unknown")]
    Unknown,
    /// The data exists, but no node could read it intact.
    #[error("cannot read stored data: {0}")]
    Damaged(String),
    /// The node of this process has stopped or is stopping.
    #[error("keelfs has stopped: {0}")]
    Stopped(String),
    /// The cluster works, but a client that writes behind has not returned an inode. A command will not be executed.
    #[error("a mount that writes behind has borrowed it, and has not returned it in time: nothing was changed")]
    Borrowed,
}

/// The result of one try at one node: a refusal of the state machine is also an answer.
pub(super) type Tried<T> = Result<Result<T, Refusal>, TryError>;

/// How much the cluster can store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub total_bytes: u64,
    pub free_bytes: u64,
}
