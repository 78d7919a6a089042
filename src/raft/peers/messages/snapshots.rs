//! The headers of the messages that carry a whole state: a Raft snapshot that the leader sends, or the state that a
//! node fetches from a peer.
//!
//! The leader's transfer of a snapshot consists of one [`SnapshotBegin`], any number of [`SnapshotItems`], and a
//! message that marks the end. The leader then polls until the snapshot is installed.

use crate::base::payload::{StoredMeta, StoredVote};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub struct SnapshotBegin {
    /// Identifies this transfer among those of the sender's process.
    pub transfer: u64,
    /// By this vote, the receiver recognizes a deposed leader.
    pub vote: StoredVote,
    pub meta: StoredMeta,
}

#[derive(Serialize, Deserialize)]
pub struct SnapshotItems {
    pub transfer: u64,
    /// Counts these messages within the transfer, from 0.
    pub sequence: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// `bodies_fetched` is part of the format, but no release reads it.
    Working {
        bodies_fetched: u64,
    },
    /// The transfer is over: the receiver has installed the snapshot, or does not need it. `vote` is the receiver's. If
    /// that is higher than the sender's vote, the sender has been deposed, and nothing was installed.
    Installed {
        vote: StoredVote,
    },
    Failed {
        why: String,
    },
}

/// The header of a response to [`FETCH_STATE`](super::FETCH_STATE).
#[derive(Serialize, Deserialize)]
pub struct FetchedState {
    pub meta: StoredMeta,
    /// There are no more items.
    pub ended: bool,
}
