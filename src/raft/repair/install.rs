//! How a follower receives and installs a Raft snapshot of the leader.
//!
//! The leader sends only the state, and the follower fetches the bodies itself. Below, the left side shows the leader's
//! messages, and the right side what a task of the follower does.
//!
//! ```text
//! begin ─ items ─ items ─ … ─ end │ import: each item becomes a part of the state at once
//!                                 │ fetch: bodies to which the state refers and that this node lacks, made durable
//!                                 │ stage: the state as a durable file with a temporary name
//!                                 │ install: openraft truncates the log; the file is renamed; the state is replaced
//! ```
//!
//! A crash at any step is safe. Before the rename, the node restarts from its old Raft snapshot. That start removes the
//! staged file, and the fetched bodies are freed later, because nothing refers to them. After the rename, the node
//! restarts from the new Raft snapshot, whose bodies are durable already.
//!
//! If the disk cannot hold the old and the new bodies together, the transfer fails. The node then frees its [dead
//! bodies](super::dead_bodies), and the next transfer gets further.
//!
//! There is one transfer at a time: a new one ends the former one. Deliberately absent: resuming. An interrupted
//! transfer starts again, but keeps the bodies that have arrived.

use super::bodies::{ALL_COMMITTED, FetchReason, Fetcher, all_missing};
use crate::base::blocking::{blocking, compute, disk_full, durable, io_error, is_full};
use crate::base::types::*;
use crate::parts::Parts;
use crate::peers::messages::{self, Progress, SnapshotBegin, SnapshotItems};
use crate::storage::machine::Raft;
use crate::storage::snapshot::{self, Received, SnapshotData};
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Importer, LogIndex, State};
use keelfs_log::Log;
use keelfs_net::{Message, NodeId};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The most messages of items that wait for the import.
const QUEUED_ITEMS_MAX: usize = 2;
/// A sender that has been silent for so long counts as dead.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Installer {
    current: Mutex<Option<Installation>>,
}

/// One transfer, and the handles of the task that installs it.
struct Installation {
    from: NodeId,
    /// The sender's number for this transfer.
    number: u64,
    next_sequence: u64,
    /// A message without items marks the end. If the channel closes before that message, the transfer has broken.
    items: mpsc::Sender<Bytes>,
    progress: watch::Receiver<Progress>,
    /// Ends the install when the transfer is replaced.
    _stop: DropGuard,
}

impl Installation {
    /// Fails if the task has panicked.
    fn progress(&self) -> io::Result<Progress> {
        let has_task_ended = self.progress.has_changed().is_err();
        match self.progress.borrow().clone() {
            Progress::Working { .. } if has_task_ended => Err(given_up()),
            progress => Ok(progress),
        }
    }
}

/// A message that follows the first one of a transfer.
enum LaterMessage {
    Items { sequence: u64 },
    End,
    AskForProgress,
}

impl LaterMessage {
    /// Also returns the number of the message's transfer.
    fn decode(message: &Message) -> io::Result<(u64, LaterMessage)> {
        Ok(match message.kind {
            messages::SNAPSHOT_ITEMS => {
                let SnapshotItems { transfer, sequence } = messages::header(message).map_err(io_error)?;
                (transfer, LaterMessage::Items { sequence })
            }
            messages::SNAPSHOT_PROGRESS => (messages::header(message).map_err(io_error)?, LaterMessage::AskForProgress),
            _ => (messages::header(message).map_err(io_error)?, LaterMessage::End),
        })
    }
}

impl Installer {
    pub async fn begin(
        &self,
        raft: &Raft,
        parts: &Arc<Parts>,
        from: NodeId,
        begin: SnapshotBegin,
    ) -> io::Result<Progress> {
        // The sender no longer leads, so nothing is installed. The response `Installed` ends the transfer, and the
        // higher vote in it makes the sender step down.
        let own_vote = parts.metrics.now().vote;
        if own_vote > Vote::from(begin.vote) {
            return Ok(Progress::Installed { vote: own_vote.into() });
        }

        // An applied index of 0 proves nothing: an empty state has that index too, although it has not applied entry 0.
        let applied = parts.published.applied().0;
        let has_applied_whole_snapshot = applied > 0 && begin.meta.last.index <= applied;
        if has_applied_whole_snapshot {
            let vote = follow(raft, begin.vote.into()).await?;
            // The leader will count the Raft snapshot's entries as stored here, but an applied entry may not be durable
            // yet. So sync the log with an empty append.
            if !bugs::is_enabled(Bug::InstalledBeforeSync) {
                durable(|done| parts.log.append(Vec::new(), done)).await?;
            }
            return Ok(Progress::Installed { vote: vote.into() });
        }

        let stop = CancellationToken::new();
        let (items, queue) = mpsc::channel(QUEUED_ITEMS_MAX);
        let (report, progress) = watch::channel(Progress::Working { bodies_fetched: 0 });
        let transfer = Installation {
            from,
            number: begin.transfer,
            next_sequence: 0,
            items,
            progress,
            _stop: stop.clone().drop_guard(),
        };
        // This drops the former transfer, which cancels its task.
        *self.current.lock().await = Some(transfer);
        let raft = raft.clone();
        let parts = parts.clone();
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            let installed = install(&raft, &parts, from, begin, queue).await;
            if installed.as_ref().is_err_and(is_full) {
                parts.disks.signal_shortage();
            }
            let done = match installed {
                Ok(vote) => Progress::Installed { vote: vote.into() },
                Err(e) => Progress::Failed { why: e.to_string() },
            };
            report.send_replace(done);
        }));
        Ok(Progress::Working { bodies_fetched: 0 })
    }

    pub async fn continue_transfer(&self, from: NodeId, message: &Message) -> io::Result<Progress> {
        let (number, later) = LaterMessage::decode(message)?;
        let mut current = self.current.lock().await;
        let is_meant = |transfer: &&mut Installation| transfer.from == from && transfer.number == number;
        let current = current.as_mut().filter(is_meant).ok_or_else(given_up)?;
        match later {
            LaterMessage::AskForProgress => return current.progress(),
            LaterMessage::Items { sequence } if sequence != current.next_sequence => {
                return Err(io::Error::other(format!("received items {sequence}, expected {}", current.next_sequence)));
            }
            LaterMessage::Items { .. } => current.next_sequence += 1,
            LaterMessage::End => {}
        }
        // Sending fails if the task has ended, and its progress then says why.
        let _ = current.items.send(message.body.clone()).await;
        current.progress()
    }
}

fn given_up() -> io::Error {
    io::Error::other("this snapshot transfer was given up; start again")
}

/// Become a follower of the leader with this vote, by passing a heartbeat to openraft. Returns this node's vote
/// afterwards: the leader's, or a higher one.
///
/// After the response `Installed`, the leader assumes that this node follows it. An install by openraft ensures that,
/// so this function is needed where the install is skipped.
async fn follow(raft: &Raft, leader: Vote) -> io::Result<Vote> {
    let heartbeat = AppendRequest { vote: leader, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    match raft.append_entries(heartbeat).await.map_err(io_error)? {
        Err(openraft::raft::AppendError::HigherVote(higher)) => Ok(higher),
        _ => Ok(leader),
    }
}

/// Do all steps of one transfer. Returns this node's vote afterwards.
///
/// Everything that can fail must fail before openraft begins the install, because a failure after that ends the node.
///
/// The bodies of entries that this node has applied are never fetched, even if they are missing and the Raft snapshot
/// refers to them. Otherwise the cluster could deadlock:
///
/// 1. Entry 90 deletes a file whose body this node has. This node is too full to catch up, learns from the leader that
///    the body is dead, and frees it.
/// 2. The power fails before the leader has recorded durably that entry 90 is committed. The leader restarts with a
///    state before entry 90, and sends a Raft snapshot in which the file still exists.
/// 3. This node cannot fetch the body if its disk is too full, or if the leader is a witness. So the install fails.
/// 4. The leader would call the body dead again after applying entry 90. But first it must commit an entry, and its
///    majority may need this node.
///
/// If such a body is missing because of damage, reads and the scrub repair it.
async fn install(
    raft: &Raft,
    parts: &Parts,
    from: NodeId,
    begin: SnapshotBegin,
    queue: mpsc::Receiver<Bytes>,
) -> io::Result<Vote> {
    let space = parts.space.clone().lock_owned().await;
    let (state, item_bytes) = import(&begin, queue).await?;
    let meta = begin.meta.snapshot_meta().map_err(io_error)?;

    let log = parts.log.clone();
    let mut fetcher = fetcher_for(parts, &meta, from);

    let copying = parts.catching_up.begin_copy(parts.own);
    let first_unapplied = LogIndex(parts.published.applied().0 + 1);
    // The install may truncate an unapplied entry with its body, whereas an imported body survives. So from
    // `first_unapplied` on, fetch a body even if the log has an entry at that index. The range has no end, so that it
    // also covers the entries that a leader appends meanwhile.
    let maybe_uncommitted = first_unapplied.0..u64::MAX;
    if bugs::is_enabled(Bug::InstallWithoutBodies) && state.is_witness(parts.own) {
        parts.retention.record_horizon(state.applied());
    }
    let report_remaining = |bytes| copying.set_remaining(bytes);
    let reported_dead =
        fetcher.fetch_missing(&state, &parts.retention, first_unapplied, maybe_uncommitted, report_remaining).await?;

    let mut may_lack = reported_dead;
    let first_needed = parts.retention.first_needed(&state);
    compute(|| {
        // Applied entries are committed, so each of their bodies that the log has is the right one.
        let missing = all_missing(&log, &state, first_needed, ALL_COMMITTED);
        may_lack.extend(missing.take_while(|index| *index < first_unapplied.0));
    });
    check_space_for_snapshot(&log, item_bytes)?;

    // The closure goes on writing even if this task is cancelled. So it owns the lock `space`, and the next transfer
    // waits for it.
    let staged = blocking(move || {
        snapshot::check_bodies(&log, &state, first_needed, &may_lack)?;
        let staged = snapshot::stage(&log, &begin.meta, &state)?;
        Ok(Received { state, may_lack, staged, space })
    });
    let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(Box::new(staged.await?)) };
    let installed = raft.install_full_snapshot(begin.vote.into(), snapshot).await;
    installed.map(|response| response.vote).map_err(io_error)
}

fn fetcher_for(parts: &Parts, meta: &SnapshotMeta, sender: NodeId) -> Fetcher {
    let nodes = parts.peers.addresses_of(&meta.last_membership).into_iter();
    let mut sources: Vec<_> = nodes.filter(|(node, _)| *node != parts.own).collect();
    sources.sort_by_key(|(node, _)| *node != sender);
    Fetcher { log: parts.log.clone(), peers: parts.peers.clone(), sources, reason: FetchReason::Snapshot }
}

fn check_space_for_snapshot(log: &Log, item_bytes: u64) -> io::Result<()> {
    // The log estimates the size of a Raft snapshot from its last one, which may be much smaller. The new file is about
    // as long as the received items, and an eighth is added as a margin.
    let (free_bytes, estimated_bytes) = log.space_for_snapshot();
    if free_bytes < estimated_bytes.max(item_bytes + item_bytes / 8) {
        return Err(disk_full("a peer's snapshot"));
    }
    Ok(())
}

/// Returns the state, and the number of bytes of its items.
async fn import(begin: &SnapshotBegin, mut queue: mpsc::Receiver<Bytes>) -> io::Result<(State, u64)> {
    let mut importer = Importer::new();
    let mut bytes = 0;
    loop {
        let body = match tokio::time::timeout(SILENCE_MAX, queue.recv()).await {
            Ok(Some(body)) => body,
            Ok(None) => return Err(io::Error::other("the transfer has broken")),
            Err(_) => return Err(io::Error::other("the sender is silent")),
        };
        if body.is_empty() {
            let meta = begin.meta.clone();
            let state = blocking(move || snapshot::finish(importer, &meta)).await?;
            return Ok((state, bytes));
        }
        bytes += body.len() as u64;
        importer = snapshot::import(importer, body).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::messages::SNAPSHOT_PROGRESS;

    #[tokio::test]
    async fn an_install_that_panicked_is_given_up() {
        let (report, progress) = watch::channel(Progress::Working { bodies_fetched: 7 });
        let stop = CancellationToken::new().drop_guard();
        let transfer =
            Installation { from: 1, number: 5, next_sequence: 0, items: mpsc::channel(1).0, progress, _stop: stop };
        let installer = Installer { current: Mutex::new(Some(transfer)) };
        let question = messages::answer(SNAPSHOT_PROGRESS, &5u64);
        assert!(matches!(installer.continue_transfer(1, &question).await, Ok(Progress::Working { bodies_fetched: 7 })));
        // As if its task had panicked.
        drop(report);
        assert!(installer.continue_transfer(1, &question).await.unwrap_err().to_string().contains("start again"));
    }
}
