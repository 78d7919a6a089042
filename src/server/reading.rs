//! Queries and reads from the state of this node.
//!
//! A linearizable answer must reflect every change that completed before the query began. A node with a lease answers
//! from its own state ([`Replica::leases`]). Any other node asks the leader for a *read index*, a log index that covers
//! all those changes, and waits until it has applied that index. A client may also accept a stale answer
//! ([`Freshness::Nearest`]), or demand that a majority confirms the read index ([`Freshness::Confirmed`]).
//!
//! A mount that holds a delegation may have changes that no node knows yet. If a query needs what is delegated, the
//! delegation is a *blocker*. The node *recalls* it, which makes the mount send its changes, and runs the query again.
//!
//! A read of a file has two steps. For example, the state says that the range consists of 8 KiB of the body of entry
//! 41, and a hole. Then the node reads these *pieces* from its log. If its disk has lost a piece, it fetches the piece
//! from another node.
//!
//! A witness answers only queries that may be stale, and otherwise makes its clients try the next node. A witness lacks
//! most bodies. And each change waits for all nodes with a lease, so a witness with a lease would make every change
//! wait for the slowest machine.

use super::delegations::Delegations;
use super::gate::ReadGate;
use super::leader::LeaderClient;
use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::READ_INDEX_TIME;
use keelfs_fs::{Answer, Blocked, Cause, Content, Ino, LogIndex, Object, Piece, Query, Refusal, SessionId, State};
use keelfs_protocol::links::{ConnectionKind, Destination};
use keelfs_protocol::{
    BodyPart, Capacity, FetchBody, FileRange, Freshness, Head, LeasedAnswer, LeasedHead, READ_BYTES_MAX, Tried,
    TryError, Unavailable,
};
use keelfs_raft::{LocalAnswer, Replica, StorageError, compute};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout_at;

/// How long one node may take to send a piece that this disk has lost.
const FETCH_TIME: Duration = Duration::from_secs(3);
/// The pieces of one read are split into batches. This is the most batches that are read at the same time.
const BATCHES_AT_ONCE: usize = 8;
/// The most pieces in one batch.
const BATCH_PIECES_MAX: usize = 4096;
/// The most tries of a read whose data is replaced and reclaimed during each try.
const READ_TRIES: usize = 8;

/// Answers queries and reads of files, from the current state or from a view.
pub(crate) struct Reader {
    replica: Replica,
    leader: Arc<LeaderClient<Replica>>,
    /// Lets many reads share one request for a read index.
    gate: ReadGate,
    pub(crate) delegations: Delegations,
}

/// The conditions under which a query or a read is answered.
#[derive(Clone, Copy)]
pub(crate) struct ReadOptions {
    pub freshness: Freshness,
    /// The session of the client if it holds a delegation, which then does not block the client's own reads. Otherwise
    /// 0, which is the number of no session.
    pub holder: SessionId,
    pub deadline: Instant,
}

impl Reader {
    pub(crate) fn new(replica: Replica, leader: Arc<LeaderClient<Replica>>) -> Reader {
        let gate_leader = leader.clone();
        let gate = ReadGate::new(move || {
            let leader = gate_leader.clone();
            let confirmed = false;
            async move { leader.read_index(confirmed, Instant::now() + READ_INDEX_TIME).await }.boxed()
        });
        Reader { delegations: Delegations::new(replica.clone(), leader.clone()), replica, leader, gate }
    }

    /// Fails on a witness. Clients of all releases try another node after this error.
    fn must_be_data_node(&self) -> Result<(), TryError> {
        if self.replica.is_witness() { Err(Unavailable::Witness.into()) } else { Ok(()) }
    }

    /// An index at or above everything that completed before this call.
    async fn read_index(&self, freshness: Freshness, deadline: Instant) -> Result<LogIndex, TryError> {
        // Only a cluster with leases needs a special request for a confirmed index. Without leases, a majority confirms
        // every read index anyway, and the leader may run an earlier release that does not know that request.
        let confirmed = freshness == Freshness::Confirmed && self.replica.leases().is_enabled();
        if confirmed || self.leader.is_leader() {
            // Bypass the gate. It asks only for unconfirmed indexes. And on the leader, openraft combines the requests
            // itself, so another queue in front of it would only add waiting.
            self.leader.read_index(confirmed, deadline).await
        } else {
            self.gate.pass(deadline).await
        }
    }

    /// The published state, as fresh as requested.
    async fn state(&self, freshness: Freshness, deadline: Instant) -> Result<Arc<State>, TryError> {
        self.replica.check_running()?;
        // `Bug::LocalRead` is a deliberate bug that the tests must find: it skips the wait, and so gives stale answers.
        if freshness != Freshness::Nearest && !bugs::is_enabled(Bug::LocalRead) {
            let index = self.read_index(freshness, deadline).await?;
            let is_applied = self.replica.wait_applied(index, deadline).await;
            if !is_applied {
                return Err(Unavailable::Lagging.into());
            }
        }
        Ok(self.replica.state())
    }

    /// Compute a value from a state that is as fresh as requested. Both functions may be called several times.
    ///
    /// `blockers` returns the delegations that hold something which the value needs. They are recalled first, unless a
    /// stale value is enough.
    ///
    /// `evaluate` returns the value and its *dependencies*, the objects whose change would outdate it (`None`:
    /// unknown). The result of this function has these dependencies only if a client may cache the value.
    pub(crate) async fn with_state<T>(
        &self,
        ReadOptions { freshness, deadline, .. }: ReadOptions,
        blockers: impl Fn(&State) -> Vec<Blocked>,
        evaluate: impl Fn(&Arc<State>) -> (T, Option<Vec<Object>>),
    ) -> Result<LocalAnswer<T>, TryError> {
        self.replica.check_running()?;
        if freshness != Freshness::Nearest {
            self.must_be_data_node()?;
        }

        let evaluate_unless_blocked = |state: &Arc<State>| {
            let delegations = if freshness == Freshness::Nearest { Vec::new() } else { blockers(state) };
            if !delegations.is_empty() {
                // A node with a lease holds a result back until it has applied the entries that touch the result's
                // dependencies. The list of blockers never reaches the client, and need not be fresh: after the recall,
                // the loop below begins again. So it gets no dependencies, and the recall begins at once.
                return (Err(delegations), Some(Vec::new()));
            }
            let (value, dependencies) = evaluate(state);
            (Ok(value), dependencies)
        };
        loop {
            // Answer under this node's lease if possible. Otherwise get a state that is fresh enough, and answer from
            // that; no client may cache such an answer.
            let under_lease = match freshness {
                Freshness::Linearizable => self.replica.leases().answer(deadline, &evaluate_unless_blocked).await,
                Freshness::Nearest | Freshness::Confirmed => None,
            };
            let LocalAnswer { value, dependencies } = match under_lease {
                Some(local) => local,
                None => {
                    let (value, _) = evaluate_unless_blocked(&self.state(freshness, deadline).await?);
                    LocalAnswer { value, dependencies: None }
                }
            };
            match value {
                Ok(value) => return Ok(LocalAnswer { value, dependencies }),
                Err(delegations) => Box::pin(self.delegations.recall_all(delegations, deadline)).await?,
            }
        }
    }

    /// Keep a linearizable state as a view for a backup, and return its index. `None`: the node has too many views.
    ///
    /// Nothing below `path` may be delegated in that state. Otherwise the view could lack a change that is still in the
    /// holder's queue, but contain a later change of another client. Programs have never seen such a tree.
    pub(crate) async fn keep_view(&self, path: Bytes, deadline: Instant) -> Result<Option<LogIndex>, TryError> {
        self.must_be_data_node()?;
        let views = self.replica.views();
        let resolve_path = Query::Resolve { path };
        let blockers_in = |state: Arc<State>| match state.answer(&resolve_path) {
            Ok(Answer::Attributes(found)) => state.delegations_below(found.ino, Cause::View),
            // The path does not exist, but its creation may be in a holder's queue. The second argument names a session
            // whose delegation does not count. Here all delegations count, and no session has the number 0.
            _ => state.blockers(&resolve_path, SessionId(0)),
        };

        // Wait until this node's state is fresh. Then keep the newest state as a view. If that view has blockers, give
        // it up, recall them, and try again with a newer state.
        self.state(Freshness::Linearizable, deadline).await?;
        loop {
            let Some(at) = views.keep() else { return Ok(None) };
            // `get` fails only if the view has ended already. The client then learns that at its first use of the view.
            let blockers = views.get(at).map(blockers_in).unwrap_or_default();
            if blockers.is_empty() {
                return Ok(Some(at));
            }
            views.end(at);
            self.delegations.recall_all(blockers, deadline).await?;
        }
    }

    pub(crate) fn query_view(&self, at: LogIndex, query: &Query) -> Tried<Answer> {
        self.replica.check_running()?;
        Ok(self.kept_state(at).and_then(|state| answer(&state, query)))
    }

    /// Read at most [`READ_BYTES_MAX`] bytes of a file from the view at this index.
    pub(crate) async fn read_view(&self, at: LogIndex, range: FileRange, deadline: Instant) -> Tried<(Head, Bytes)> {
        match self.kept_state(at).and_then(|state| content(&state, &content_query(range))) {
            Ok(content) => Ok(Ok(self.read_content(&content, deadline).await?)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// The state of the view at this index. The protocol reports a view that has ended as `SessionEnded`.
    fn kept_state(&self, at: LogIndex) -> Result<Arc<State>, Refusal> {
        self.replica.views().get(at).ok_or(Refusal::SessionEnded)
    }

    /// Answer a query. The result also says whether a client may cache the answer.
    pub(crate) async fn query(&self, query: &Query, options: ReadOptions) -> Result<LeasedAnswer, TryError> {
        let blockers = |state: &State| state.blockers(query, options.holder);
        let evaluate = |state: &Arc<State>| {
            let answer = self.answer_with_log(state, query);
            let dependencies = state.dependencies(query, &answer);
            // The client also learns which of the inodes in the answer have no extended attributes.
            let without_xattrs = inodes(&answer).filter(|ino| state.has_no_xattrs(*ino)).collect();
            ((answer, without_xattrs), dependencies)
        };
        let LocalAnswer { value, dependencies } = self.with_state(options, blockers, evaluate).await?;
        let (answer, without_xattrs) = value;
        Ok(LeasedAnswer { answer, dependencies, without_xattrs })
    }

    /// Answer a query from a state. One query needs this node's log too: the sizes of snapshots depend on the lengths
    /// of the bodies.
    fn answer_with_log(&self, state: &State, query: &Query) -> Result<Answer, Refusal> {
        match query {
            Query::SnapshotSizes => {
                let sizes = compute(|| state.snapshot_sizes_with(&|index| self.replica.body_length(index)));
                Ok(Answer::SnapshotSizes(sizes))
            }
            _ => answer(state, query),
        }
    }

    /// Read at most [`READ_BYTES_MAX`] bytes of a file. The result also says whether a client may cache them.
    pub(crate) async fn read(&self, range: FileRange, options: ReadOptions) -> Tried<(LeasedHead, Bytes)> {
        self.must_be_data_node()?;

        // First get a fresh state, and only then list the extents of the range, which may be slow: `with_state` may run
        // its functions several times. They ask about an empty range of the file instead, which has the same version,
        // blockers and dependencies as the real range.
        let empty = content_query(FileRange { length: 0, ..range });
        let blockers = |state: &State| state.blockers(&empty, options.holder);
        let take_state = |state: &Arc<State>| (state.clone(), state.dependencies(&empty, &state.answer(&empty)));
        let LocalAnswer { value: state, dependencies } = self.with_state(options, blockers, take_state).await?;
        let version_in_state = content(&state, &empty).map(|content| content.version);

        let read = self.read_from(state, &content_query(range), options.deadline).await?;
        Ok(read.map(|(head, bytes)| {
            // If the content was replaced during the read, the bytes come from a newer state than the dependencies do,
            // and must not be cached.
            let dependencies = if version_in_state == Ok(head.version) { dependencies } else { None };
            (LeasedHead { head, dependencies }, bytes)
        }))
    }

    /// Read the bytes to which the pieces of `content` refer. The [`Head`] has the version and the size of the file.
    async fn read_content(&self, content: &Content, deadline: Instant) -> Result<(Head, Bytes), TryError> {
        let read = timeout_at(deadline.into(), self.read_pieces(&content.pieces, deadline)).await;
        let bytes = read.unwrap_or(Err(Unavailable::SlowRead.into()))?;
        Ok((Head { version: content.version, size: content.size }, bytes))
    }

    /// Read from this state, or from a newer one if the data is replaced meanwhile.
    async fn read_from(&self, mut state: Arc<State>, query: &Query, deadline: Instant) -> Tried<(Head, Bytes)> {
        let mut tries = 0;
        loop {
            let wanted = match content(&state, query) {
                Ok(wanted) => wanted,
                Err(refusal) => return Ok(Err(refusal)),
            };
            let error = match self.read_content(&wanted, deadline).await {
                Ok(read) => return Ok(Ok(read)),
                Err(error) => error,
            };

            // The log reclaims replaced data even during a read. So the error is real only if the newest state still
            // refers to the same data.
            state = self.replica.state();
            if content(&state, query).as_ref() == Ok(&wanted) {
                return Err(error);
            }
            tries += 1;
            if tries == READ_TRIES {
                // Give up, and tell the client that the file has changed, or why it cannot be read any more.
                let refusal = match content(&state, query) {
                    Ok(newest) => Refusal::VersionMismatch { current: newest.version },
                    Err(refusal) => refusal,
                };
                return Ok(Err(refusal));
            }
        }
    }

    /// The concatenated bytes of these pieces. Many pieces are read in parallel batches.
    async fn read_pieces(&self, pieces: &[Piece], deadline: Instant) -> Result<Bytes, TryError> {
        match pieces {
            [] => Ok(Bytes::new()),
            [piece] => self.read_piece(*piece, deadline).await,
            _ => {
                let batch_length = pieces.len().div_ceil(BATCHES_AT_ONCE).min(BATCH_PIECES_MAX);
                let reads: Vec<_> = pieces.chunks(batch_length).map(|batch| self.read_batch(batch, deadline)).collect();
                let parts: Vec<Bytes> = stream::iter(reads).buffered(BATCHES_AT_ONCE).try_collect().await?;
                Ok(parts.concat().into())
            }
        }
    }

    async fn read_batch(&self, pieces: &[Piece], deadline: Instant) -> Result<Bytes, TryError> {
        if let [piece] = pieces {
            return self.read_piece(*piece, deadline).await;
        }
        if let Some(bytes) = self.replica.read_pieces(pieces.to_vec()).await {
            return Ok(bytes);
        }

        // This node's log lacks some pieces. Read them one by one, so that the missing ones come from other nodes.
        let mut bytes = BytesMut::new();
        for piece in pieces {
            bytes.extend_from_slice(&self.read_piece(*piece, deadline).await?);
        }
        Ok(bytes.freeze())
    }

    async fn read_piece(&self, piece: Piece, deadline: Instant) -> Result<Bytes, TryError> {
        match piece {
            Piece::Hole { length } => Ok(BytesMut::zeroed(length as usize).freeze()),
            Piece::Body { index, offset, length } => {
                let part = BodyPart { index, offset, length };
                match self.own_body(part).await {
                    Ok(bytes) => Ok(bytes),
                    Err(damage) => self.fetch(part, damage, deadline).await,
                }
            }
        }
    }

    /// Exactly this part of a body, from this node's log.
    pub(crate) async fn own_body(&self, part: BodyPart) -> Result<Bytes, StorageError> {
        let bytes = self.replica.read_body(part.index, part.offset, part.length).await?;
        if bytes.len() == part.length as usize { Ok(bytes) } else { Err(StorageError::NoBody { index: part.index.0 }) }
    }

    /// Fetch a part that this disk has lost from the first node that has it, and start the repair of the local body.
    /// `damage` is the error of the local read.
    async fn fetch(&self, part: BodyPart, damage: StorageError, deadline: Instant) -> Result<Bytes, TryError> {
        let others = self.replica.members().into_iter().filter(|(node, _)| *node != self.replica.id());
        for (node, address) in others {
            let to = Destination { address, node: Some(node), lane: ConnectionKind::Bulk };
            let deadline = deadline.min(Instant::now() + FETCH_TIME);
            match self.leader.links.ask(to, FetchBody { part }, Bytes::new(), deadline).await {
                Ok(((), bytes)) if bytes.len() == part.length as usize => {
                    tracing::debug!("read entry {} from node {node}, because here {damage}", part.index.0);
                    self.replica.repair_body(part.index, &damage);
                    return Ok(bytes);
                }
                // Try the next node.
                _ => {}
            }
        }

        // No node has sent the part. If the body is damaged here, make this node's status say so.
        self.replica.examine_body(part.index).await;
        Err(TryError::Unreadable { why: damage.to_string() })
    }

    /// The total and the free space. The free bytes are those that a majority's disks have space for, beside their
    /// reserves. Only the leader knows that number, so a follower asks the leader. If the leader does not answer, the
    /// follower reports the free space of its own disk.
    pub(crate) async fn capacity(&self, deadline: Instant) -> Capacity {
        // `None`: this node is the leader itself, or has got no answer from the leader.
        let free_bytes = match self.leader.writable_bytes(deadline).await {
            Some(bytes) => bytes,
            None => self.replica.writable_bytes(),
        };
        Capacity { total_bytes: free_bytes.saturating_add(self.replica.status().log_bytes), free_bytes }
    }
}

/// Answer a query from a state. A slow query lets another thread take over the other tasks meanwhile.
fn answer(state: &State, query: &Query) -> Result<Answer, Refusal> {
    if query.may_take_long() { compute(|| state.answer(query)) } else { state.answer(query) }
}

fn content_query(FileRange { ino, offset, length }: FileRange) -> Query {
    Query::Content { ino, offset, length: length.min(READ_BYTES_MAX).into() }
}

/// The inodes whose attributes an answer contains.
fn inodes(answer: &Result<Answer, Refusal>) -> impl Iterator<Item = Ino> {
    let (single, listed) = match answer {
        Ok(Answer::Attributes(attributes)) => (Some(attributes.ino), &[][..]),
        Ok(Answer::Directory { entries, .. }) => (None, &entries[..]),
        _ => (None, &[][..]),
    };
    single.into_iter().chain(listed.iter().map(|entry| entry.attributes.ino))
}

/// Run a [`content_query`], which says where the bytes of a range are.
fn content(state: &State, query: &Query) -> Result<Content, Refusal> {
    // The function `answer` treats every query for content as slow, and hands the other tasks to another thread. That
    // is worth its cost only for a range with many extents. For other ranges, the state is asked directly.
    let is_slow =
        matches!(*query, Query::Content { ino, offset, length } if state.has_many_extents(ino, offset, length));
    let found = if is_slow { answer(state, query) } else { state.answer(query) };
    match found? {
        Answer::Content(content) => Ok(content),
        _ => Err(Refusal::WrongKind),
    }
}
