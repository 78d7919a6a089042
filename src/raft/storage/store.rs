//! openraft's log storage over [`Log`](keelfs_log::Log).
//!
//! Bodies are large, and only replication needs them. openraft does not say what a read is for, but version 0.10.2 uses
//! a different method for each purpose. This table comes from its source, and must be checked with each new version:
//!
//! | method | caller | bodies |
//! |---|---|---|
//! | `limited_get_log_entries` | only replication (`replication/stream_state.rs`) | yes |
//! | `entries_stream` | only apply (`core/sm/worker/reader.rs`) | no |
//! | `try_get_log_entries` | only the start: replay in steps of 64, the last memberships, log ids (`storage/helper.rs`) | no |
//! | `leader_bounded_stream` | none, so it is not implemented here | |
//!
//! Order: the log has one writer, so votes, appends, truncations and purges become durable in the order of these calls.
//! Votes and truncations are durable before their call returns. Purges are not awaited, because openraft would do
//! nothing else meanwhile. If a crash undoes a purge, the log only keeps entries that a Raft snapshot covers, which
//! does no harm.

use super::entries;
use super::tail::{Tail, weight};
use crate::base::blocking::{blocking, durable, io_error};
use crate::base::errors::storage_error;
use crate::base::payload::{self, StoredVote};
use crate::base::types::*;
use crate::parts::Parts;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::APPEND_BYTES_MAX;
use keelfs_log::{self as log, StorageError};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Instant;

/// The most entries in one AppendEntries request.
const APPEND_ENTRIES_MAX: u64 = 1024;
/// The most bytes of commands in one AppendEntries request. They travel in the header of a message, whose size is
/// limited.
const APPEND_COMMAND_BYTES_MAX: usize = 2 << 20;
/// The most bytes of commands that are read at once for apply.
const APPLY_BYTES: usize = 1 << 20;

// The header must hold those commands, one command of the largest size, and 64 bytes for the id and the lengths of each
// entry.
const _: () = assert!(
    APPEND_COMMAND_BYTES_MAX + keelfs_base::limits::COMMAND_BYTES_MAX + (APPEND_ENTRIES_MAX as usize) * 64
        < keelfs_base::limits::FRAME_HEADER_BYTES_MAX
);

/// The log as openraft sees it. Clones share it.
#[derive(Clone)]
pub struct Store {
    parts: Arc<Parts>,
    tail: Arc<Mutex<Tail>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bodies {
    Read,
    Skip,
}

impl Store {
    pub fn new(parts: Arc<Parts>) -> Store {
        Store { parts, tail: Arc::default() }
    }

    fn part_in_log(&self, range: impl RangeBounds<u64>) -> Range<u64> {
        let state = self.parts.log.state();
        let first = state.last_purged.map_or(0, |id| id.index + 1);
        let end = state.last.map_or(first, |id| id.index + 1);
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(to) => *to,
            Bound::Unbounded => end,
        };
        from.max(first)..to.min(end)
    }

    /// The first entries of a range: as many as `bytes_max` allows, but at least one, if the range is not empty.
    async fn read(&self, range: Range<u64>, bytes_max: usize, bodies: Bodies) -> io::Result<Vec<Entry>> {
        let Range { start, end } = range;
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let entries = self.read_available(range, bytes_max, bodies).await?;
        match entries.first() {
            Some(first) if first.log_id.index == start => Ok(entries),
            _ => Err(io::Error::other(format!("entry {start} of {start}..{end} is missing from the log"))),
        }
    }

    /// Like [`Store::read`], but it is no error if the first entries of the range are missing.
    async fn read_available(&self, range: Range<u64>, bytes_max: usize, bodies: Bodies) -> io::Result<Vec<Entry>> {
        let Range { start, end } = range;
        if let Some(entries) = self.tail.lock().get(start, end, bytes_max) {
            return Ok(entries);
        }
        let stored = self.parts.failure.report_storage_error(self.read_repaired(range, bytes_max, bodies).await)?;
        stored.into_iter().map(payload::from_stored).collect::<Result<Vec<_>, _>>().map_err(io_error)
    }

    /// Read entries from the disk, and repair each damaged one at most once.
    async fn read_repaired(&self, range: Range<u64>, bytes_max: usize, bodies: Bodies) -> io::Result<Vec<log::Entry>> {
        let Range { start, end } = range;
        let with_bodies = bodies == Bodies::Read;
        let mut repaired = BTreeSet::new();
        loop {
            let log = self.parts.log.clone();
            let read = blocking(move || log.entries(start, end, bytes_max, with_bodies).map_err(io_error)).await;
            let Err(error) = read else { return read };
            match storage_error(&error) {
                Some(damage @ StorageError::Damaged { index: Some(index), .. }) if !repaired.contains(index) => {
                    repaired.insert(*index);
                    entries::repair(&self.parts, *index, damage, entries::PATIENCE).await.map_err(io_error)?;
                }
                _ => return Err(error),
            }
        }
    }

    /// The entries of a range without their bodies, in pieces of bounded size. Each piece is read when it is needed. A
    /// missing entry is an error.
    fn pieces(&self, range: Range<u64>) -> impl Stream<Item = io::Result<Vec<Entry>>> + Send + use<> {
        stream::try_unfold((self.clone(), range), async |(store, range)| {
            if range.is_empty() {
                return Ok(None);
            }
            let piece = store.read(range.clone(), APPLY_BYTES, Bodies::Skip).await?;
            let next = range.start + piece.len() as u64;
            Ok(Some((piece, (store, next..range.end))))
        })
    }
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = self.part_in_log(range);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        // openraft allows this method to omit the first entries of the range if they are purged, but forbids a gap in
        // the result. So only the first read tolerates missing entries, and `pieces` fails on them.
        let mut entries = self.read_available(range.clone(), APPLY_BYTES, Bodies::Skip).await?;
        let next = entries.last().map_or(range.end, |last| last.log_id.index + 1);
        entries.extend(self.pieces(next..range.end).try_concat().await?);
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let Some(bytes) = self.parts.log.vote() else { return Ok(None) };
        let mut vote = Vote::from(payload::decode_vote(&bytes).map_err(io_error)?);
        if bugs::is_enabled(Bug::VoteAfterRestart) {
            vote.committed = false;
        }
        Ok(Some(vote))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // A follower's log can have no gap. So only the end is cut to what the log contains, and the read fails if
        // `start` is purged.
        let end = self.part_in_log(start..end).end.min(start.saturating_add(APPEND_ENTRIES_MAX));
        let mut entries = self.read(start..end, APPEND_BYTES_MAX, Bodies::Read).await?;
        entries.truncate(sendable(&entries));
        Ok(entries)
    }

    /// A missing entry is an error; it is never skipped.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let in_log = self.part_in_log(range.clone());
        // openraft never applies purged entries, so if the first ones are missing, the read must fail.
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            _ => in_log.start,
        };
        let pieces = self.pieces(from..in_log.end);
        pieces.map_ok(|piece| stream::iter(piece).map(without_body).map(Ok)).try_flatten().boxed()
    }
}

/// Entries from the [`Tail`] come with their bodies, and openraft reads up to 1,024 entries ahead of apply, which would
/// keep all those bodies in memory.
fn without_body(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(proposal) = &mut entry.payload {
        proposal.body = log::Body::Absent(body_length(&proposal.body));
    }
    entry
}

/// How many of these entries one request may contain: at least one.
fn sendable(entries: &[Entry]) -> usize {
    let mut bytes = 0;
    let mut command_bytes = 0;
    let mut count = 0;
    for entry in entries {
        bytes += weight(entry);
        if let EntryPayload::Normal(proposal) = &entry.payload {
            command_bytes += proposal.command.len();
        }
        if bytes > APPEND_BYTES_MAX || command_bytes > APPEND_COMMAND_BYTES_MAX {
            break;
        }
        count += 1;
    }
    count.max(1)
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Store;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.parts.log.state();
        Ok(LogState {
            last_purged_log_id: state.last_purged.map(log_id),
            last_log_id: state.last.or(state.last_purged).map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Store {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        // Every campaign begins with saving the candidate's vote for itself. The winner saves that vote again, but
        // marked as `committed`.
        let is_campaign = !vote.committed && vote.leader_id.node_id == self.parts.own;
        if is_campaign {
            // Waiting here delays the campaign, because openraft does nothing else until this call returns.
            self.parts.leases.trust.wait_for_own_vote().await;
        }
        let bytes = payload::encode_formatted("vote", &StoredVote::from(*vote)).map_err(io_error)?;
        let began = Instant::now();
        durable(|done| self.parts.log.save_vote(bytes, done)).await?;
        self.parts.syncs.delay_next_election(began.elapsed());
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.parts.log.save_committed(committed.map(entry_id));
        Ok(())
    }

    /// At a start, openraft replays the entries up to the one that this returns, and fails if one is missing. That is
    /// why [`keelfs_log::Log::committed`] never returns an entry that is not durable yet.
    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.parts.log.committed().map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let stored = entries.iter().map(payload::to_stored).collect::<Result<Vec<_>, _>>().map_err(io_error)?;

        let syncs = self.parts.syncs.clone();
        let bytes = entries.iter().map(weight).sum();
        syncs.begin_append(bytes);
        let done = Box::new(move |result: Result<(), Arc<StorageError>>| {
            syncs.end_append(bytes);
            callback.io_completed(result.map_err(io_error));
        });
        // The invalidation of caches can begin while the disk still writes.
        self.parts.leases.receive(&entries);
        self.parts.log.append(stored, done);

        let last = entries.last().map(|entry| entry.log_id.index);
        let mut tail = self.tail.lock();
        for entry in entries {
            tail.push(entry);
        }
        if let Some(last) = last {
            self.parts.appended.send_replace(last);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.tail.lock().truncate_from(last.map_or(0, |id| id.index + 1));
        self.parts.leases.truncate(last.map(entry_id));
        durable(|done| self.parts.log.truncate_after(last.map(entry_id), done)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // The callback ignores the result, because the log reports a failure itself, which ends the node.
        self.parts.log.purge(entry_id(upto), Box::new(|_| ()));
        Ok(())
    }
}
