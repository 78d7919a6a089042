//! Bodies of entries, from one node to another.
//!
//! A body is identified by the index of its entry, which is the same on all nodes, so any node that has the body can
//! send it. The checksums of the sender's log have been verified. A sender does not send a body that is
//! *dead at index X*: no file refers to it in the committed state at X. A receiver that applies up to X before it
//! answers linearizable reads does not need it. A live body that a witness has freed is unreadable there, not dead.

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

/// The most bytes of bodies in one response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The most bodies in one request.
const ASKED_MAX: usize = 256;
/// How long one response may take.
const FETCH_TIME: Duration = Duration::from_secs(30);
/// After so many requests with a body that no node sends, the fetching of the others is given up too.
const FAILED_REQUESTS_MAX: usize = 16;
/// The most bodies that are being repaired, or wait for another try.
const REPAIRING_MAX: usize = 1024;
/// The pause after a failed repair of a body.
const REPAIR_AGAIN_AFTER: Duration = Duration::from_secs(60);

const _: () = assert!(RESPONSE_BYTES_MAX + BODY_BYTES_MAX <= keelfs_base::limits::FRAME_BODY_BYTES_MAX);

/// Respond to a peer. Reads the disk. Also returns the bodies that cannot be read.
pub fn serve(log: &Log, published: &Published, indexes: Vec<u64>) -> io::Result<(Message, Vec<LogIndex>)> {
    let (mut found, mut bodies, mut bytes, mut unreadable) = (Vec::new(), Vec::new(), 0, Vec::new());
    for index in indexes {
        if bytes >= RESPONSE_BYTES_MAX {
            break;
        }
        found.push(match find(log, published, index) {
            Ok(Ok(body)) => {
                let length = body.len();
                bytes += length;
                bodies.push(body);
                FetchedBody::Here { length: length as u32 }
            }
            Ok(Err(at)) => FetchedBody::Dead { at: at.0 },
            Err(e) => {
                unreadable.push(LogIndex(index));
                FetchedBody::Unreadable { why: e.to_string() }
            }
        });
    }
    let response = messages::message(FETCH_BODIES, &found, messages::joined(bodies)).map_err(io_error)?;
    Ok((response, unreadable))
}

/// The body of an entry, or the index at which no file refers to it.
fn find(log: &Log, published: &Published, index: u64) -> Result<Result<Bytes, LogIndex>, StorageError> {
    // An entry that is not applied here may not be committed. Its body may then differ from the committed one.
    if published.applied().0 < index {
        return Err(StorageError::NoBody { index });
    }
    let read = match log.body_length(index) {
        Some(length) => log.read_body(index, 0, length),
        None => Err(StorageError::NoBody { index }),
    };
    // The state is read afterwards: the body may have been reclaimed meanwhile.
    let state = published.state();
    let is_dead = !state.refers_to(LogIndex(index)) || (read.is_err() && bugs::is_enabled(Bug::FreedBodyCalledDead));
    // The receiver may have no space for a dead body.
    if is_dead { Ok(Err(state.applied())) } else { read.map(Ok) }
}

/// The next missing bodies to which `state` refers, at most [`ASKED_MAX`]. At `uncertain` indexes, only those of peers
/// count.
pub async fn missing(log: &Log, state: &State, from: LogIndex, uncertain: Range<u64>) -> io::Result<Vec<u64>> {
    let (state, log) = (state.clone(), log.clone());
    blocking(move || Ok(all_missing(&log, &state, from, uncertain).take(ASKED_MAX).collect())).await
}

pub fn all_missing(log: &Log, state: &State, from: LogIndex, uncertain: Range<u64>) -> impl Iterator<Item = u64> {
    let is_missing =
        move |index: &u64| if uncertain.contains(index) { !log.has_import(*index) } else { !log.has_body(*index) };
    state.live_bodies(from).map(|index| index.0).filter(is_missing)
}

/// Fetches bodies from peers into the log.
pub struct Fetcher {
    pub log: Log,
    pub peers: Arc<Peers>,
    /// The nodes to ask, the best one first.
    pub sources: Vec<(NodeId, SocketAddr)>,
    /// The bodies replace damaged ones, so they must have the checksums that are known here.
    pub is_repair: bool,
}

impl Fetcher {
    /// Fetch every missing body from `from` on that this node needs for `state`. At the `uncertain` indexes, which are all
    /// above the purge point, the log's own bodies do not count: these entries may never have been committed. Peers
    /// send only bodies of entries that they have applied ([`serve`]). `progress` gets the bytes of files that are
    /// still missing. Returns the dead bodies. If no node sends some body, the others are fetched before this fails, so
    /// that one damaged file does not cost the other files a copy.
    pub async fn fetch_missing(
        &mut self,
        state: &State,
        retention: &Retention,
        mut from: LogIndex,
        uncertain: Range<u64>,
        progress: impl Fn(u64),
    ) -> io::Result<BTreeSet<u64>> {
        let mut dead = BTreeSet::new();
        let bytes = |index| state.used_bytes(LogIndex(index));
        let bytes_from =
            |log: &Log, from| compute(|| all_missing(log, state, from, uncertain.clone()).map(bytes).sum());
        let mut remaining: u64 = bytes_from(&self.log, from);
        let mut failures = Vec::new();
        loop {
            // The horizon may overtake a witness on a slow link.
            let first = retention.first_needed(state);
            if first > from {
                from = first;
                remaining = bytes_from(&self.log, from);
            }
            progress(remaining);
            let (mut wanted, mut wanted_bytes) = (Vec::new(), 0);
            for index in missing(&self.log, state, from, uncertain.clone()).await? {
                // About one response, so that the progress also moves on a slow link.
                if wanted_bytes < RESPONSE_BYTES_MAX as u64 {
                    wanted.push(index);
                    wanted_bytes += bytes(index);
                }
            }
            let Some(last) = wanted.last() else { break };
            from = LogIndex(last + 1);
            match self.fetch(wanted).await {
                Ok(more) => dead.extend(more),
                Err(e) if e.kind() == io::ErrorKind::NotFound && failures.len() < FAILED_REQUESTS_MAX => {
                    failures.push(e)
                }
                Err(e) => return Err(e),
            }
            remaining = remaining.saturating_sub(wanted_bytes);
        }
        failures.into_iter().next().map_or(Ok(dead), Err)
    }

    /// Fetch these bodies from any node that has them. Returns the dead ones. Fails with `NotFound` if a node has
    /// responded, but cannot read some.
    pub async fn fetch(&mut self, mut wanted: Vec<u64>) -> io::Result<Vec<u64>> {
        let mut dead = Vec::new();
        let (mut kind, mut why) = (io::ErrorKind::Other, "there is no other node".to_string());
        for (position, node) in self.sources.clone().into_iter().enumerate() {
            match self.fetch_from(node, &mut wanted, &mut dead).await {
                Ok(()) if wanted.is_empty() => {
                    // The nodes before this one may be witnesses, or silent.
                    self.sources[..=position].rotate_right(1);
                    return Ok(dead);
                }
                Ok(()) => (kind, why) = (io::ErrorKind::NotFound, format!("node {} cannot read it", node.0)),
                // This disk is full, whichever node sends the body.
                Err(e) if is_full(&e) => return Err(e),
                Err(e) => why = format!("node {}: {e}", node.0),
            }
        }
        let first = wanted.first().copied().unwrap_or_default();
        Err(io::Error::new(kind, format!("cannot fetch the body of entry {first}: {why}")))
    }

    /// Ask one node until it has responded for all. Bodies that are not stored here afterwards remain in `wanted`.
    async fn fetch_from(
        &self,
        node: (NodeId, SocketAddr),
        wanted: &mut Vec<u64>,
        dead: &mut Vec<u64>,
    ) -> io::Result<()> {
        // The first ones, which the node cannot read.
        let mut unreadable = 0;
        while unreadable < wanted.len() {
            let asked = &wanted[unreadable..];
            let (found, body): (Vec<FetchedBody>, _) = self.peers.ask(node, FETCH_BODIES, &asked, FETCH_TIME).await?;
            let answered = found.len();
            if answered == 0 || answered > asked.len() {
                return Err(io::Error::other(format!("{answered} responses for {} bodies", asked.len())));
            }
            let done = self.store(asked, found, body, dead).await?;
            unreadable += answered - done.len();
            wanted.retain(|index| !done.contains(index));
        }
        Ok(())
    }

    /// Store the received bodies durably, before the next request. Returns those that are stored or dead now.
    async fn store(
        &self,
        asked: &[u64],
        found: Vec<FetchedBody>,
        mut body: Bytes,
        dead: &mut Vec<u64>,
    ) -> io::Result<BTreeSet<u64>> {
        if self.log.free_space().with_reserve < body.len() as u64 {
            return Err(disk_full("a peer's bodies"));
        }
        let (mut imports, mut done) = (Vec::new(), BTreeSet::new());
        for (&index, found) in asked.iter().zip(found) {
            match found {
                FetchedBody::Here { length } => {
                    let bytes = messages::take(&mut body, length as usize).map_err(io_error)?;
                    let (log, copy) = (self.log.clone(), bytes.clone());
                    let accepts = move || log.accepts_body(index, &copy).map_err(io_error);
                    if self.is_repair && !blocking(accepts).await? {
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
            done.insert(index);
        }
        messages::taken(&body).map_err(io_error)?;
        for imported in imports {
            imported.await?;
        }
        Ok(done)
    }
}

/// Fetch a body that this node needs, and which is damaged or missing here.
pub async fn fetch_body(parts: &Parts, index: LogIndex) -> io::Result<()> {
    let unneeded = || io::Error::other(format!("this node does not need the body of entry {}", index.0));
    if !parts.needs_body(index) {
        return Err(unneeded());
    }
    let (mut sources, leader) = (parts.current_peers(), parts.metrics.now().current_leader);
    sources.sort_by_key(|(node, _)| (parts.published.state().is_witness(*node), Some(*node) != leader));
    let mut fetcher = Fetcher { log: parts.log.clone(), peers: parts.peers.clone(), sources, is_repair: true };
    if fetcher.fetch(vec![index.0]).await?.is_empty() { Ok(()) } else { Err(unneeded()) }
}

/// Repair a body, unless it is being repaired, or could not be repaired recently. `recent`: such bodies, and until when
/// they are not tried again.
pub async fn repair_body(parts: &Parts, recent: &Mutex<BTreeMap<u64, Instant>>, index: LogIndex, damage: &str) {
    {
        let (mut recent, now) = (recent.lock(), Instant::now());
        recent.retain(|_, until| *until > now);
        if recent.len() >= REPAIRING_MAX || recent.insert(index.0, now + REPAIR_AGAIN_AFTER).is_some() {
            return;
        }
    }
    match fetch_body(parts, index).await {
        Ok(()) => {
            tracing::warn!("repaired the body of entry {} with a peer's copy: {damage}", index.0);
            // New damage is repaired at once.
            recent.lock().remove(&index.0);
        }
        Err(_) if !parts.needs_body(index) => {}
        Err(why) => tracing::error!("cannot repair the body of entry {}: {damage}; {why}", index.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_log::{Body, Entry, EntryId};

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
        assert_eq!(find(&log, &Published::new(state), 1).unwrap(), Err(LogIndex(1)));
    }
}
