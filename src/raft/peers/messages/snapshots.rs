//! The headers of the messages that carry a whole state: a Raft snapshot that the leader sends, or the state that a
//! node fetches from a peer.

use crate::base::payload::{StoredMeta, StoredVote};
use serde::{Deserialize, Serialize};

/// The first message of the transfer of a snapshot.
#[derive(Serialize, Deserialize)]
pub struct SnapshotBegin {
    /// Identifies this transfer among those of the sender's process.
    pub transfer: u64,
    pub vote: StoredVote,
    pub meta: StoredMeta,
}

/// The header of a message whose body contains items of a snapshot.
#[derive(Serialize, Deserialize)]
pub struct SnapshotItems {
    pub transfer: u64,
    /// Counts these messages within the transfer, from 0.
    pub sequence: u64,
}

/// The progress of the receiver of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The install is in progress. `bodies_fetched` is part of the format, but no release reads it.
    Working {
        bodies_fetched: u64,
    },
    /// The transfer is over, and this is the receiver's vote. If it is higher than the sender's, nothing was installed.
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
