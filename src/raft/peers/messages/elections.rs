//! The headers of the messages for votes, and for a transfer of leadership.
//!
//! These [messages](super) consist of a header alone. They carry openraft's requests and responses in types of our own.
//! As in openraft, a *vote* is a term together with the node that is voted for in that term. So a candidate and a
//! leader each identify themselves by their vote.

use crate::base::payload::StoredVote;
use keelfs_log::EntryId;
use serde::{Deserialize, Serialize};

/// Raft's RequestVote request.
#[derive(Serialize, Deserialize)]
pub struct VoteRequest {
    /// The candidate's term and id.
    pub vote: StoredVote,
    /// The last entry in the candidate's log.
    pub last: Option<EntryId>,
    /// The leader has transferred leadership to the sender. So voters may vote at once, although they have recently
    /// heard from that leader.
    pub transfer: bool,
}

/// The response to a [`VoteRequest`], with the voter's own vote and last entry. From a higher vote, a refused candidate
/// learns of a newer term or leader.
#[derive(Serialize, Deserialize)]
pub struct VoteAnswer {
    pub vote: StoredVote,
    pub last: Option<EntryId>,
    pub granted: bool,
}

/// The leader `from`, whose log ends with `last`, transfers leadership to the node `to`.
#[derive(Serialize, Deserialize)]
pub struct Transfer {
    pub from: StoredVote,
    pub to: u64,
    pub last: Option<EntryId>,
}

/// The response to a [`Transfer`]. Earlier releases define further variants, which say why a transfer is refused, so
/// the type remains an enum. This release fails to decode those variants, and treats that like any other failed
/// request.
#[derive(Serialize, Deserialize)]
pub enum Transferred {
    Accepted,
}
