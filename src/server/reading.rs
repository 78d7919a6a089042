//! Queries and reads from the state of this node.
//!
//! A node with a lease answers from its own state ([`Replica::leases`]). Otherwise, a linearizable read gets a log
//! index from the leader ([`super::gate`] combines these requests), waits until this node has applied it, and uses the
//! published state. The bytes of files come from this node's log. If its disk has lost some, they come from another
//! node.
//!
//! A witness sends its clients on to the next node. It lacks most bodies, and with a lease it would make every change
//! wait for the slowest machine. It only answers queries that may be stale.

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
use keelfs_raft::{Local, Replica, StorageError, compute};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout_at;

/// How long one node may take to send a piece that this disk has lost.
const FETCH_TIME: Duration = Duration::from_secs(3);
/// The pieces of one read are read in batches, so many at the same time.
const BATCHES_AT_ONCE: usize = 8;
const BATCH_PIECES_MAX: usize = 4096;
/// How often a read starts again because the data was replaced and reclaimed meanwhile.
const READ_TRIES: usize = 8;

pub(crate) struct Reader {
    replica: Replica,
    leader: Arc<LeaderClient<Replica>>,
    gate: ReadGate,
    pub(crate) delegations: Delegations,
}

/// How a client asks.
#[derive(Clone, Copy)]
pub(crate) struct ReadOptions {
    pub freshness: Freshness,
    /// The session whose delegation the answer need not wait for.
    pub holder: SessionId,
    pub deadline: Instant,
}

impl Reader {
    pub(crate) fn new(replica: Replica, leader: Arc<LeaderClient<Replica>>) -> Reader {
        let asked = leader.clone();
        let gate = ReadGate::new(move || {
            let leader = asked.clone();
            async move { leader.read_index(false, Instant::now() + READ_INDEX_TIME).await }.boxed()
        });
        Reader { delegations: Delegations::new(replica.clone(), leader.clone()), replica, leader, gate }
    }

    /// Clients of all releases try another node after this error.
    fn must_be_data_node(&self) -> Result<(), TryError> {
        if self.replica.is_witness() { Err(Unavailable::Witness.into()) } else { Ok(()) }
    }

    /// An index at or above everything that completed before this call.
    async fn read_index(&self, freshness: Freshness, deadline: Instant) -> Result<LogIndex, TryError> {
        // Without leases, every leader asks a majority, and nodes of earlier releases do not know the other request.
        let confirmed = freshness == Freshness::Confirmed && self.replica.leases().is_enabled();
        if confirmed || self.leader.is_leader() {
            // openraft combines the requests itself. Another queue in front of it would only add waiting.
            self.leader.read_index(confirmed, deadline).await
        } else {
            self.gate.pass(deadline).await
        }
    }

    /// The published state, as fresh as requested.
    async fn state(&self, freshness: Freshness, deadline: Instant) -> Result<Arc<State>, TryError> {
        self.replica.going_on()?;
        if freshness != Freshness::Nearest && !bugs::is_enabled(Bug::LocalRead) {
            let index = self.read_index(freshness, deadline).await?;
            if !self.replica.wait_applied(index, deadline).await {
                return Err(Unavailable::Lagging.into());
            }
        }
        Ok(self.replica.state())
    }

    /// Look at a state that is as fresh as requested, and in which no delegation `blocks`. `look` returns also what its
    /// result depends on.
    pub(crate) async fn with_state<T>(
        &self,
        ReadOptions { freshness, deadline, .. }: ReadOptions,
        blocks: impl Fn(&State) -> Vec<Blocked>,
        look: impl Fn(&Arc<State>) -> (T, Option<Vec<Object>>),
    ) -> Result<Local<T>, TryError> {
        self.replica.going_on()?;
        if freshness != Freshness::Nearest {
            self.must_be_data_node()?;
        }
        let look = |state: &Arc<State>| {
            let blockers = if freshness == Freshness::Nearest { Vec::new() } else { blocks(state) };
            if !blockers.is_empty() {
                return (Err(blockers), Some(Vec::new()));
            }
            let (value, dependencies) = look(state);
            (Ok(value), dependencies)
        };
        loop {
            let Local { value, dependencies } = if freshness == Freshness::Linearizable
                && let Some(local) = self.replica.leases().answer(deadline, &look).await
            {
                local
            } else {
                Local { value: look(&self.state(freshness, deadline).await?).0, dependencies: None }
            };
            match value {
                Ok(value) => return Ok(Local { value, dependencies }),
                Err(blockers) => Box::pin(self.delegations.recall_all(blockers, deadline)).await?,
            }
        }
    }

    /// Keep a linearizable state for a backup, in which nothing below `path` is borrowed: it could have a later change
    /// of another client, but not an earlier queued one. `None`: too many are kept.
    pub(crate) async fn keep_view(&self, path: Bytes, deadline: Instant) -> Result<Option<LogIndex>, TryError> {
        self.must_be_data_node()?;
        let (views, top) = (self.replica.views(), Query::Resolve { path });
        let borrowed = |state: Arc<State>| match state.answer(&top) {
            Ok(Answer::Attributes(found)) => state.delegations_below(found.ino, Cause::View),
            _ => state.blockers(&top, SessionId(0)),
        };
        self.state(Freshness::Linearizable, deadline).await?;
        while let Some(at) = views.keep() {
            let all = views.get(at).map(borrowed).unwrap_or_default();
            if all.is_empty() {
                return Ok(Some(at));
            }
            views.end(at);
            self.delegations.recall_all(all, deadline).await?;
        }
        Ok(None)
    }

    pub(crate) fn query_view(&self, at: LogIndex, query: &Query) -> Tried<Answer> {
        self.replica.going_on()?;
        Ok(self.kept_state(at).and_then(|state| answer(&state, query)))
    }

    /// At most [`READ_BYTES_MAX`] bytes.
    pub(crate) async fn read_view(&self, at: LogIndex, range: FileRange, deadline: Instant) -> Tried<(Head, Bytes)> {
        match self.kept_state(at).and_then(|state| content(&state, &content_query(range))) {
            Ok(content) => Ok(Ok(self.read_content(&content, deadline).await?)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    fn kept_state(&self, at: LogIndex) -> Result<Arc<State>, Refusal> {
        self.replica.views().get(at).ok_or(Refusal::SessionEnded)
    }

    /// An answer, and whether a client may keep it.
    pub(crate) async fn query(&self, query: &Query, options: ReadOptions) -> Result<LeasedAnswer, TryError> {
        let look = |state: &Arc<State>| {
            let sizes = || state.snapshot_sizes_with(&|index| self.replica.body_length(index));
            let answer = match query {
                Query::SnapshotSizes => Ok(Answer::SnapshotSizes(compute(sizes))),
                _ => answer(state, query),
            };
            let dependencies = state.dependencies(query, &answer);
            let without_xattrs = inodes(&answer).filter(|ino| state.has_no_xattrs(*ino)).collect();
            ((answer, without_xattrs), dependencies)
        };
        let Local { value: (answer, without_xattrs), dependencies } =
            self.with_state(options, |state| state.blockers(query, options.holder), look).await?;
        Ok(LeasedAnswer { answer, dependencies, without_xattrs })
    }

    /// At most [`READ_BYTES_MAX`] bytes of a file, and whether a client may keep them.
    pub(crate) async fn read(&self, range: FileRange, options: ReadOptions) -> Tried<(LeasedHead, Bytes)> {
        self.must_be_data_node()?;
        // An empty range has the same version and dependencies, and no extents to list.
        let empty = content_query(FileRange { length: 0, ..range });
        let find = |state: &Arc<State>| (state.clone(), state.dependencies(&empty, &state.answer(&empty)));
        let Local { value: state, dependencies } =
            self.with_state(options, |state| state.blockers(&empty, options.holder), find).await?;
        let version = content(&state, &empty).map(|content| content.version);
        let read = self.read_from(state, &content_query(range), options.deadline).await?;
        Ok(read.map(|(head, bytes)| {
            // If the content was replaced while it was read, the bytes are newer than the state.
            let dependencies = dependencies.filter(|_| version == Ok(head.version));
            (LeasedHead { head, dependencies }, bytes)
        }))
    }

    async fn read_content(&self, content: &Content, deadline: Instant) -> Result<(Head, Bytes), TryError> {
        let bytes = timeout_at(deadline.into(), self.bytes(&content.pieces, deadline)).await;
        let bytes = bytes.unwrap_or(Err(Unavailable::SlowRead.into()))?;
        Ok((Head { version: content.version, size: content.size }, bytes))
    }

    /// Read from this state, or from a newer one if the data is replaced meanwhile.
    async fn read_from(&self, mut state: Arc<State>, query: &Query, deadline: Instant) -> Tried<(Head, Bytes)> {
        let mut tries = 0;
        loop {
            let content = match content(&state, query) {
                Ok(content) => content,
                Err(refusal) => return Ok(Err(refusal)),
            };
            let error = match self.read_content(&content, deadline).await {
                Ok(read) => return Ok(Ok(read)),
                Err(error) => error,
            };
            // The log reclaims replaced data also while it is being read. Then the newest state no longer refers to it.
            state = self.replica.state();
            if self::content(&state, query).as_ref() == Ok(&content) {
                return Err(error);
            }
            tries += 1;
            if tries == READ_TRIES {
                let newest = self::content(&state, query);
                return Ok(newest.and_then(|newest| Err(Refusal::VersionMismatch { current: newest.version })));
            }
        }
    }

    async fn bytes(&self, pieces: &[Piece], deadline: Instant) -> Result<Bytes, TryError> {
        match pieces {
            [] => Ok(Bytes::new()),
            [piece] => self.piece(*piece, deadline).await,
            _ => {
                let batches = pieces.chunks(pieces.len().div_ceil(BATCHES_AT_ONCE).min(BATCH_PIECES_MAX));
                let reads: Vec<_> = batches.map(|batch| self.batch(batch, deadline)).collect();
                let parts: Vec<Bytes> = stream::iter(reads).buffered(BATCHES_AT_ONCE).try_collect().await?;
                Ok(parts.concat().into())
            }
        }
    }

    async fn batch(&self, pieces: &[Piece], deadline: Instant) -> Result<Bytes, TryError> {
        if let [piece] = pieces {
            return self.piece(*piece, deadline).await;
        }
        if let Some(bytes) = self.replica.read_pieces(pieces.to_vec()).await {
            return Ok(bytes);
        }
        let mut bytes = BytesMut::new();
        for piece in pieces {
            bytes.extend_from_slice(&self.piece(*piece, deadline).await?);
        }
        Ok(bytes.freeze())
    }

    async fn piece(&self, piece: Piece, deadline: Instant) -> Result<Bytes, TryError> {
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

    /// A part that this disk has lost, from the first node that has it.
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
                _ => {}
            }
        }
        self.replica.examine_body(part.index).await;
        Err(TryError::Unreadable { why: damage.to_string() })
    }

    /// The free bytes are those that can be written before the cluster is full: a majority's disks have space for them,
    /// beside their reserves. The leader knows them. If it does not answer, this node's own disk counts.
    pub(crate) async fn capacity(&self, deadline: Instant) -> Capacity {
        let free_bytes = match self.leader.writable_bytes(deadline).await {
            Some(bytes) => bytes,
            None => self.replica.writable_bytes(),
        };
        Capacity { total_bytes: free_bytes.saturating_add(self.replica.status().log_bytes), free_bytes }
    }
}

fn answer(state: &State, query: &Query) -> Result<Answer, Refusal> {
    if query.may_take_long() { compute(|| state.answer(query)) } else { state.answer(query) }
}

fn content_query(FileRange { ino, offset, length }: FileRange) -> Query {
    Query::Content { ino, offset, length: length.min(READ_BYTES_MAX).into() }
}

/// The inodes whose attributes an answer contains.
fn inodes(answer: &Result<Answer, Refusal>) -> impl Iterator<Item = Ino> {
    let (one, entries) = match answer {
        Ok(Answer::Attributes(attributes)) => (Some(attributes.ino), &[][..]),
        Ok(Answer::Directory { entries, .. }) => (None, &entries[..]),
        _ => (None, &[][..]),
    };
    one.into_iter().chain(entries.iter().map(|entry| entry.attributes.ino))
}

fn content(state: &State, query: &Query) -> Result<Content, Refusal> {
    let is_long =
        matches!(*query, Query::Content { ino, offset, length } if state.has_many_extents(ino, offset, length));
    let found = if is_long { answer(state, query) } else { state.answer(query) };
    match found? {
        Answer::Content(content) => Ok(content),
        _ => Err(Refusal::WrongKind),
    }
}
