//! The headers of the messages that carry a whole state: a Raft snapshot that the leader sends, or the state that a
//! node fetches from a peer.
//!
//! A state may be too large for one message, so it is split into *items*, which travel in the bodies of the messages.
//! The leader's *transfer* of a snapshot consists of one [`SnapshotBegin`], any number of [`SnapshotItems`], and a
//! message that marks the end. The leader then polls until the snapshot is installed. Each response is a [`Progress`].

use crate::base::payload::{StoredMeta, StoredVote};
use serde::{Deserialize, Serialize};

/// The first message of the transfer of a snapshot.
#[derive(Serialize, Deserialize)]
pub struct SnapshotBegin {
    /// Identifies this transfer among those of the sender's process.
    pub transfer: u64,
    /// The sender's term and node id, by which the receiver recognizes a deposed leader.
    pub vote: StoredVote,
    /// The last entry and the membership of the snapshot.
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
    /// The last entry and the membership of the fetched state.
    pub meta: StoredMeta,
    /// There are no more items.
    pub ended: bool,
}
