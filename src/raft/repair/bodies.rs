//! Copies the bodies of entries from one node to another.
//!
//! A node needs this when it receives a Raft snapshot, which refers to bodies but does not contain them, and when one
//! of its own bodies is damaged. A body is identified by the index of its entry, which is the same on all nodes, so any
//! node that has the body can send it. The sender verifies its checksums when it reads the body.
//!
//! A body is *live* while a file refers to it, and *dead* afterwards. For example, a [`Fetcher`] asks for the bodies 41
//! and 42. The peer sends body 41, but says that body 42 is dead at index 90: no file refers to it in the committed
//! state after entry 90. The receiver can do without body 42, even if a file still refers to it in the receiver's older
//! state. A linearizable read waits until all completed changes are applied, including entry 90, and so never needs
//! body 42.
//!
//! A witness frees even live bodies, up to its *horizon*: the index up to which enough data nodes have them. It reports
//! such a body as unreadable, and never as dead, so that the receiver asks another node.

use crate::base::blocking::{blocking, compute, disk_full, durable, io_error, is_full};
use crate::base::published::Published;
use crate::members::retention::Retention;
use crate::parts::Parts;
use crate::peers::Peers;
use crate::peers::messages::{self, FETCH_BODIES, FetchedBody};
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{LogIndex, State};
use keelfs_log::{Log, StorageError};
use keelfs_net::{Message, NodeId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A response takes no further body once its bodies have so many bytes. So its last body may exceed this limit.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The most bodies in one request.
const ASKED_MAX: usize = 256;
/// How long one response may take.
const FETCH_TIME: Duration = Duration::from_secs(30);
/// How many requests of one [`Fetcher::fetch_missing`] may fail because no node can send one of their bodies. Up to
/// this limit, it continues with the next request.
const FAILED_REQUESTS_MAX: usize = 16;
/// The most bodies that are being repaired, or wait for another try.
const REPAIRING_MAX: usize = 1024;
/// The pause after a failed repair of a body.
const REPAIR_AGAIN_AFTER: Duration = Duration::from_secs(60);

const _: () = assert!(RESPONSE_BYTES_MAX + BODY_BYTES_MAX <= keelfs_base::limits::FRAME_BODY_BYTES_MAX);

/// The value of `maybe_uncommitted` for [`all_missing`] if no entry is in doubt: an empty range of indexes.
pub const ALL_COMMITTED: Range<u64> = 0..0;

/// Respond to a peer's request for bodies. Reads the disk. Returns the response, and the indexes of the bodies that
/// cannot be read. If the bodies are large, the response covers only the first ones, and the peer asks again.
pub fn serve(log: &Log, published: &Published, indexes: Vec<u64>) -> io::Result<(Message, Vec<LogIndex>)> {
    let mut found = Vec::new();
    let mut bodies = Vec::new();
    let mut bytes = 0;
    let mut unreadable = Vec::new();
    for index in indexes {
        if bytes >= RESPONSE_BYTES_MAX {
            break;
        }
        found.push(match find(log, published, index) {
            Ok(StoredBody::Live(body)) => {
                let length = body.len();
                bytes += length;
                bodies.push(body);
                FetchedBody::Here { length: length as u32 }
            }
            Ok(StoredBody::Dead { at }) => FetchedBody::Dead { at: at.0 },
            Err(e) => {
                unreadable.push(LogIndex(index));
                FetchedBody::Unreadable { why: e.to_string() }
            }
        });
    }
    let response = messages::message(FETCH_BODIES, &found, messages::joined(bodies)).map_err(io_error)?;
    Ok((response, unreadable))
}

/// What this node can tell a peer about a body.
#[derive(Debug, PartialEq, Eq)]
enum StoredBody {
    Live(Bytes),
    /// No file refers to the body in the state after the entry `at`.
    Dead {
        at: LogIndex,
    },
}

/// Read the body of an entry for a peer.
fn find(log: &Log, published: &Published, index: u64) -> Result<StoredBody, StorageError> {
    // An entry that is not applied here may not be committed. Its body may then differ from the committed one.
    if published.applied().0 < index {
        return Err(StorageError::NoBody { index });
    }
    let read = match log.body_length(index) {
        Some(length) => log.read_body(index, 0, length),
        None => Err(StorageError::NoBody { index }),
    };
    // The read fails if the body has just died and was freed. The state is taken after the read, so that it shows this.
    let state = published.state();
    // A deliberate bug for the simulation: a witness calls a live body dead because it has freed the body.
    let is_called_dead = read.is_err() && bugs::is_enabled(Bug::FreedBodyCalledDead);
    let is_dead = !state.refers_to(LogIndex(index)) || is_called_dead;
    // A dead body is not sent even if it could be read, because the receiver may have no space for it.
    if is_dead { Ok(StoredBody::Dead { at: state.applied() }) } else { read.map(StoredBody::Live) }
}

/// The first [`ASKED_MAX`] indexes that [`all_missing`] yields, found on another thread.
pub async fn missing(log: &Log, state: &State, from: LogIndex, maybe_uncommitted: Range<u64>) -> io::Result<Vec<u64>> {
    let state = state.clone();
    let log = log.clone();
    blocking(move || Ok(all_missing(&log, &state, from, maybe_uncommitted).take(ASKED_MAX).collect())).await
}

/// The indexes of the bodies from `from` on to which `state` refers, and which the log lacks.
///
/// The log's own entries at the indexes `maybe_uncommitted` may differ from the committed ones, and so may their
/// bodies. At these indexes, a body counts as present only if it was *imported*: fetched from a peer, and stored
/// without its entry. An imported body is the right one, because peers send only the bodies of applied entries.
pub fn all_missing(
    log: &Log,
    state: &State,
    from: LogIndex,
    maybe_uncommitted: Range<u64>,
) -> impl Iterator<Item = u64> {
    let is_present =
        move |index| if maybe_uncommitted.contains(&index) { log.has_import(index) } else { log.has_body(index) };
    state.live_bodies(from).map(|index| index.0).filter(move |index| !is_present(*index))
}

/// Fetches bodies from peers into the log.
pub struct Fetcher {
    pub log: Log,
    pub peers: Arc<Peers>,
    /// The nodes to ask, the best one first.
    pub sources: Vec<(NodeId, SocketAddr)>,
    /// Whether the bodies replace damaged ones. A copy is then accepted only if it matches the checksums in this log.
    pub is_repair: bool,
}

impl Fetcher {
    /// Fetch every body from `from` on that this node needs for `state`, and lacks ([`all_missing`]). Returns the
    /// indexes of those that turn out to be dead.
    ///
    /// Purged entries are committed, so the indexes `maybe_uncommitted` must all be above the last purged entry.
    /// `retention` tells a witness its horizon. `report_remaining` is called before each request, with the bytes of
    /// files that remain to be asked for.
    ///
    /// If no node can send one of the bodies, this fails, but fetches the other bodies first. So one damaged file does
    /// not leave the other files with a copy less.
    pub async fn fetch_missing(
        &mut self,
        state: &State,
        retention: &Retention,
        mut from: LogIndex,
        maybe_uncommitted: Range<u64>,
        report_remaining: impl Fn(u64),
    ) -> io::Result<BTreeSet<u64>> {
        let mut dead = BTreeSet::new();
        let used_bytes = |index| state.used_bytes(LogIndex(index));
        let missing_bytes_from = |log: &Log, from| {
            compute(|| all_missing(log, state, from, maybe_uncommitted.clone()).map(used_bytes).sum())
        };
        let mut remaining: u64 = missing_bytes_from(&self.log, from);
        let mut failures = Vec::new();
        loop {
            // On a slow link, a witness's horizon may rise faster than the witness fetches. It then skips the bodies
            // that it no longer needs.
            let first_needed = retention.first_needed(state);
            if first_needed > from {
                from = first_needed;
                remaining = missing_bytes_from(&self.log, from);
            }
            report_remaining(remaining);

            // Ask only for as many bytes as one response holds, so that even a slow link shows progress.
            let mut wanted = Vec::new();
            let mut wanted_bytes = 0;
            for index in missing(&self.log, state, from, maybe_uncommitted.clone()).await? {
                if wanted_bytes < RESPONSE_BYTES_MAX as u64 {
                    wanted.push(index);
                    wanted_bytes += used_bytes(index);
                }
            }
            let Some(last) = wanted.last() else { break };
            from = LogIndex(last + 1);

            match self.fetch(wanted).await {
                Ok(found_dead) => dead.extend(found_dead),
                // No node can send one of these bodies. Fetch the later bodies all the same, and fail in the end.
                Err(e) if e.kind() == io::ErrorKind::NotFound && failures.len() < FAILED_REQUESTS_MAX => {
                    failures.push(e)
                }
                Err(e) => return Err(e),
            }
            remaining = remaining.saturating_sub(wanted_bytes);
        }
        match failures.into_iter().next() {
            Some(first_failure) => Err(first_failure),
            None => Ok(dead),
        }
    }

    /// Fetch these bodies from any node that has them. Returns the indexes of the dead ones. If a body is still missing
    /// in the end, and some node has responded that it cannot read that body, the error has the kind `NotFound`.
    pub async fn fetch(&mut self, mut wanted: Vec<u64>) -> io::Result<Vec<u64>> {
        let mut dead = Vec::new();
        // The error to return if the loop ends without all bodies.
        let mut kind = io::ErrorKind::Other;
        let mut why = "there is no other node".to_string();
        for (position, (node, address)) in self.sources.clone().into_iter().enumerate() {
            match self.fetch_from(node, address, &mut wanted, &mut dead).await {
                Ok(()) if wanted.is_empty() => {
                    // Ask this node first next time. The nodes before it may be witnesses, or silent.
                    self.sources[..=position].rotate_right(1);
                    return Ok(dead);
                }
                Ok(()) => {
                    kind = io::ErrorKind::NotFound;
                    why = format!("node {node} cannot read it");
                }
                // This disk is full, whichever node sends the body.
                Err(e) if is_full(&e) => return Err(e),
                Err(e) => why = format!("node {node}: {e}"),
            }
        }
        let first = wanted.first().copied().unwrap_or_default();
        Err(io::Error::new(kind, format!("cannot fetch the body of entry {first}: {why}")))
    }

    /// Ask one node until it has responded for all `wanted` bodies. Stored and dead bodies are removed from `wanted`,
    /// and the dead ones are added to `dead`.
    async fn fetch_from(
        &self,
        node: NodeId,
        address: SocketAddr,
        wanted: &mut Vec<u64>,
        dead: &mut Vec<u64>,
    ) -> io::Result<()> {
        // `wanted` begins with the `unreadable` bodies for which the node has responded without a usable copy. They
        // stay in `wanted` for the next node, and this node is asked only for the bodies after them.
        let mut unreadable = 0;
        while unreadable < wanted.len() {
            let asked = &wanted[unreadable..];
            let (found, contents): (Vec<FetchedBody>, _) =
                self.peers.ask((node, address), FETCH_BODIES, &asked, FETCH_TIME).await?;
            let answered = found.len();
            if answered == 0 || answered > asked.len() {
                return Err(io::Error::other(format!("{answered} responses for {} bodies", asked.len())));
            }
            let settled = self.store(asked, found, contents, dead).await?;
            unreadable += answered - settled.len();
            wanted.retain(|index| !settled.contains(index));
        }
        Ok(())
    }

    /// Store the bodies of one response durably, and add the dead ones to `dead`. Returns the indexes of both kinds.
    ///
    /// `found` has the peer's result for each of the first `asked` indexes. `contents` has the bytes of the bodies that
    /// were sent, one after the other.
    async fn store(
        &self,
        asked: &[u64],
        found: Vec<FetchedBody>,
        mut contents: Bytes,
        dead: &mut Vec<u64>,
    ) -> io::Result<BTreeSet<u64>> {
        // The log sets some segments aside for a full disk. Fetched bodies may use all but one of them.
        if self.log.free_space().with_reserve < contents.len() as u64 {
            return Err(disk_full("a peer's bodies"));
        }
        let mut imports = Vec::new();
        let mut settled = BTreeSet::new();
        for (&index, result) in asked.iter().zip(found) {
            match result {
                FetchedBody::Here { length } => {
                    let bytes = messages::take(&mut contents, length as usize).map_err(io_error)?;
                    if self.is_repair && !self.has_known_checksums(index, bytes.clone()).await? {
                        tracing::warn!(
                            "a peer sent another body of entry {index} than the one whose checksums are known here"
                        );
                        continue;
                    }
                    let log = &self.log;
                    imports.push(durable(move |done| log.import_body(index, bytes, done)));
                }
                FetchedBody::Dead { .. } => dead.push(index),
                FetchedBody::Unreadable { why } => {
                    tracing::warn!("a peer cannot read the body of entry {index}: {why}");
                    continue;
                }
            }
            settled.insert(index);
        }
        // The response is malformed if bytes are left over.
        messages::taken(&contents).map_err(io_error)?;
        for imported in imports {
            imported.await?;
        }
        Ok(settled)
    }

    /// Whether a peer's copy of a body matches the checksums that this log has for it.
    async fn has_known_checksums(&self, index: u64, copy: Bytes) -> io::Result<bool> {
        let log = self.log.clone();
        blocking(move || log.accepts_body(index, &copy).map_err(io_error)).await
    }
}

/// Fetch a body that this node needs, and which is damaged or missing here.
pub async fn fetch_body(parts: &Parts, index: LogIndex) -> io::Result<()> {
    let unneeded = || io::Error::other(format!("this node does not need the body of entry {}", index.0));
    if !parts.needs_body(index) {
        return Err(unneeded());
    }
    // Ask the data nodes before the witnesses, and among them the leader first.
    let mut sources = parts.current_peers();
    let leader = parts.metrics.now().current_leader;
    sources.sort_by_key(|(node, _)| (parts.published.state().is_witness(*node), Some(*node) != leader));

    let mut fetcher = Fetcher { log: parts.log.clone(), peers: parts.peers.clone(), sources, is_repair: true };
    let dead = fetcher.fetch(vec![index.0]).await?;
    if dead.is_empty() { Ok(()) } else { Err(unneeded()) }
}

/// Repair a body, unless it is being repaired, or could not be repaired recently. `recent` maps the indexes of such
/// bodies to the time until which they are not tried again. `damage` is for the log message.
pub async fn repair_body(parts: &Parts, recent: &Mutex<BTreeMap<u64, Instant>>, index: LogIndex, damage: &str) {
    let may_begin = begin_attempt(&mut recent.lock(), index, Instant::now());
    if !may_begin {
        return;
    }
    match fetch_body(parts, index).await {
        Ok(()) => {
            tracing::warn!("repaired the body of entry {} with a peer's copy: {damage}", index.0);
            // New damage is repaired at once.
            recent.lock().remove(&index.0);
        }
        // A body that is not needed, for example because its file was deleted meanwhile, is no loss to report.
        Err(_) if !parts.needs_body(index) => {}
        Err(why) => tracing::error!("cannot repair the body of entry {}: {damage}; {why}", index.0),
    }
}

/// Returns whether a repair of this body may begin now. If so, no further one may begin for [`REPAIR_AGAIN_AFTER`],
/// unless this one succeeds.
fn begin_attempt(recent: &mut BTreeMap<u64, Instant>, index: LogIndex, now: Instant) -> bool {
    recent.retain(|_, until| *until > now);
    if recent.len() >= REPAIRING_MAX || recent.contains_key(&index.0) {
        return false;
    }
    recent.insert(index.0, now + REPAIR_AGAIN_AFTER);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_log::{Body, Entry, EntryId};

    #[test]
    fn a_failed_repair_is_tried_again_although_its_body_is_read_all_the_time() {
        let start = Instant::now();
        let mut recent = BTreeMap::new();
        let mut attempts = Vec::new();
        for second in 0..150 {
            if begin_attempt(&mut recent, LogIndex(7), start + Duration::from_secs(second)) {
                attempts.push(second);
            }
        }
        assert_eq!(attempts, [0, 60, 120]);
    }

    /// A former leader's last entries may differ from the committed ones.
    #[test]
    fn bodies_that_are_dead_or_not_applied_are_not_sent() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(directory.path()).unwrap();
        let entry = |index| Entry {
            id: EntryId { term: 1, node: 1, index },
            command: Bytes::from_static(b"command"),
            body: Body::Bytes(Bytes::from_static(b"data")),
        };
        drop(durable(|done| log.append(vec![entry(0), entry(1)], done)));
        let mut state = State::new();
        assert!(matches!(find(&log, &Published::new(state.clone()), 1), Err(StorageError::NoBody { index: 1 })));
        // The entry is applied and no file refers to its body, which is still there.
        state.skip(LogIndex(1));
        assert_eq!(find(&log, &Published::new(state), 1).unwrap(), StoredBody::Dead { at: LogIndex(1) });
    }
}
