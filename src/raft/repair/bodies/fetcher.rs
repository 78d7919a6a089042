//! Asks one peer after the other for bodies, and stores them durably in the log.

use super::search::{all_missing, missing};
use super::sender::RESPONSE_BYTES_MAX;
use crate::base::blocking::{blocking, compute, disk_full, durable, io_error, is_full};
use crate::members::retention::Retention;
use crate::peers::Peers;
use crate::peers::messages::{self, FETCH_BODIES, FetchedBody};
use bytes::Bytes;
use keelfs_fs::{LogIndex, State};
use keelfs_log::Log;
use keelfs_net::NodeId;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const FETCH_TIME: Duration = Duration::from_secs(30);
/// How many requests of one [`Fetcher::fetch_missing`] may fail because no node can send one of their bodies.
const FAILED_REQUESTS_MAX: usize = 16;

pub struct Fetcher {
    pub log: Log,
    pub peers: Arc<Peers>,
    /// The nodes to ask, the best one first.
    pub sources: Vec<(NodeId, SocketAddr)>,
    pub reason: FetchReason,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FetchReason {
    /// The state of a peer refers to them.
    Snapshot,
    /// They replace damaged ones. A copy is accepted only if it matches the checksums in this log.
    Repair,
}

impl Fetcher {
    /// Fetch every body from `from` on that this node needs for `state`, and lacks ([`all_missing`]). Returns the
    /// indexes of those that turn out to be dead.
    ///
    /// `maybe_uncommitted` must begin above the purged entries. `report_remaining` is called before each request, with
    /// the bytes of files that remain to be asked for.
    ///
    /// If no node can send one of the bodies, this fails, but fetches the other bodies first. Otherwise one damaged
    /// file would keep this node from storing its copies of the other files.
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
            // On a slow link, a witness's horizon may rise faster than the witness fetches.
            let first_needed = retention.first_needed(state);
            if first_needed > from {
                from = first_needed;
                remaining = missing_bytes_from(&self.log, from);
            }
            report_remaining(remaining);

            let next_missing = missing(&self.log, state, from, maybe_uncommitted.clone()).await?;
            let (wanted, wanted_bytes) = for_one_response(next_missing, state);
            let Some(last) = wanted.last() else { break };
            from = LogIndex(last + 1);

            match self.fetch(wanted).await {
                Ok(found_dead) => dead.extend(found_dead),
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
        // The bodies of which the node has no usable copy stay at the front of `wanted`, for the next node.
        let mut unreadable = 0;
        while unreadable < wanted.len() {
            let asked = &wanted[unreadable..];
            let (found, contents): (Vec<FetchedBody>, _) =
                self.peers.ask((node, address), FETCH_BODIES, &asked, FETCH_TIME).await?;
            let answered = found.len();
            if answered == 0 || answered > asked.len() {
                return Err(io::Error::other(format!("{answered} responses for {} bodies", asked.len())));
            }
            let no_longer_wanted = self.store(asked, found, contents, dead).await?;
            unreadable += answered - no_longer_wanted.len();
            wanted.retain(|index| !no_longer_wanted.contains(index));
        }
        Ok(())
    }

    /// Store the bodies of one response durably, and add the dead ones to `dead`. Returns the indexes of both kinds.
    async fn store(
        &self,
        asked: &[u64],
        found: Vec<FetchedBody>,
        mut contents: Bytes,
        dead: &mut Vec<u64>,
    ) -> io::Result<BTreeSet<u64>> {
        if self.log.free_space().with_reserve < contents.len() as u64 {
            return Err(disk_full("a peer's bodies"));
        }
        let mut imports = Vec::new();
        let mut stored_or_dead = BTreeSet::new();
        for (&index, result) in asked.iter().zip(found) {
            match result {
                FetchedBody::Here { length } => {
                    let bytes = messages::take(&mut contents, length as usize).map_err(io_error)?;
                    if self.reason == FetchReason::Repair && !self.has_known_checksums(index, bytes.clone()).await? {
                        tracing::warn!(
                            "a peer sent another body of entry {index} than the one whose checksums are known here"
                        );
                        continue;
                    }
                    // The write begins now. Only the wait for its durability is put off until after the loop.
                    let log = &self.log;
                    imports.push(durable(move |done| log.import_body(index, bytes, done)));
                }
                FetchedBody::Dead { .. } => dead.push(index),
                FetchedBody::Unreadable { why } => {
                    tracing::warn!("a peer cannot read the body of entry {index}: {why}");
                    continue;
                }
            }
            stored_or_dead.insert(index);
        }
        messages::taken(&contents).map_err(io_error)?;
        for imported in imports {
            imported.await?;
        }
        Ok(stored_or_dead)
    }

    async fn has_known_checksums(&self, index: u64, copy: Bytes) -> io::Result<bool> {
        let log = self.log.clone();
        blocking(move || log.accepts_body(index, &copy).map_err(io_error)).await
    }
}

/// The first of these bodies, and the bytes that files use of them. They are about as many as one response holds, so
/// that even a slow link shows progress.
fn for_one_response(indexes: Vec<u64>, state: &State) -> (Vec<u64>, u64) {
    let mut chosen = Vec::new();
    let mut bytes = 0;
    for index in indexes {
        if bytes >= RESPONSE_BYTES_MAX as u64 {
            break;
        }
        chosen.push(index);
        bytes += state.used_bytes(LogIndex(index));
    }
    (chosen, bytes)
}
