//! The messages between nodes.
//!
//! A message has a kind, a header and a *message body*. The kinds 1 to 63 are reserved for this module. The header is a
//! format byte and a value in bincode. The message body carries bulk data, and is empty for most kinds:
//!
//! * For [`APPEND`], [`FETCH_ENTRIES`] and [`FETCH_BODIES`], it contains the bodies of log entries, one after the
//!   other. The header gives their lengths.
//! * For [`SNAPSHOT_ITEMS`] and [`FETCH_STATE`], it contains *items*: the parts of bounded size into which a state is
//!   split for a Raft snapshot. Each item follows its length (u32, little endian).
//!
//! A message travels in one frame. "Snapshot" always means a Raft snapshot here.

mod appends;
mod bodies;
mod elections;
mod fuzzing;
mod leases;
mod snapshots;

pub use appends::{AppendAnswer, Appended, DiskReport, append_message, append_request, appended, report, with_report};
pub use bodies::{FetchedBody, items, joined, pack, push_item, take, taken, unpack};
pub use elections::{Transfer, Transferred, VoteAnswer, VoteRequest};
pub use fuzzing::is_decodable;
pub use leases::{LeaseAnswer, LeaseRequest, lease_delay, with_lease_delay};
pub use snapshots::{FetchedState, Progress, SnapshotBegin, SnapshotItems};

use crate::base::payload;
use bytes::Bytes;
use keelfs_base::codec::CodecError;
use keelfs_net::Message;
use serde::{Serialize, de::DeserializeOwned};

/// Entries, or a heartbeat. Request: [`appends::Append`]. Response: [`Appended`].
pub const APPEND: u8 = 1;
/// Request: [`VoteRequest`]. Response: [`VoteAnswer`].
pub const VOTE: u8 = 2;
/// Request and response are those of [`VOTE`].
pub const PRE_VOTE: u8 = 3;
/// Transfers leadership. Request: [`Transfer`]. Response: [`Transferred`].
pub const TRANSFER: u8 = 4;
/// Begins the transfer of a snapshot. Request: [`SnapshotBegin`]. Response: [`Progress`].
pub const SNAPSHOT_BEGIN: u8 = 5;
/// The next items of a snapshot. Request: [`SnapshotItems`]. Response: [`Progress`].
pub const SNAPSHOT_ITEMS: u8 = 6;
/// Says that all items were sent. Request: the number [`SnapshotBegin::transfer`]. Response: [`Progress`].
pub const SNAPSHOT_END: u8 = 7;
/// Asks whether a snapshot is installed yet. Request: the number [`SnapshotBegin::transfer`]. Response: [`Progress`].
pub const SNAPSHOT_PROGRESS: u8 = 8;
/// Asks for bodies that the sender lacks. Request: the indexes of their entries. Response: a [`FetchedBody`] for each
/// index, in order, or only for the first ones if the frame is full.
pub const FETCH_BODIES: u8 = 9;
/// Asks for whole entries. Request: a range of indexes. Response: the entries in that range that the receiver has
/// applied ([`pack`]), or only the first ones if the frame is full.
pub const FETCH_ENTRIES: u8 = 10;
/// Asks for a hash, to compare replicas. Request: the index of an entry. Response: the hash of the receiver's state
/// after that entry, or `None` if the entry is not applied yet or the hash is no longer kept.
pub const HASH_AT: u8 = 11;
/// Asks for the next items of the receiver's state. Request: how many of these requests the sender has made before in
/// this transfer, so 0 begins a transfer. Response: [`FetchedState`], with the items in the message body.
pub const FETCH_STATE: u8 = 12;
/// Asks for admission. Request and response: the membership that each side knows. The handshake has exchanged all else
/// that admission needs.
pub const INTRODUCE: u8 = 13;
/// Request and response: the newest format of the state that each side reads.
pub const FORMAT_READ: u8 = 14;
/// A new leader asks about the downtime. Request: the term of the last stamped entry. Response: the receiver's estimate
/// of the cluster time, or `None` if its last stamp is not of that term.
pub const TIME_PASSED: u8 = 15;
/// Asks the leader for a [lease](crate::leases) or returns it, and reports what the sender has heard. Request:
/// [`LeaseRequest`]. Response: [`LeaseAnswer`].
pub const LEASE: u8 = 16;
/// The leader asks a data node how far its snapshot reaches. Request: the index that the leader wants covered. If the
/// receiver has applied that entry and its newest snapshot ends earlier, the receiver begins another snapshot.
/// Response: the index of the newest finished snapshot.
pub const COVERED: u8 = 17;
/// The leader tells a witness the horizon. Request: the horizon, as a committed entry has set it. The response is
/// empty.
pub const HORIZON: u8 = 18;
/// A node with a full disk asks which bodies it may free. Request: the indexes of entries. Response: those of the
/// entries that the receiver has applied, and whose bodies are dead.
pub const DEAD_BODIES: u8 = 19;
/// A node with a full disk asks how much space it needs to catch up. Request: the index of an entry. Response: the disk
/// space, in bytes, of the bodies from that entry on that are not dead.
pub const LIVE_BYTES: u8 = 20;
/// The leader tests its link to a voter. Both headers are empty, and the response has the message body of the request.
pub const ECHO: u8 = 21;

pub fn message<T: Serialize>(kind: u8, header: &T, body: Bytes) -> Result<Message, CodecError> {
    Ok(Message { kind, header: payload::encode_formatted("message", header)?, body })
}

/// If the header cannot be encoded, the response is a refusal.
pub fn answer<T: Serialize>(kind: u8, answer: &T) -> Message {
    message(kind, answer, Bytes::new()).unwrap_or_else(|e| Message::refused(e.to_string()))
}

pub fn header<T: DeserializeOwned>(message: &Message) -> Result<T, CodecError> {
    payload::decode_formatted("message", &message.header)
}

#[cfg(test)]
mod tests;
