//! Fetches the whole state from a peer, if this node's Raft snapshot is damaged.
//!
//! Once the first entries of its log are purged, a node cannot rebuild its state without a Raft snapshot. So it fetches
//! a peer's state before Raft starts.
//!
//! A peer's state contains only committed entries, so it may replace anything here. This node keeps its vote, and the
//! entries of its log that continue that state. It stores the state in three steps, after each of which it may crash:
//!
//! 1. It fetches the bodies to which the state refers. After a crash, the Raft snapshot is still damaged, and the
//!    repair begins again.
//! 2. It writes the new Raft snapshot. After a crash, the next start finds that snapshot with its bodies, and does step
//!    3 itself ([`purge_unusable`](crate::storage::entries::purge_unusable)).
//! 3. It purges its log, if the log does not lead up to the new Raft snapshot.

use super::bodies::{FetchReason, Fetcher};
use crate::base::blocking::{blocking, durable, is_full};
use crate::base::errors::storage_error;
use crate::base::payload::StoredMeta;
use crate::members::retention::Retention;
use crate::peers::Peers;
use crate::peers::messages::{self, FETCH_STATE, FetchedState};
use crate::storage::entries::unrepaired;
use crate::storage::machine::Raft;
use crate::storage::snapshot;
use anyhow::Context;
use bytes::Bytes;
use keelfs_fs::{Importer, LogIndex, State};
use keelfs_log::{Log, StorageError};
use keelfs_net::{Message, NodeId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const MESSAGE_TIME: Duration = Duration::from_secs(30);
/// For how long the peers are asked again if none can send a state. All nodes may be starting.
const PATIENCE: Duration = Duration::from_secs(30);
const ASK_EVERY: Duration = Duration::from_millis(500);
/// A receiver that has been silent for so long counts as dead.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The most nodes that receive the state at the same time.
const EXPORTS_MAX: usize = 8;

/// The states that are being sent, by receiver.
#[derive(Default)]
pub struct Exports {
    current: Mutex<BTreeMap<NodeId, Export>>,
}

struct Export {
    meta: StoredMeta,
    /// The encoded items for each of the next responses. The channel closes after the last one.
    items: Arc<tokio::sync::Mutex<mpsc::Receiver<Bytes>>>,
    /// When the receiver last sent a request.
    asked: Instant,
}

impl Exports {
    /// Respond to the node `to` with the next items. The `sequence` 0 begins a new transfer.
    pub async fn serve(&self, raft: &Raft, to: NodeId, sequence: u64) -> anyhow::Result<Message> {
        if sequence == 0 {
            self.begin(raft, to).await?;
        }
        let (meta, items) = {
            let mut current = self.current.lock();
            let export = current.get_mut(&to).context("this transfer has not begun")?;
            export.asked = Instant::now();
            (export.meta.clone(), export.items.clone())
        };
        let body = items.lock().await.recv().await;
        let ended = body.is_none();
        if ended {
            self.current.lock().remove(&to);
        }
        Ok(messages::message(FETCH_STATE, &FetchedState { meta, ended }, body.unwrap_or_default())?)
    }

    /// Take the current state for the node `to`, and start a thread that encodes it as fast as that node asks.
    async fn begin(&self, raft: &Raft, to: NodeId) -> anyhow::Result<()> {
        let applied = raft.with_state_machine(|machine| Box::pin(std::future::ready(machine.current()))).await;
        let (meta, state) = applied?.context("no entry is applied here yet")?;
        let (send, items) = mpsc::channel(1);
        let export = Export { meta, items: Arc::new(tokio::sync::Mutex::new(items)), asked: Instant::now() };

        let mut current = self.current.lock();
        current.retain(|_, export| export.asked.elapsed() < SILENCE_MAX);
        if current.len() >= EXPORTS_MAX && !current.contains_key(&to) {
            anyhow::bail!("too many nodes are receiving the state");
        }
        current.insert(to, export);
        drop(current);

        let runtime = tokio::runtime::Handle::current();
        tokio::task::spawn_blocking(move || {
            let mut items = state.export().map(|item| snapshot::encode(&item)).peekable();
            // If an item cannot be encoded, the transfer ends early. The receiver then refuses the incomplete state.
            while let Ok(body) = snapshot::next_items(&mut items)
                && !body.is_empty()
            {
                let sent = runtime.block_on(tokio::time::timeout(SILENCE_MAX, send.send(body)));
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
            }
        });
        Ok(())
    }
}

/// Replace the damaged Raft snapshot with the state of a peer. If no peer helps, the error is `damage`, with the reason
/// added.
pub async fn fetch_snapshot(
    log: &Log,
    peers: &Arc<Peers>,
    retention: &Retention,
    damage: &StorageError,
) -> Result<(), StorageError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let mut why = "there is no other node".to_string();
        for (node, address) in peers.others() {
            match fetch_from(log, peers, retention, node, address).await {
                Ok(index) => {
                    tracing::warn!("fetched the state of node {node} at entry {index}, because here {damage}");
                    return Ok(());
                }
                // No other peer can help if this disk is full.
                Err(e) if is_full(&e) => return Err(storage_error(&e).unwrap_or(damage).duplicate()),
                Err(e) => why = format!("node {node}: {e}"),
            }
        }
        if Instant::now() >= deadline {
            return Err(unrepaired(damage, &why));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Returns the index of the fetched state.
async fn fetch_from(
    log: &Log,
    peers: &Arc<Peers>,
    retention: &Retention,
    node: NodeId,
    address: SocketAddr,
) -> io::Result<u64> {
    let (meta, state) = receive(peers, node, address).await?;
    let own_log = log.state();
    // If this log is purged beyond the peer's state, the entries between the two would be missing.
    if own_log.last_purged.is_some_and(|purged| purged.index > meta.last.index) {
        return Err(io::Error::other(format!("it is only at entry {}", meta.last.index)));
    }

    let mut sources = peers.others();
    sources.sort_by_key(|(source, _)| *source != node);
    let mut fetcher = Fetcher { log: log.clone(), peers: peers.clone(), sources, reason: FetchReason::Snapshot };
    let after_committed = log.committed().or(own_log.last_purged).map_or(0, |id| id.index + 1);
    let log_end = own_log.last.map_or(after_committed, |last| last.index + 1);
    let maybe_uncommitted = after_committed..log_end;
    let ignore_progress = |_| ();
    let from = LogIndex(0);
    let dead = fetcher.fetch_missing(&state, retention, from, maybe_uncommitted, ignore_progress).await?;

    let first_needed = retention.first_needed(&state);
    {
        let log = log.clone();
        let meta = meta.clone();
        blocking(move || {
            snapshot::check_bodies(&log, &state, first_needed, &dead)?;
            snapshot::write(&log, &meta, &state)
        })
        .await?;
    }

    // The log ends too early, or has entries that were never committed, unless it has the snapshot's last entry.
    let log_continues_snapshot = log.entry_id(meta.last.index) == Some(meta.last);
    if !log_continues_snapshot {
        durable(|done| log.purge(meta.last, done)).await?;
    }
    Ok(meta.last.index)
}

async fn receive(peers: &Peers, node: NodeId, address: SocketAddr) -> io::Result<(StoredMeta, State)> {
    let mut importer = Importer::new();
    for sequence in 0u64.. {
        let (FetchedState { meta, ended }, items) =
            peers.ask((node, address), FETCH_STATE, &sequence, MESSAGE_TIME).await?;
        if ended {
            return blocking(move || Ok((meta.clone(), snapshot::finish(importer, &meta)?))).await;
        }
        importer = snapshot::import(importer, items).await?;
    }
    Err(io::Error::other("the state does not end"))
}
