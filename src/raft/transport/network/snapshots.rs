//! Sending a Raft snapshot to a peer that lacks entries which this node has purged. The response to any message can end
//! the transfer.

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
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long the response to one message of a Raft snapshot may take.
pub(super) const SNAPSHOT_MESSAGE_TIME: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The receiver distinguishes transfers by sender and this number.
static NEXT_TRANSFER: AtomicU64 = AtomicU64::new(1);

enum Transfer {
    Continues,
    /// The receiver has installed the Raft snapshot or does not need it, or it knows a higher vote.
    Done(SnapshotResponse<Types>),
}

impl Connection {
    /// Send the newest Raft snapshot, and wait until the receiver has installed it.
    pub(super) async fn send_snapshot(&self, vote: Vote) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let no_snapshot = || unreadable(io::Error::other("there is no snapshot to send"));
        self.send_horizon().await?;

        // Opening a Raft snapshot reads all of it, which is wasted if the receiver does not need it. So first begin a
        // transfer with the metadata alone.
        let log = self.parts.log.clone();
        let newest = blocking(move || snapshot::newest(&log)).await.map_err(unreadable)?.ok_or_else(no_snapshot)?;
        if let Transfer::Done(response) = self.begin_transfer(next_transfer_number(), vote, newest).await? {
            return Ok(response);
        }

        // Opening may take longer than the receiver waits for items, and the receiver then gives up the first transfer.
        // So the items are sent in a second transfer, which begins when the Raft snapshot is open.
        let log = self.parts.log.clone();
        let opened = blocking(move || snapshot::open(&log)).await.map_err(unreadable)?;
        let (meta, reader) = opened.ok_or_else(no_snapshot)?;
        let transfer = next_transfer_number();
        if let Transfer::Done(response) = self.begin_transfer(transfer, vote, meta).await? {
            return Ok(response);
        }
        let mut items = reader.peekable();
        for sequence in 0.. {
            let read = blocking(move || snapshot::next_items(&mut items).map(|body| (body, items)));
            let (body, rest) = read.await.map_err(unreadable)?;
            if body.is_empty() {
                break;
            }
            items = rest;
            let header = SnapshotItems { transfer, sequence };
            if let Transfer::Done(response) = self.send_in_transfer(messages::SNAPSHOT_ITEMS, &header, body).await? {
                return Ok(response);
            }
        }

        // After the end, the receiver fetches the bodies to which the Raft snapshot refers, which has no time limit.
        let mut status = self.send_in_transfer(messages::SNAPSHOT_END, &transfer, Bytes::new()).await?;
        loop {
            if let Transfer::Done(response) = status {
                return Ok(response);
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            status = self.send_in_transfer(messages::SNAPSHOT_PROGRESS, &transfer, Bytes::new()).await?;
        }
    }

    /// Tell a witness that it is one, so that it does not fetch all bodies along with the Raft snapshot. The snapshot
    /// itself may be from before the witness was added.
    async fn send_horizon(&self) -> Rpc<()> {
        let state = self.parts.published.state();
        if !state.is_witness(self.node) {
            return Ok(());
        }
        self.ask(self.purpose, messages::HORIZON, &state.horizon(), SNAPSHOT_MESSAGE_TIME).await
    }

    /// Begin the transfer with this number, which ends the former transfer.
    async fn begin_transfer(&self, transfer: u64, vote: Vote, meta: StoredMeta) -> Rpc<Transfer> {
        let request = SnapshotBegin { transfer, vote: vote.into(), meta };
        self.send_in_transfer(messages::SNAPSHOT_BEGIN, &request, Bytes::new()).await
    }

    async fn send_in_transfer<Q: Serialize>(&self, kind: u8, request: &Q, body: Bytes) -> Rpc<Transfer> {
        let response = call(&self.link(self.purpose)?, kind, request, body, SNAPSHOT_MESSAGE_TIME).await;
        let (progress, _) = response.map_err(rpc_error)?;
        match progress {
            Progress::Working { .. } => Ok(Transfer::Continues),
            // Despite its name, this response stands for all the cases of `Done`.
            Progress::Installed { vote } => Ok(Transfer::Done(SnapshotResponse::new(vote.into()))),
            Progress::Failed { why } => {
                tracing::warn!("node {} could not install a snapshot: {why}", self.node);
                Err(unreachable(why))
            }
        }
    }
}

fn next_transfer_number() -> u64 {
    NEXT_TRANSFER.fetch_add(1, Ordering::Relaxed)
}

/// Log that this node cannot read its Raft snapshot. That must not end the node, so the error says that the peer is
/// unreachable. openraft then asks for the snapshot again, and a damaged one is replaced at that time.
fn unreadable(error: io::Error) -> RPCError<Types> {
    tracing::warn!("cannot send the newest snapshot: {error}");
    unreachable(error)
}
