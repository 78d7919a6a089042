//! Raft's AppendEntries request, here called an *append*, and its response.
//!
//! Besides Raft's own answer, the response has the free space on the follower's disk, and optionally the report of a
//! leaseholder.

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

#[derive(Serialize, Deserialize)]
pub struct Append {
    vote: StoredVote,
    previous: Option<EntryId>,
    /// The last entry that the follower may apply.
    commit: Option<EntryId>,
    entries: Vec<PackedEntry>,
}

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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The free bytes, without the reserve.
    pub free: u64,
    /// The last entry that was on the disk before `free` was measured; 0: none.
    pub durable: u64,
}

#[derive(Serialize, Deserialize)]
pub enum AppendAnswer {
    Success,
    Conflict,
    HigherVote(StoredVote),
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
    /// Convert the answer for openraft. The request had the entries after `previous`, up to `last`. The outer `Err` is
    /// for answers that openraft has no type for.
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

pub fn appended(answer: AppendAnswer, disk: DiskReport) -> Message {
    self::answer(APPEND, &Appended { answer, disk })
}

/// A report has the type [`LeaseRequest`], but asks for no lease.
pub fn with_report(response: Message, report: Option<LeaseRequest>) -> Message {
    // An error is ignored, because the next renewal of the lease makes up for a lost report.
    let body = report.and_then(|report| payload::encode_formatted("report", &report).ok());
    Message { body: body.unwrap_or_default(), ..response }
}

/// `None`: there is no report, or it cannot be decoded.
pub fn report(response: &Message) -> Option<LeaseRequest> {
    if response.body.is_empty() {
        return None;
    }
    payload::decode_formatted("report", &response.body).ok()
}
