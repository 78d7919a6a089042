//! Receiving a snapshot of the leader: the items, then the missing bodies, then openraft installs it.
//!
//! ```text
//! begin ─ items ─ items ─ … ─ end │ import: each item becomes a part of the state at once
//!                                 │ fetch: bodies to which the state refers and that this node lacks, made durable
//!                                 │ stage: the state as a durable file with a temporary name
//!                                 │ install: openraft truncates the log; the file is renamed; the state is replaced
//! ```
//!
//! This order makes it safe against crashes. Until the rename, the disk contains the old log and the old snapshot, a
//! file that the next start removes, and some bodies without references, which are reclaimed. After the rename,
//! every fetched body is durable.
//!
//! If the disk cannot hold the old and the new bodies together, the transfer fails. The node then frees
//! [dead bodies](super::dead_bodies), and the next transfer gets further.
//!
//! The bodies of entries that this node has applied are never fetched. The node may have freed them, and after a power
//! failure the leader may not know that they are dead, until it commits with this node's help. They might not fit, and
//! a witness cannot send them. If such a body was lost instead, reads and the scrub repair it, as without a transfer.
//!
//! There is one transfer at a time: a new one ends the former one. Deliberately absent: resuming. An interrupted
//! transfer starts again, but most of the bodies have arrived by then.

use super::bodies::{Fetcher, all_missing};
use crate::base::blocking::{blocking, compute, disk_full, durable, io_error, is_full};
use crate::base::types::*;
use crate::parts::Parts;
use crate::peers::messages::{self, Progress, SnapshotBegin, SnapshotItems};
use crate::storage::machine::Raft;
use crate::storage::snapshot::{self, Received, SnapshotData};
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Importer, LogIndex, State};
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

/// The current transfer, if there is one.
#[derive(Default)]
pub struct Installer {
    current: Mutex<Option<Installation>>,
}

struct Installation {
    from: NodeId,
    name: u64,
    next_sequence: u64,
    /// An empty message marks the end. A channel that only closes means that the transfer has broken.
    items: mpsc::Sender<Bytes>,
    progress: watch::Receiver<Progress>,
    /// Ends the install when the transfer is replaced.
    _stop: DropGuard,
}

impl Installation {
    /// The progress of the install. An install that ended without a result has panicked.
    fn progress(&self) -> io::Result<Progress> {
        let ended = self.progress.has_changed().is_err();
        match self.progress.borrow().clone() {
            Progress::Working { .. } if ended => Err(given_up()),
            progress => Ok(progress),
        }
    }
}

impl Installer {
    /// Respond to the first message of a transfer.
    pub async fn begin(
        &self,
        raft: &Raft,
        parts: &Arc<Parts>,
        from: NodeId,
        begin: SnapshotBegin,
    ) -> io::Result<Progress> {
        let own = parts.metrics.now().vote;
        if own > Vote::from(begin.vote) {
            return Ok(Progress::Installed { vote: own.into() });
        }
        let applied = parts.published.applied().0;
        if applied > 0 && begin.meta.last.index <= applied {
            let vote = accept(raft, begin.vote.into()).await?;
            // The leader will count the snapshot's entries as stored here. But entries are applied before they are
            // durable, and the response to a heartbeat does not wait for them either.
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
            name: begin.transfer,
            next_sequence: 0,
            items,
            progress,
            _stop: stop.clone().drop_guard(),
        };
        // This drops the former transfer, which stops it and unlocks the space.
        *self.current.lock().await = Some(transfer);
        let (raft, parts) = (raft.clone(), parts.clone());
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            let installed = install(&raft, &parts, from, begin, queue).await;
            if installed.as_ref().is_err_and(is_full) {
                parts.disks.note_shortage();
            }
            let done = match installed {
                Ok(vote) => Progress::Installed { vote: vote.into() },
                Err(e) => Progress::Failed { why: e.to_string() },
            };
            report.send_replace(done);
        }));
        Ok(Progress::Working { bodies_fetched: 0 })
    }

    /// Respond to a later message: items, their end, or a question about the progress.
    pub async fn proceed(&self, from: NodeId, message: &Message) -> io::Result<Progress> {
        let (name, sequence) = match message.kind {
            messages::SNAPSHOT_ITEMS => {
                let SnapshotItems { transfer, sequence } = messages::header(message).map_err(io_error)?;
                (transfer, Some(sequence))
            }
            _ => (messages::header(message).map_err(io_error)?, None),
        };
        let mut current = self.current.lock().await;
        let is_meant = |transfer: &&mut Installation| transfer.from == from && transfer.name == name;
        let current = current.as_mut().filter(is_meant).ok_or_else(given_up)?;
        if let Some(sequence) = sequence {
            if sequence != current.next_sequence {
                return Err(io::Error::other(format!("received items {sequence}, expected {}", current.next_sequence)));
            }
            current.next_sequence += 1;
        }
        if message.kind != messages::SNAPSHOT_PROGRESS {
            // If the import has ended, its progress contains the reason.
            let _ = current.items.send(message.body.clone()).await;
        }
        current.progress()
    }
}

fn given_up() -> io::Error {
    io::Error::other("this snapshot transfer was given up; start again")
}

/// This node's vote after a message of this leader, by the rules of Raft. The leader treats the response as that of a
/// follower.
async fn accept(raft: &Raft, leader: Vote) -> io::Result<Vote> {
    let heartbeat = AppendRequest { vote: leader, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    match raft.append_entries(heartbeat).await.map_err(io_error)? {
        Err(openraft::raft::AppendError::HigherVote(higher)) => Ok(higher),
        _ => Ok(leader),
    }
}

/// Everything that can fail must fail before openraft begins the install: then a failure ends the node.
async fn install(
    raft: &Raft,
    parts: &Parts,
    from: NodeId,
    begin: SnapshotBegin,
    queue: mpsc::Receiver<Bytes>,
) -> io::Result<Vote> {
    let space = parts.space.clone().lock_owned().await;
    let (state, bytes) = import(&begin, queue).await?;
    let meta = begin.meta.snapshot_meta().map_err(io_error)?;
    let nodes = parts.peers.addresses_of(&meta.last_membership).into_iter();
    let mut sources: Vec<_> = nodes.filter(|(node, _)| *node != parts.own).collect();
    sources.sort_by_key(|(node, _)| *node != from);
    let log = parts.log.clone();
    let mut fetcher = Fetcher { log: log.clone(), peers: parts.peers.clone(), sources, is_repair: false };
    let copying = parts.catching_up.begin_copy(parts.own);
    let unapplied = LogIndex(parts.published.applied().0 + 1);
    // Without an end: entries that a leader appends meanwhile may be truncated again, and their bodies with them.
    // Fetched bodies remain.
    let uncertain = unapplied.0..u64::MAX;
    if bugs::is_enabled(Bug::InstallWithoutBodies) && state.is_witness(parts.own) {
        parts.retention.hear(state.applied());
    }
    let progress = |remaining| copying.note(remaining);
    let mut dead = fetcher.fetch_missing(&state, &parts.retention, unapplied, uncertain, progress).await?;
    let first = parts.retention.first_needed(&state);
    compute(|| dead.extend(all_missing(&log, &state, first, 0..0).take_while(|index| *index < unapplied.0)));
    let (free, needed) = log.space_for_snapshot();
    // The own snapshot may be small. The file of this one is about as long as its items.
    if free < needed.max(bytes + bytes / 8) {
        return Err(disk_full("a peer's snapshot"));
    }
    // The lock on the space is moved along, so that the next transfer waits until this has ended.
    let staged = blocking(move || {
        snapshot::check_bodies(&log, &state, first, &dead)?;
        let staged = snapshot::stage(&log, &begin.meta, &state)?;
        Ok(Received { state, dead, staged, space })
    });
    let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(Box::new(staged.await?)) };
    let installed = raft.install_full_snapshot(begin.vote.into(), snapshot).await;
    installed.map(|response| response.vote).map_err(io_error)
}

/// Import items as they arrive. Returns the state, and the number of bytes of its items.
async fn import(begin: &SnapshotBegin, mut queue: mpsc::Receiver<Bytes>) -> io::Result<(State, u64)> {
    let (mut importer, mut bytes) = (Importer::new(), 0);
    loop {
        let body = match tokio::time::timeout(SILENCE_MAX, queue.recv()).await {
            Ok(Some(body)) => body,
            Ok(None) => return Err(io::Error::other("the transfer has broken")),
            Err(_) => return Err(io::Error::other("the sender is silent")),
        };
        if body.is_empty() {
            let meta = begin.meta.clone();
            return Ok((blocking(move || snapshot::finish(importer, &meta)).await?, bytes));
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
            Installation { from: 1, name: 5, next_sequence: 0, items: mpsc::channel(1).0, progress, _stop: stop };
        let installer = Installer { current: Mutex::new(Some(transfer)) };
        let question = messages::answer(SNAPSHOT_PROGRESS, &5u64);
        assert!(matches!(installer.proceed(1, &question).await, Ok(Progress::Working { bodies_fetched: 7 })));
        // As if its task had panicked.
        drop(report);
        assert!(installer.proceed(1, &question).await.unwrap_err().to_string().contains("start again"));
    }
}
