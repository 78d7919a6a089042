//! openraft's state machine over [`State`]: apply entries in order, publish the state, reply.
//!
//! On every node, openraft passes the committed entries to `apply`. For example, entry 42 contains a `Write`:
//! `apply_entry` calls [`State::apply`] with the command, its *stamp* (the index, and the times that the leader has
//! given it) and the length of its *body* (the written data). Then the new state is *published*: queries see it from
//! now on. Last, the leader replies to the proposer of entry 42.
//!
//! Invariants:
//!
//! * The state is only in memory. The log is durable, and so is an occasional Raft snapshot: the state at one index.
//!   A start loads the newest Raft snapshot and replays the later entries, without their bodies.
//! * A committed entry is not applied at once. Nodes and mounts with a [lease](crate::leases) answer reads from their
//!   own memory. So the entry waits until each of them has *heard* it: has stopped giving the answers that it outdates.
//! * Entries are applied in batches. A batch is published before its proposers get their replies, so a client that has
//!   a reply finds its effect. Cost: the first entry of a batch waits for the last one, some microseconds for each.
//!
//! [`builder`] writes a Raft snapshot, and [`install`] replaces the state with that of a Raft snapshot.

mod builder;
mod install;

use super::snapshot::{self, SnapshotData};
use crate::base::blocking::{blocking, compute};
use crate::base::payload::StoredMeta;
use crate::base::published;
use crate::base::types::*;
use crate::parts::Parts;
use builder::{Builder, is_damage, on_disk};
use futures_util::{Stream, StreamExt};
use keelfs_fs::{Command, FORMAT, LogIndex, Request, SessionId, Stamp, State};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub type Raft = openraft::Raft<Types, Machine>;

/// Committed entries. On the leader, each may come with the responder that takes the reply to its proposer.
type Batch = VecDeque<EntryResponder<Types>>;

/// The most entries that are applied between two publications.
const BATCH_ENTRIES_MAX: usize = 256;
/// How long entries may be applied on the thread of the other tasks, which wait meanwhile.
const INLINE_TIME: Duration = Duration::from_millis(5);
/// No session has this id.
const NO_SESSION: SessionId = SessionId(0);

/// Owns the state to which entries are applied. Queries read the published copies of it.
pub struct Machine {
    state: State,
    /// The last applied entry, if there is one, and the membership.
    meta: SnapshotMeta,
    parts: Arc<Parts>,
}

impl Machine {
    /// `loaded` is the Raft snapshot from which the published state was loaded.
    pub fn new(parts: Arc<Parts>, loaded: SnapshotMeta) -> Machine {
        let state = State::clone(&parts.published.state());
        let machine = Machine { state, meta: loaded, parts };
        machine.publish_loaded_stamp();
        machine
    }

    /// A new leader needs the term of the last stamp to ask the voters about the [downtime](crate::members::downtime).
    fn publish_loaded_stamp(&self) {
        if let Some(last) = &self.meta.last_log_id {
            let term = last.leader_id.term;
            let cluster = self.state.cluster_time();
            self.parts.published.set_last_stamp(published::LastStamp { index: 0, term, cluster, at: Instant::now() });
        }
    }

    fn apply_entry(&mut self, entry: &Entry) -> Applied {
        let index = LogIndex(entry.log_id.index);
        self.meta.last_log_id = Some(entry.log_id);
        match &entry.payload {
            EntryPayload::Normal(proposal) => {
                let Stamped { cluster, wall, request } = &*proposal.stamped;
                let stamp = Stamp { index, cluster: *cluster, wall: *wall };
                // This command may delete a snapshot of the tree, and freeing that snapshot's memory would take too
                // long for this thread. A clone of the state shares the memory, and so keeps it from being freed here.
                if matches!(request.command, Command::Snapshot(_)) {
                    tokio::spawn(free_later(self.state.clone()));
                }
                let outcome = self.state.apply(stamp, request, body_length(&proposal.body).into());
                self.parts.published.set_last_stamp(published::LastStamp {
                    index: index.0,
                    term: entry.log_id.leader_id.term,
                    cluster: self.state.cluster_time(),
                    at: Instant::now(),
                });
                Applied::Outcome(outcome)
            }
            EntryPayload::Blank => {
                self.state.skip(index);
                Applied::Nothing
            }
            EntryPayload::Membership(membership) => {
                let members: Vec<u64> = membership.nodes().map(|(node, _)| *node).collect();
                self.state.set_members(index, &members);
                self.meta.last_membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                Applied::Nothing
            }
        }
    }

    fn may_take_long(&self, entry: &Entry) -> bool {
        let EntryPayload::Normal(proposal) = &entry.payload else { return false };
        self.state.may_take_long(&proposal.stamped.request.command)
    }

    /// Apply and publish the entries of the batch up to the index `upto`, and reply.
    ///
    /// Applying blocks the other tasks of this thread. [`compute`] moves those tasks to another thread, but that costs
    /// more than most entries do. So it is used only from the first entry that may take long, or after [`INLINE_TIME`].
    fn apply_up_to(&mut self, batch: &mut Batch, upto: u64) -> io::Result<()> {
        let inline_until = Instant::now() + INLINE_TIME;
        let is_due = |entry: &Entry| entry.log_id.index <= upto;
        let is_cheap =
            |machine: &Machine, entry: &Entry| !machine.may_take_long(entry) && Instant::now() < inline_until;
        self.apply_while(batch, |machine, entry| is_due(entry) && is_cheap(machine, entry))?;
        if batch.front().is_some_and(|(entry, _)| is_due(entry)) {
            compute(|| self.apply_while(batch, |_, entry| is_due(entry)))?;
        }
        Ok(())
    }

    /// Apply entries from the front of the batch while `goes_on` accepts them.
    fn apply_while(&mut self, batch: &mut Batch, goes_on: impl Fn(&Machine, &Entry) -> bool) -> io::Result<()> {
        let mut replies = Vec::new();
        let mut hashes = Vec::new();
        let mut events = Vec::new();
        while let Some((entry, responder)) = batch.pop_front_if(|(entry, _)| goes_on(self, entry)) {
            let former_format = self.state.format();
            let applied = self.apply_entry(&entry);
            if self.state.format() > former_format && self.state.has_had_files() {
                self.parts.published.set_format_raised(self.state.applied());
            }
            // The entry may have raised the format beyond this build's, if the cluster was upgraded while this node was
            // down.
            if self.state.format() > FORMAT {
                return Err(io::Error::other(format!(
                    "the cluster uses format {} of the state, and this build reads up to {FORMAT}: upgrade this node",
                    self.state.format()
                )));
            }
            hashes.push((self.state.applied(), self.state.hash()));
            events.extend(self.state.take_events().into_iter().map(|event| (raised_by(&entry), event)));
            if let Some(responder) = responder {
                replies.push((responder, applied));
            }
        }

        if !hashes.is_empty() {
            self.parts.published.publish(&self.state, &hashes);
            self.parts.published.history.add(events, self.state.applied());
            self.parts.leases.forget_applied();
        }
        for (responder, applied) in replies {
            responder.send(applied);
        }
        Ok(())
    }

    /// For a peer that repairs itself with this node's state ([`crate::repair::state`]). `None`: no entry is applied.
    pub fn current(&mut self) -> Option<(StoredMeta, State)> {
        Some((StoredMeta::new(&self.meta)?, self.state.clone()))
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.meta.last_log_id, self.meta.last_membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(BATCH_ENTRIES_MAX);
        while let Some(batch) = batches.next().await {
            let mut batch = batch.into_iter().collect::<io::Result<Batch>>()?;
            while let (Some((first, _)), Some((last, _))) = (batch.front(), batch.back()) {
                let upto = self.parts.leases.wait_announced(first.log_id.index, last.log_id.index).await;
                self.apply_up_to(&mut batch, upto)?;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta = StoredMeta::new(&self.meta);
        Builder { meta, state: self.state.clone(), parts: self.parts.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        self.replace_state(meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot<SnapshotData>>> {
        let log = self.parts.log.clone();
        match blocking(move || snapshot::newest(&log)).await {
            // Replace a damaged Raft snapshot with one of the state in memory. If that does not fit on the disk, the
            // next call finds the damage again.
            Err(damage) if is_damage(&damage) => {
                tracing::warn!("replacing the newest snapshot: {damage}");
                self.get_snapshot_builder().await.build_snapshot().await.map(Some)
            }
            newest => newest?.map(|meta| on_disk(&self.parts.log, Some(&meta))).transpose(),
        }
    }
}

/// Keep a state for a moment, and then drop it on another thread.
///
/// Clones of a state share their memory, and whoever drops the last clone frees it. After a snapshot of the tree was
/// deleted, the last clone from before the deletion may have to free millions of items. That must not happen on the
/// thread that sends heartbeats. So `state`, which is such a clone, is kept until running queries have dropped theirs.
async fn free_later(state: State) -> io::Result<()> {
    /// A query that keeps its clone for longer frees the items itself. That costs time, and changes no result.
    const READERS_TIME: Duration = Duration::from_secs(1);
    tokio::time::sleep(READERS_TIME).await;
    blocking(move || {
        drop(state);
        Ok(())
    })
    .await
}

/// The session whose kernel has already reported this entry's events. [`NO_SESSION`]: all sessions must be told.
///
/// For a compare-and-swap, the kernel sees only that an attribute was set, and not that the file's content has changed.
fn raised_by(entry: &Entry) -> SessionId {
    let EntryPayload::Normal(proposal) = &entry.payload else { return NO_SESSION };
    let Request { command, session, .. } = &proposal.stamped.request;
    if command.delivery().is_swap { NO_SESSION } else { *session }
}
