//! What a server needs to answer a read: a state that is new enough, and the data of files.

use super::Replica;
use crate::base::blocking::blocking;
use crate::base::errors::{STOPPING, unless_stopped};
use crate::base::history::History;
use crate::base::views::Views;
use crate::leases::Leases;
use crate::repair::bodies::repair_body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_fs::{LogIndex, Piece, State};
use keelfs_log::{Log, StorageError};
use keelfs_protocol::TryError;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;

impl Replica {
    /// Leader only: a log index at or above every command that completed before this call. The caller must wait until
    /// that index is applied, and may then read.
    pub async fn read_index(&self) -> Result<LogIndex, TryError> {
        self.check_running()?;
        // A trusted leader need not ask a majority.
        match self.parts.leases.read_index() {
            Some(index) => Ok(index),
            None => self.confirmed_index().await,
        }
    }

    /// Like [`Replica::read_index`], but always asks a majority to confirm that this node leads.
    ///
    /// openraft waits until a majority has responded to anything that was sent after this call began
    /// (`core/raft_core.rs`, `handle_get_linearizer`). Concurrent calls share their heartbeats.
    ///
    /// openraft returns at least the index of the leader's own first entry (its `ReadLogId::new`), so nothing is read
    /// before all entries of earlier terms are applied. That also covers a leader that has restarted, because such a
    /// node never resumes its term.
    pub async fn confirmed_index(&self) -> Result<LogIndex, TryError> {
        self.check_running()?;
        let linearizer = unless_stopped(&self.parts.stop, self.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await;
        let Some(linearizer) = linearizer else { return Err(TryError::Stopped { why: STOPPING.into() }) };
        match linearizer {
            Ok(linearizer) => Ok(LogIndex(linearizer.read_log_id().index())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(self.not_leader(forward.leader_id))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(TryError::NotLeader { leader: None })
            }
            Err(RaftError::Fatal(fatal)) => Err(self.stopped(&fatal)),
        }
    }

    pub fn leases(&self) -> &Leases {
        &self.parts.leases
    }

    /// The newest published state. This never waits.
    pub fn state(&self) -> Arc<State> {
        self.parts.published.state()
    }

    pub fn history(&self) -> &History {
        &self.parts.published.history
    }

    pub fn views(&self) -> &Views {
        &self.parts.views
    }

    /// Wait until this replica has applied `index`. `false`: not before the deadline.
    pub async fn wait_applied(&self, index: LogIndex, deadline: Instant) -> bool {
        self.parts.published.wait(index, deadline).await
    }

    /// The applied index. It changes whenever a batch has been applied and published.
    pub fn applied(&self) -> watch::Receiver<LogIndex> {
        self.parts.published.watch()
    }

    /// `None`: this node's log lacks the body.
    pub fn body_length(&self, index: LogIndex) -> Option<u32> {
        self.parts.log.body_length(index.0)
    }

    #[inline(never)]
    pub fn read_body(&self, index: LogIndex, offset: u32, length: u32) -> BoxFuture<'_, Result<Bytes, StorageError>> {
        Box::pin(async move {
            if let Some(bytes) = self.parts.log.cached_body(index.0, offset, length) {
                return Ok(bytes);
            }
            let log = self.parts.log.clone();
            let read = blocking(move || Ok(log.read_body(index.0, offset, length)));
            read.await.unwrap_or_else(|source| Err(StorageError::Io { operation: "read", file: "log".into(), source }))
        })
    }

    /// Read a range of a file on another thread. `None`: some piece cannot be read from this node's log.
    pub async fn read_pieces(&self, pieces: Vec<Piece>) -> Option<Bytes> {
        let log = self.parts.log.clone();
        blocking(move || Ok(concatenate(&log, pieces))).await.unwrap_or(None)
    }

    /// Replace a damaged body with the copy of a peer, in a task of its own. Does nothing if the body is being
    /// repaired, or could not be repaired recently.
    pub fn repair_body(&self, index: LogIndex, damage: &StorageError) {
        let replica = self.clone();
        let damage = damage.to_string();
        tokio::spawn(async move { repair_body(&replica.parts, &replica.repairing, index, &damage).await });
    }
}

fn concatenate(log: &Log, pieces: Vec<Piece>) -> Option<Bytes> {
    let mut bytes = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Hole { length } => bytes.resize(bytes.len() + length as usize, 0),
            Piece::Body { index, offset, length } => {
                let part = log.read_body(index.0, offset, length).ok()?;
                if part.len() != length as usize {
                    return None;
                }
                bytes.extend_from_slice(&part);
            }
        }
    }
    Some(bytes.into())
}
