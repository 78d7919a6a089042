//! The messages between nodes.
//!
//! A message has a kind, a header and a *message body*. The kinds 1 to 63 are reserved for this module. The header is a
//! format byte and a value in bincode. The message body carries bulk data, and is empty for most kinds:
//!
//! * For [`APPEND`], [`FETCH_ENTRIES`] and [`FETCH_BODIES`], it contains the bodies of log entries, one after the
//!   other. The header gives their lengths.
//! * For [`SNAPSHOT_ITEMS`] and [`FETCH_STATE`], it contains *items*: the pieces of bounded size into which a state is
//!   split for a Raft snapshot. Each item follows its length (u32, little endian).
//!
//! A message travels in one *frame*, whose size is limited. "Snapshot" always means a Raft snapshot here.
//!
//! The comment of each kind names the header of the request, and that of the response.

use crate::base::payload::{self, StoredMeta, StoredVote};
use crate::base::types::*;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use keelfs_base::codec::CodecError;
use keelfs_base::limits::FRAME_BODY_BYTES_MAX;
use keelfs_log::{self as log, Body, EntryId};
use keelfs_net::Message;
use openraft::raft::AppendError;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::ops::Range;

/// Entries, or a heartbeat. Request: [`Append`]. Response: [`Appended`].
pub const APPEND: u8 = 1;
/// Asks for a vote. Request: [`VoteRequest`]. Response: [`VoteAnswer`].
pub const VOTE: u8 = 2;
/// Asks whether the receiver would grant a vote. Request and response are those of [`VOTE`].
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
/// Asks for admission. Request: the membership that the sender knows. Response: the membership that the receiver knows.
/// The handshake of the connection has exchanged all else that admission needs.
pub const INTRODUCE: u8 = 13;
/// Request: the newest format of the state that the sender reads. Response: the newest one that the receiver reads.
pub const FORMAT_READ: u8 = 14;
/// A new leader asks how much time has passed without a leader, during which the cluster time has stood still.
/// Request: the term of the last stamped entry. Response: the cluster time of the last stamp that the receiver has
/// seen, plus the time that has passed since then. `None`: the receiver's last stamp is not of that term.
pub const TIME_PASSED: u8 = 15;
/// From a node with readers to the leader. Request: [`LeaseRequest`]. Response: [`LeaseAnswer`].
pub const LEASE: u8 = 16;
/// The leader asks a data node how far its snapshot reaches, to decide how far the horizon ([`HORIZON`]) may rise.
/// Request: the index that the leader wants covered. If the receiver has applied that entry and its newest snapshot
/// ends earlier, the receiver begins another snapshot. Response: the index of the newest finished snapshot.
pub const COVERED: u8 = 17;
/// The leader tells a witness the *horizon*: the index up to which witnesses may free all bodies, because the snapshots
/// of enough data nodes cover these entries. Request: the horizon, as a committed entry has set it. The response is
/// empty.
pub const HORIZON: u8 = 18;
/// A node with a full disk asks which bodies it may free. Request: the indexes of entries. Response: those of the
/// entries that the receiver has applied, and whose bodies are *dead*, which means that no file refers to them.
pub const DEAD_BODIES: u8 = 19;
/// Request: the index of an entry. Response: the disk space, in bytes, of the bodies from that entry on that are not
/// dead.
pub const LIVE_BYTES: u8 = 20;

/// A message with this header.
pub fn message<T: Serialize>(kind: u8, header: &T, body: Bytes) -> Result<Message, CodecError> {
    Ok(Message { kind, header: payload::encode_formatted("message", header)?, body })
}

/// A response with this header and no body. If the header cannot be encoded, the response is a refusal.
pub fn answer<T: Serialize>(kind: u8, answer: &T) -> Message {
    message(kind, answer, Bytes::new()).unwrap_or_else(|e| Message::refused(e.to_string()))
}

/// Decode the header of a message.
pub fn header<T: DeserializeOwned>(message: &Message) -> Result<T, CodecError> {
    payload::decode_formatted("message", &message.header)
}

/// Raft's AppendEntries request.
#[derive(Serialize, Deserialize)]
pub struct Append {
    /// The sender's term and id.
    vote: StoredVote,
    /// The entry that precedes `entries`.
    previous: Option<EntryId>,
    /// The last entry that the follower may apply.
    commit: Option<EntryId>,
    entries: Vec<PackedEntry>,
}

/// An entry without its body, which is in the body of the message.
#[derive(Serialize, Deserialize)]
pub struct PackedEntry {
    pub id: EntryId,
    command: Bytes,
    body_length: u32,
}

/// The response to an append, with the space on the follower's disk.
///
/// The body of the message may contain the follower's report of which entries it has heard ([`with_report`]). The
/// report has the type [`LeaseRequest`], but asks for no lease.
#[derive(Serialize, Deserialize)]
pub struct Appended {
    pub answer: AppendAnswer,
    pub disk: DiskReport,
}

/// What a node reports about its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The free bytes. The reserve that the log has set aside for a full disk does not count as free.
    pub free: u64,
    /// The last entry that was written before the measurement; 0: none.
    pub durable: u64,
}

#[derive(Serialize, Deserialize)]
pub enum AppendAnswer {
    Success,
    /// The follower's log does not contain the entry [`Append::previous`].
    Conflict,
    /// The follower has this later vote, so the sender no longer leads.
    HigherVote(StoredVote),
    /// The entries were not accepted, because the disk is full.
    Full,
}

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

/// The response to a [`VoteRequest`], with the voter's own vote and last entry.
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

/// The response to a [`Transfer`]. It is an enum because earlier releases also send variants that say why they refuse a
/// transfer. Here such a response fails to decode, and so is an error like any other failed request.
#[derive(Serialize, Deserialize)]
pub enum Transferred {
    Accepted,
}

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

/// What a peer has found for one requested body.
#[derive(Serialize, Deserialize)]
pub enum FetchedBody {
    /// The requested body is the next `length` bytes of the message's body.
    Here { length: u32 },
    /// No file refers to the body in the committed state at index `at`.
    Dead { at: u64 },
    /// The body is missing or damaged.
    Unreadable { why: String },
}

/// The header of a response to [`FETCH_STATE`].
#[derive(Serialize, Deserialize)]
pub struct FetchedState {
    pub meta: StoredMeta,
    /// There are no more items.
    pub ended: bool,
}

/// A node reports what it has heard, and asks for a lease or returns it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// Identifies the sender's process among those of its node.
    pub run: u64,
    /// The leader's term, as the sender knows it.
    pub term: u64,
    /// The sender has heard the entries up to this index: neither it nor its clients give answers that these entries
    /// outdate. 0 if the sender has received no entry of the term `term` yet: its log may then end with entries that
    /// the leader will replace.
    pub heard: u64,
    /// The sender gives its lease back.
    pub ends: bool,
}

/// The lease that the leader of `term` grants. The default value grants none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LeaseAnswer {
    pub term: u64,
    /// The leader's last entry. The holder of a new lease answers nothing before it has applied that entry.
    pub first: u64,
    /// How long the lease lasts, from when the request arrived at the leader. 0: no lease is granted.
    pub micros: u64,
}

/// The response to an append.
pub fn appended(answer: AppendAnswer, disk: DiskReport) -> Message {
    self::answer(APPEND, &Appended { answer, disk })
}

/// Add the follower's report of what it has heard, if there is one, to the response to an append.
pub fn with_report(response: Message, report: Option<LeaseRequest>) -> Message {
    let body = report.and_then(|report| payload::encode_formatted("report", &report).ok());
    Message { body: body.unwrap_or_default(), ..response }
}

/// The report in a response to an append.
pub fn report(response: &Message) -> Option<LeaseRequest> {
    if response.body.is_empty() {
        return None;
    }
    payload::decode_formatted("report", &response.body).ok()
}

/// Encode openraft's request as a message.
pub fn append_message(request: &AppendRequest) -> Result<Message, CodecError> {
    let stored = request.entries.iter().map(payload::to_stored).collect::<Result<_, _>>()?;
    let (entries, bodies) = pack(stored)?;
    let append = Append {
        vote: request.vote.into(),
        previous: request.prev_log_id.map(entry_id),
        commit: request.leader_commit.map(entry_id),
        entries,
    };
    message(APPEND, &append, bodies)
}

/// Decode a message as openraft's request.
pub fn append_request(message: &Message) -> Result<AppendRequest, CodecError> {
    let append: Append = header(message)?;
    let entries = unpack(append.entries, message.body.clone())?;
    Ok(AppendRequest {
        vote: append.vote.into(),
        prev_log_id: append.previous.map(log_id),
        leader_commit: append.commit.map(log_id),
        entries: entries.into_iter().map(payload::from_stored).collect::<Result<_, _>>()?,
    })
}

/// Split entries into the part for the header, and all bodies in order.
pub fn pack(stored: Vec<log::Entry>) -> Result<(Vec<PackedEntry>, Bytes), CodecError> {
    let mut entries = Vec::with_capacity(stored.len());
    let mut bodies = Vec::with_capacity(stored.len());
    for log::Entry { id, command, body } in stored {
        entries.push(PackedEntry { id, command, body_length: body_length(&body) });
        match body {
            Body::Bytes(bytes) => bodies.push(bytes),
            Body::Absent(_) => {
                let why = format!("entry {} was read without its body", id.index);
                return Err(CodecError::Undecodable { what: "entries", why });
            }
        }
    }
    Ok((entries, joined(bodies)))
}

/// The reverse of [`pack`]. The bodies are not copied.
pub fn unpack(packed: Vec<PackedEntry>, mut bodies: Bytes) -> Result<Vec<log::Entry>, CodecError> {
    let mut entries = Vec::with_capacity(packed.len());
    for PackedEntry { id, command, body_length } in packed {
        let body = Body::Bytes(take(&mut bodies, body_length as usize)?);
        entries.push(log::Entry { id, command, body });
    }
    taken(&bodies)?;
    Ok(entries)
}

/// Join buffers. A single one is not copied.
pub fn joined(mut parts: Vec<Bytes>) -> Bytes {
    parts.retain(|part| !part.is_empty());
    match parts.len() {
        1 => parts.swap_remove(0),
        _ => parts.concat().into(),
    }
}

/// The next `length` bytes, without a copy.
pub fn take(bytes: &mut Bytes, length: usize) -> Result<Bytes, CodecError> {
    if length <= bytes.len() {
        Ok(bytes.split_to(length))
    } else {
        Err(CodecError::Undecodable { what: "message body", why: "shorter than its header says".into() })
    }
}

/// Check that calls of [`take`] have consumed the whole body of a message. Fails if bytes are left.
pub fn taken(bytes: &Bytes) -> Result<(), CodecError> {
    match bytes.len() {
        0 => Ok(()),
        trailing => Err(CodecError::Trailing { what: "message body", trailing }),
    }
}

impl From<AppendResult> for AppendAnswer {
    fn from(result: AppendResult) -> AppendAnswer {
        match result {
            Ok(_) => AppendAnswer::Success,
            Err(AppendError::Conflict { .. }) => AppendAnswer::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(vote.into()),
        }
    }
}

impl AppendAnswer {
    /// Convert the answer for openraft. The request had the entries after `previous`, up to `last`.
    ///
    /// The inner result is Raft's own: success, a conflict, or a higher vote. The outer `Err` is for answers that
    /// openraft has no type for, and its text says what is wrong with the follower.
    pub fn result(self, previous: Option<LogId>, last: Option<LogId>) -> Result<AppendResult, &'static str> {
        match (self, previous) {
            (AppendAnswer::Success, _) => Ok(Ok(last)),
            (AppendAnswer::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (AppendAnswer::Conflict, None) => Err("reports a conflict before the first entry of the log"),
            (AppendAnswer::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote.into()))),
            (AppendAnswer::Full, _) => Err("has a full disk"),
        }
    }
}

/// Append an item to a message body. `false`: it does not fit into the frame.
pub fn push_item(body: &mut BytesMut, item: &Bytes) -> bool {
    let fits = body.len() + 4 + item.len() <= FRAME_BODY_BYTES_MAX;
    if fits {
        body.put_u32_le(item.len() as u32);
        body.extend_from_slice(item);
    }
    fits
}

/// Split a message body into the items that [`push_item`] has appended.
pub fn items(mut body: Bytes) -> Result<Vec<Bytes>, CodecError> {
    let mut items = Vec::new();
    while !body.is_empty() {
        let length = take(&mut body, 4)?.get_u32_le();
        items.push(take(&mut body, length as usize)?);
    }
    Ok(items)
}

/// For fuzz tests: whether the message can be decoded as a request of its kind, or for some kinds as a response.
/// [`INTRODUCE`] and [`LEASE`] are not covered, and give `false` like an unknown kind.
pub fn is_decodable(message: &Message) -> bool {
    fn is<T: DeserializeOwned>(message: &Message) -> bool {
        header::<T>(message).is_ok()
    }
    match message.kind {
        APPEND => append_request(message).is_ok(),
        VOTE | PRE_VOTE => is::<VoteRequest>(message),
        TRANSFER => is::<Transfer>(message),
        SNAPSHOT_BEGIN => header::<SnapshotBegin>(message).is_ok_and(|begin| begin.meta.snapshot_meta().is_ok()),
        SNAPSHOT_ITEMS => is::<SnapshotItems>(message) && items(message.body.clone()).is_ok(),
        SNAPSHOT_END | SNAPSHOT_PROGRESS | COVERED | HORIZON | LIVE_BYTES => is::<u64>(message),
        FETCH_BODIES => is::<Vec<u64>>(message) || is::<Vec<FetchedBody>>(message),
        DEAD_BODIES => is::<Vec<u64>>(message),
        FETCH_ENTRIES => {
            let entries = header(message).and_then(|packed| unpack(packed, message.body.clone()));
            is::<Range<u64>>(message) || entries.is_ok()
        }
        HASH_AT => is::<u64>(message) || is::<Option<u128>>(message),
        FETCH_STATE => is::<u64>(message) || is::<FetchedState>(message),
        FORMAT_READ => is::<u32>(message),
        TIME_PASSED => is::<u64>(message) || is::<Option<u64>>(message),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::{ClusterTime, Command, Request, Timestamp};
    use openraft::EntryPayload;
    use std::sync::Arc;

    fn entry(index: u64, body: Bytes) -> Entry {
        let (cluster, wall) = (ClusterTime(index), Timestamp::default());
        let stamped = Stamped { cluster, wall, request: Request::sessionless(Command::Tick) };
        let command = payload::encode_command(&stamped).unwrap();
        let proposal = Proposal { command, stamped: Arc::new(stamped), body: Body::Bytes(body) };
        Entry { log_id: log_id(EntryId { term: 2, node: 1, index }), payload: EntryPayload::Normal(proposal) }
    }

    fn request() -> AppendRequest {
        let id = |index| log_id(EntryId { term: 2, node: 1, index });
        AppendRequest {
            vote: Vote::new_committed(2, 1),
            prev_log_id: Some(id(4)),
            leader_commit: Some(id(3)),
            entries: vec![
                entry(5, Bytes::from_static(b"five")),
                entry(6, Bytes::new()),
                Entry { log_id: id(7), payload: EntryPayload::Blank },
                entry(8, Bytes::from(vec![8; 1000])),
            ],
        }
    }

    #[test]
    fn entries_arrive_unchanged_and_without_a_copy() {
        let message = append_message(&request()).unwrap();
        let back = append_request(&message).unwrap();
        assert_eq!(back.entries, request().entries);
        assert_eq!((back.vote, back.prev_log_id, back.leader_commit), {
            let sent = request();
            (sent.vote, sent.prev_log_id, sent.leader_commit)
        });
        let EntryPayload::Normal(Proposal { body: Body::Bytes(last), .. }) = &back.entries[3].payload else { panic!() };
        assert!(message.body.as_ptr_range().contains(&last.as_ptr()), "a copy was made");
    }

    #[test]
    fn wrong_lengths_are_refused() {
        let good = append_message(&request()).unwrap();
        let shorter = Message { body: good.body.slice(1..), ..good.clone() };
        let longer = Message { body: [&good.body[..], b"x"].concat().into(), ..good.clone() };
        let cut = Message { header: good.header.slice(..good.header.len() - 1), ..good };
        for bad in [shorter, longer, cut] {
            assert!(append_request(&bad).is_err());
        }
        let mut without_body = entry(5, Bytes::new());
        let EntryPayload::Normal(proposal) = &mut without_body.payload else { panic!() };
        proposal.body = Body::Absent(10);
        assert!(append_message(&AppendRequest { entries: vec![without_body], ..request() }).is_err());
    }

    #[test]
    fn items_are_separated_where_they_were_joined() {
        let sent = vec![Bytes::from_static(b"a"), Bytes::new(), Bytes::from(vec![7; 100_000])];
        let mut body = BytesMut::new();
        assert!(sent.iter().all(|item| push_item(&mut body, item)));
        assert!(!push_item(&mut body, &Bytes::from(vec![0; FRAME_BODY_BYTES_MAX])), "it does not fit in a frame");
        let body = body.freeze();
        assert_eq!(items(body.clone()).unwrap(), sent);
        assert!(items(body.slice(..body.len() - 1)).is_err());
    }
}
