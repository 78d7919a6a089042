//! The headers of the messages for votes, and for a transfer of leadership.
//!
//! As in openraft, a *vote* is a term together with the node that is voted for in that term. So a candidate and a
//! leader each identify themselves by their vote.

use crate::base::payload::StoredVote;
use keelfs_log::EntryId;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub struct VoteRequest {
    pub vote: StoredVote,
    pub last: Option<EntryId>,
    /// The leader has transferred leadership to the sender. So voters may vote at once, although they have recently
    /// heard from that leader.
    pub transfer: bool,
}

/// Contains the voter's own vote and last entry.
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

/// Earlier releases define further variants, which say why a transfer is refused, so the type remains an enum. This
/// release fails to decode those variants, and treats that like any other failed request.
#[derive(Serialize, Deserialize)]
pub enum Transferred {
    Accepted,
}
