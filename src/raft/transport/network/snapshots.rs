//! Sending a Raft snapshot to a peer that lacks entries which this node has purged.
//!
//! The Raft snapshot is the whole state at one index, stored as a sequence of *items* of bounded size. A *transfer*
//! consists of these messages: `SNAPSHOT_BEGIN` with the metadata, `SNAPSHOT_ITEMS` for each batch of items, and
//! `SNAPSHOT_END`. The sender then repeats `SNAPSHOT_PROGRESS` until the receiver has
//! [installed](crate::repair::install) the snapshot. All messages use the link `self.purpose`, which is this node's
//! separate link to the peer for Raft snapshots.
//!
//! The response to any message can end the transfer. For example, a receiver that does not need the snapshot says so in
//! its response to `SNAPSHOT_BEGIN`.

use super::connection::{Connection, rpc_error, unreachable};
use crate::base::blocking::blocking;
use crate::base::payload::StoredMeta;
use crate::base::types::{Types, Vote};
use crate::peers::links::call;
use crate::peers::messages::{self, Progress, SnapshotBegin, SnapshotItems};
use crate::storage::snapshot;
use crate::transport::pipeline::Rpc;
use bytes::Bytes;
use openraft::errors::{RPCError, StreamingError};
use openraft::raft::SnapshotResponse;
use serde::Serialize;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long the response to one message of a Raft snapshot may take.
pub(super) const SNAPSHOT_MESSAGE_TIME: Duration = Duration::from_secs(30);
/// How often the receiver of a Raft snapshot is asked for its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Identifies transfers of Raft snapshots. The receiver distinguishes them by sender and this number.
static NEXT_TRANSFER: AtomicU64 = AtomicU64::new(1);

/// How the transfer of a Raft snapshot has ended.
enum TransferEnd {
    /// The receiver has installed the Raft snapshot or does not need it, or it knows a higher vote.
    Done(SnapshotResponse<Types>),
    Failed(StreamingError<Types>),
}

impl From<RPCError<Types>> for TransferEnd {
    fn from(error: RPCError<Types>) -> TransferEnd {
        TransferEnd::Failed(error.into())
    }
}

/// An IO error means that this node cannot read its Raft snapshot. That must not end the node, so the peer counts as
/// unreachable. openraft then asks for the snapshot again, and a damaged one is replaced at that time.
impl From<io::Error> for TransferEnd {
    fn from(error: io::Error) -> TransferEnd {
        tracing::warn!("cannot send the newest snapshot: {error}");
        unreachable(error).into()
    }
}

impl Connection {
    /// Send the newest Raft snapshot, and wait until the receiver has installed it. `vote` names this leader and its
    /// term. A receiver that knows a higher vote installs nothing, and responds with that vote.
    pub(super) async fn send_snapshot(&self, vote: Vote) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let Err(end) = self.send_until_end(vote).await;
        match end {
            TransferEnd::Done(response) => Ok(response),
            TransferEnd::Failed(error) => Err(error),
        }
    }

    /// Send the messages of the transfer, until a response or a failure ends it. So that `?` can return from each step,
    /// every end is an `Err`, even a success.
    async fn send_until_end(&self, vote: Vote) -> Result<Infallible, TransferEnd> {
        let no_snapshot = || io::Error::other("there is no snapshot to send");
        self.tell_horizon().await?;

        // Opening a Raft snapshot reads all of it, which is wasted if the receiver does not need it. So first begin a
        // transfer with the metadata alone. If the receiver needs no Raft snapshot, that ends this function.
        let log = self.parts.log.clone();
        let newest = blocking(move || snapshot::newest(&log)).await?.ok_or_else(no_snapshot)?;
        self.begin_transfer(vote, newest).await?;

        // Opening may take longer than the receiver waits for items, and the receiver then gives up the first transfer.
        // So the items are sent in a second transfer, which begins when the Raft snapshot is open.
        let log = self.parts.log.clone();
        let (meta, reader) = blocking(move || snapshot::open(&log)).await?.ok_or_else(no_snapshot)?;
        let transfer = self.begin_transfer(vote, meta).await?;
        let mut items = reader.peekable();
        for sequence in 0.. {
            // The reader moves to the blocking thread, and comes back with the next items.
            let (body, rest) = blocking(move || snapshot::next_items(&mut items).map(|body| (body, items))).await?;
            if body.is_empty() {
                break;
            }
            items = rest;
            self.send_in_transfer(messages::SNAPSHOT_ITEMS, &SnapshotItems { transfer, sequence }, body).await?;
        }
        self.send_in_transfer(messages::SNAPSHOT_END, &transfer, Bytes::new()).await?;

        // The receiver now fetches the bodies to which the Raft snapshot refers, which has no time limit.
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            self.send_in_transfer(messages::SNAPSHOT_PROGRESS, &transfer, Bytes::new()).await?;
        }
    }

    /// If the peer is a witness, send it the *horizon*: the index up to which it needs no bodies. That also tells the
    /// peer that it is a witness. The Raft snapshot that follows may not say so, because it may be from before the
    /// witness was added. Without this message, the witness would then fetch all bodies like a data node.
    async fn tell_horizon(&self) -> Rpc<()> {
        let state = self.parts.published.state();
        if !state.is_witness(self.node) {
            return Ok(());
        }
        self.ask(self.purpose, messages::HORIZON, &state.horizon(), SNAPSHOT_MESSAGE_TIME).await
    }

    /// Begin the transfer of a Raft snapshot, which ends the former transfer. Returns the number of the new one.
    async fn begin_transfer(&self, vote: Vote, meta: StoredMeta) -> Result<u64, TransferEnd> {
        let transfer = NEXT_TRANSFER.fetch_add(1, Ordering::Relaxed);
        let request = SnapshotBegin { transfer, vote: vote.into(), meta };
        self.send_in_transfer(messages::SNAPSHOT_BEGIN, &request, Bytes::new()).await?;
        Ok(transfer)
    }

    /// Send one message of a Raft snapshot's transfer. `Ok` means that the transfer continues.
    async fn send_in_transfer<Q: Serialize>(&self, kind: u8, request: &Q, body: Bytes) -> Result<(), TransferEnd> {
        let response = call(&self.link(self.purpose)?, kind, request, body, SNAPSHOT_MESSAGE_TIME).await;
        let (progress, _) = response.map_err(rpc_error)?;
        match progress {
            Progress::Working { .. } => Ok(()),
            // Despite its name, this response stands for all the cases of `Done`.
            Progress::Installed { vote } => Err(TransferEnd::Done(SnapshotResponse::new(vote.into()))),
            Progress::Failed { why } => {
                tracing::warn!("node {} could not install a snapshot: {why}", self.node);
                Err(unreachable(why).into())
            }
        }
    }
}
