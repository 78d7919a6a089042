//! Replaces damaged entries of the log with the copies of peers.
//!
//! When a starting node opens its log, entries in the middle may be unreadable, and [`supply`] fetches copies for that
//! *gap*. Later, a read may find a wrong checksum, and calls [`repair`].
//!
//! A peer sends only entries that it has applied, so every copy is committed. The log accepts a copy only if it has the
//! id of the damaged entry. If that id is unreadable too, the copy must fit the entries before and after it.

use crate::base::blocking::{blocking, durable, io_error};
use crate::base::published::Published;
use crate::base::types::{SharedMetrics, body_length};
use crate::members::admission::AdmissionControl;
use crate::parts::Parts;
use crate::peers::Peers;
use crate::peers::messages::{self, FETCH_ENTRIES};
use keelfs_base::limits::APPEND_BYTES_MAX;
use keelfs_log::{Entry, EntryId, Log, StorageError};
use keelfs_net::{Identity, Message, NodeAddress, NodeId};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

const FETCH_TIME: Duration = Duration::from_secs(5);
/// For how long the peers are asked again if none sends the entries. The peers may be starting too.
pub const PATIENCE: Duration = Duration::from_secs(15);
const ASK_EVERY: Duration = Duration::from_millis(500);
/// The most bytes of commands and bodies in one response. The commands travel in the header of a message, whose size is
/// limited.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// The most bytes that are fetched for one gap in the log. A disk with a larger gap counts as lost.
const GAP_BYTES_MAX: usize = 64 << 20;

const _: () = assert!(RESPONSE_BYTES_MAX <= APPEND_BYTES_MAX);

/// Respond to a peer's request for a range of entries. Reads the disk.
pub fn serve(log: &Log, published: &Published, range: Range<u64>) -> io::Result<Message> {
    let end = range.end.min(published.applied().0 + 1);
    let with_bodies = true;
    let entries = log.entries(range.start, end, RESPONSE_BYTES_MAX, with_bodies).map_err(io_error)?;
    let (entries, bodies) = messages::pack(entries).map_err(io_error)?;
    messages::message(FETCH_ENTRIES, &entries, bodies).map_err(io_error)
}

/// Fetch copies for a gap in the log, from the peer that has most of them. The result may be incomplete, or empty.
///
/// `range` includes the first intact entry after the gap. The log uses its copy only for a comparison, so a result
/// without that copy is complete too.
///
/// The log is not open yet, and it contains the membership. So the caller passes the `members` that the node remembers
/// elsewhere. This must be called within a runtime, on a thread that may block.
pub fn supply<P: Into<NodeAddress> + Clone>(
    own: &Identity,
    members: &BTreeMap<NodeId, P>,
    range: Range<u64>,
) -> Vec<Entry> {
    let admission = Arc::<AdmissionControl>::default();
    let peers = Peers::new(own.clone(), members.clone(), admission, SharedMetrics::default());
    tokio::runtime::Handle::current().block_on(async {
        tracing::warn!("entries of {range:?} are damaged here; asking the other nodes for them");
        let deadline = Instant::now() + PATIENCE;
        loop {
            let mut best = Vec::<Entry>::new();
            let mut why = "there is no other node".to_string();
            for (node, address) in peers.others() {
                match fetch(&peers, node, address, range.clone()).await {
                    Ok(found) if found.len() > best.len() => best = found,
                    Ok(_) => why = format!("node {node} does not have them"),
                    Err(e) => why = format!("node {node}: {e}"),
                }
            }
            // The gap's own last entry is `range.end - 2`.
            let is_complete = best.last().is_some_and(|last| last.id.index + 2 >= range.end);
            if is_complete || Instant::now() >= deadline {
                if best.is_empty() {
                    tracing::error!("no other node has the entries of {range:?}: {why}");
                }
                return best;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    })
}

/// Fetch the consecutive entries of a range that one node has. They begin after the start of the range if the node has
/// purged the first ones.
async fn fetch(peers: &Peers, node: NodeId, address: SocketAddr, range: Range<u64>) -> io::Result<Vec<Entry>> {
    let mut found = Vec::<Entry>::new();
    let mut bytes = 0;
    loop {
        let from = found.last().map_or(range.start, |last| last.id.index + 1);
        if from >= range.end || bytes > GAP_BYTES_MAX {
            return Ok(found);
        }
        let (packed, bodies) = peers.ask((node, address), FETCH_ENTRIES, &(from..range.end), FETCH_TIME).await?;
        let entries = messages::unpack(packed, bodies).map_err(io_error)?;
        let Some(first) = entries.first().map(|entry| entry.id.index) else { return Ok(found) };
        let are_consecutive = entries.iter().zip(first..).all(|(entry, index)| entry.id.index == index);
        // Only the first response may begin later than it was asked to.
        let begins_right = if found.is_empty() { first >= from } else { first == from };
        if !are_consecutive || !begins_right {
            return Ok(found);
        }
        bytes += entries.iter().map(|entry| entry.command.len() + body_length(&entry.body) as usize).sum::<usize>();
        found.extend(entries);
    }
}

/// Replace a damaged entry with an intact copy, asking the peers for the time `patience`. If that fails, the error is
/// `damage`, with the reason added.
pub async fn repair(parts: &Parts, index: u64, damage: &StorageError, patience: Duration) -> Result<(), StorageError> {
    let deadline = Instant::now() + patience;
    loop {
        match try_once(parts, index).await {
            Ok(node) => {
                tracing::warn!("repaired entry {index} with the copy of node {node}: {damage}");
                return Ok(());
            }
            Err(why) if Instant::now() >= deadline => return Err(unrepaired(damage, &why)),
            Err(_) => tokio::time::sleep(ASK_EVERY).await,
        }
    }
}

/// Returns the sender of the stored copy, or why there is none.
async fn try_once(parts: &Parts, index: u64) -> Result<NodeId, String> {
    let Parts { log, peers, .. } = parts;
    if log.entry_id(index).is_none() {
        return Err("it is not in the log".into());
    }
    let mut why = "there is no other node".to_string();
    for (node, address) in parts.current_peers() {
        let copy = fetch(peers, node, address, index..index + 1).await.map(|mut found| found.pop());
        match copy {
            Ok(Some(entry)) => {
                let is_replaced = replace(log, entry).await.map_err(|e| e.to_string())?;
                if is_replaced {
                    return Ok(node);
                }
                why = format!("node {node} has another entry there");
            }
            Ok(None) => why = format!("node {node} does not have it"),
            Err(e) => why = format!("node {node}: {e}"),
        }
    }
    Err(why)
}

/// Returns `false` if this is not a copy of the entry that the log contains.
async fn replace(log: &Log, entry: Entry) -> io::Result<bool> {
    let reader = log.clone();
    let accepted = blocking(move || Ok(reader.accepts_entry(&entry).map_err(io_error)?.then_some(entry)));
    let Some(entry) = accepted.await? else { return Ok(false) };
    durable(|done| log.repair_entry(entry, done)).await?;
    Ok(true)
}

/// At a start, purge the entries up to `snapshot_end`, the last entry of the newest Raft snapshot, if they are
/// unusable.
///
/// The node itself does not need these entries, and keeps them only for peers that lag a little. They are unusable in
/// two cases:
///
/// * One of them is damaged.
/// * The log neither contains nor has purged the entry `snapshot_end`. That happens if the node has crashed after it
///   installed a peer's Raft snapshot, and before it purged its log. The log may then contain entries that were never
///   committed.
///
/// The purge keeps the bodies to which files refer. A damaged one is repaired when it is read.
pub async fn purge_unusable(log: &Log, snapshot_end: EntryId) -> io::Result<()> {
    let is_purged = log.state().last_purged.is_some_and(|purged| purged.index >= snapshot_end.index);
    let log_fits_snapshot = is_purged || log.entry_id(snapshot_end.index) == Some(snapshot_end);
    let why = if log_fits_snapshot {
        let reading = log.clone();
        let damage = blocking(move || Ok(first_damage(&reading, snapshot_end.index + 1))).await?;
        let Some(damage) = damage else { return Ok(()) };
        damage.to_string()
    } else {
        "it contradicts the snapshot".into()
    };
    tracing::warn!("purged the log up to entry {}, which a snapshot covers: {why}", snapshot_end.index);
    durable(|done| log.purge(snapshot_end, done)).await
}

/// Looks only at the headers and commands of the entries before `end`. Other errors, such as a failed read, give
/// `None`: whoever reads those entries later reports them.
fn first_damage(log: &Log, end: u64) -> Option<StorageError> {
    let with_bodies = false;
    let mut from = 0;
    loop {
        match log.entries(from, end, RESPONSE_BYTES_MAX, with_bodies) {
            Ok(entries) => {
                let Some(last) = entries.last() else { break None };
                from = last.id.index + 1;
            }
            Err(damage @ StorageError::Damaged { .. }) => break Some(damage),
            Err(_) => break None,
        }
    }
}

pub fn unrepaired(damage: &StorageError, why: &str) -> StorageError {
    let mut damage = damage.duplicate();
    if let StorageError::Damaged { what, .. } = &mut damage {
        *what += &format!("; no peer has an intact copy: {why}");
    }
    damage
}
