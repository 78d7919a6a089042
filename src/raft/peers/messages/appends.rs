//! Raft's AppendEntries request and its response, and their conversion from and to openraft's types.
//!
//! The leader sends entries to a follower in an *append*. Besides Raft's own answer, the response has two additions:
//!
//! * The free space on the follower's disk, so that the leader can refuse a command that would not fit.
//! * Optionally a *report*. A follower with a [lease](crate::leases) answers reads by itself. While that lease lasts,
//!   the leader applies an entry only after the follower has reported that it gives no more answers that the entry
//!   outdates. Sending the report in this response saves a request.

use super::bodies::{PackedEntry, pack, unpack};
use super::leases::LeaseRequest;
use super::{APPEND, answer, header, message};
use crate::base::payload::{self, StoredVote};
use crate::base::types::{AppendRequest, AppendResult, LogId, entry_id, log_id};
use keelfs_base::codec::CodecError;
use keelfs_log::EntryId;
use keelfs_net::Message;
use openraft::raft::AppendError;
use serde::{Deserialize, Serialize};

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

/// The header of the response to an append. The body of the message is empty, or contains the report ([`with_report`]).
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
    /// The last entry that was on the disk before `free` was measured; 0: none. The later entries still need space, so
    /// the leader subtracts their bytes from `free`.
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

/// The response to an append.
pub fn appended(answer: AppendAnswer, disk: DiskReport) -> Message {
    self::answer(APPEND, &Appended { answer, disk })
}

/// Add the follower's report, if there is one, to the response to an append. A report has the type [`LeaseRequest`],
/// but asks for no lease.
pub fn with_report(response: Message, report: Option<LeaseRequest>) -> Message {
    // The text "report" only names the value in errors. An error is ignored, because the next renewal of the lease
    // makes up for a lost report.
    let body = report.and_then(|report| payload::encode_formatted("report", &report).ok());
    Message { body: body.unwrap_or_default(), ..response }
}

/// The report in a response to an append. `None`: there is no report, or it cannot be decoded.
pub fn report(response: &Message) -> Option<LeaseRequest> {
    if response.body.is_empty() {
        return None;
    }
    payload::decode_formatted("report", &response.body).ok()
}
