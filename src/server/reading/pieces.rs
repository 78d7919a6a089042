//! Reads the bytes of a file from the log, or from another node if this disk has lost them.
//!
//! The state describes a range of a file as a list of *pieces*: parts of bodies, and holes. After many small writes, a
//! range can have thousands of pieces. So consecutive pieces form a *batch*, which another thread reads in one call,
//! and several batches are read in parallel.

use super::reader::Reader;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use keelfs_fs::Piece;
use keelfs_protocol::links::{ConnectionKind, Destination};
use keelfs_protocol::{BodyPart, FetchBody, TryError};
use keelfs_raft::StorageError;
use std::time::{Duration, Instant};

/// How long one node may take to send a piece that this disk has lost.
const FETCH_TIME: Duration = Duration::from_secs(3);
const BATCHES_AT_ONCE: usize = 8;
const BATCH_PIECES_MAX: usize = 4096;

impl Reader {
    pub(super) async fn read_pieces(&self, pieces: &[Piece], deadline: Instant) -> Result<Bytes, TryError> {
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

    /// Fetch a part that this disk has lost, and start the repair of the local body. `damage` is the error of the local
    /// read.
    async fn fetch(&self, part: BodyPart, damage: StorageError, deadline: Instant) -> Result<Bytes, TryError> {
        let others = self.replica.members().into_iter().filter(|(node, _)| *node != self.replica.id());
        for (node, address) in others {
            let to = Destination { address, node: Some(node), lane: ConnectionKind::Bulk };
            let deadline = deadline.min(Instant::now() + FETCH_TIME);
            // The connections of `self.leader` can reach any node.
            match self.leader.links.ask(to, FetchBody { part }, Bytes::new(), deadline).await {
                Ok(((), bytes)) if bytes.len() == part.length as usize => {
                    tracing::debug!("read entry {} from node {node}, because here {damage}", part.index.0);
                    self.replica.repair_body(part.index, &damage);
                    return Ok(bytes);
                }
                _ => {}
            }
        }

        // If the body is damaged here, make this node's status say so.
        self.replica.examine_body(part.index).await;
        Err(TryError::Unreadable { why: damage.to_string() })
    }
}
