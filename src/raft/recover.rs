//! A new cluster from the log of one node, when a majority of the old cluster is lost for good.
//!
//! `keelfs recover` appends one more entry to the log of a stopped node: a membership with only this node. A majority
//! of the old members has never accepted that entry. That does no harm, because the new cluster has an id of its own,
//! so that no process of the old cluster can take part.
//!
//! If the node has stopped during the install of a peer's Raft snapshot, the imported bodies could clash with the
//! entries of the new cluster. [`lead_alone`] prevents that.

use super::base::blocking::{durable, io_error};
use super::base::payload::{Recorded, StoredMeta, StoredVote, decode_vote, encode_formatted, recorded, to_stored};
use super::base::types::{Entry, Membership, StoredMembership, log_id};
use super::repair::lost;
use super::storage::snapshot;
use super::stored::StoredTree;
use keelfs_fs::{Answer, FileKind, Ino, LogIndex, Piece, Query, State, Timestamp};
use keelfs_log::{EntryId, Log};
use keelfs_net::{NodeAddress, NodeId};
use keelfs_protocol::Member;
use openraft::EntryPayload;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// How many entries at the end of the log are searched for the time of the last change.
const LOOK_BACK: u64 = 1000;
const PAGE_ENTRIES: u32 = 1000;

/// How recent the data of a stopped node is.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    /// The last entry of the log. Among several nodes, the one with the highest term here, and then the highest index,
    /// has all changes that any of them has.
    pub last: EntryId,
    /// The time of the last change, by the wall clock of its leader. `None`: the end of the log contains no command.
    pub changed: Option<Timestamp>,
}

/// `None`: the log is empty.
pub fn log_end(log: &Log) -> io::Result<Option<LogEnd>> {
    let state = log.state();
    let Some(last) = state.last.or(state.last_purged) else { return Ok(None) };
    let first_in_log = state.last_purged.map_or(0, |purged| purged.index + 1);
    let first = first_in_log.max(last.index.saturating_sub(LOOK_BACK));
    let with_bodies = false;
    let entries = log.entries(first, last.index + 1, usize::MAX, with_bodies).map_err(io_error)?;
    let changed = entries.iter().rev().find_map(|entry| match recorded(&entry.command) {
        Ok(Recorded::Command(stamped)) => Some(stamped.wall),
        _ => None,
    });
    Ok(Some(LogEnd { last, changed }))
}

/// The data that a new cluster from this log would lack.
pub struct LostData {
    /// Every path of every affected file, also in snapshots, sorted.
    pub paths: Vec<Vec<u8>>,
    /// The indexes of the missing bodies, sorted.
    bodies: Vec<LogIndex>,
}

impl LostData {
    /// Replay the whole log, and find the files whose bodies it lacks.
    pub fn find(log: &Log) -> io::Result<LostData> {
        let state = final_state(log)?;
        let bodies = lost::find(log, &state, LogIndex(0)..=state.applied());
        let paths = if bodies.is_empty() { Vec::new() } else { paths_with(&state, &bodies)? };
        Ok(LostData { paths, bodies })
    }

    /// Record the loss beside the log, so that the node reports it from its next start on.
    pub fn record(&self, log: &Log) -> io::Result<()> {
        if self.bodies.is_empty() { Ok(()) } else { lost::save(log, &self.bodies) }
    }
}

/// The paths of all files with data in these sorted bodies, also in snapshots of the tree. The user needs every path,
/// because the state refers to a missing body until the last file with data in that body is deleted.
fn paths_with(state: &State, bodies: &[LogIndex]) -> io::Result<Vec<Vec<u8>>> {
    let mut directories = vec![(Vec::new(), Ino::ROOT)];
    // Every snapshot contains the root directory, so this lists all snapshots.
    let within = Ino::ROOT;
    for snapshot in state.snapshots_with(Ino::ROOT, within) {
        directories.push(([b"/.snapshots/", snapshot.name.as_bytes()].concat(), snapshot.directory.ino));
    }

    let mut paths = Vec::new();
    while let Some((directory_path, directory)) = directories.pop() {
        let page_after = |after| state.answer(&Query::ReadDirectory { ino: directory, after, limit: PAGE_ENTRIES });
        let mut cookie = 0;
        while let Answer::Directory { entries, .. } = page_after(cookie).map_err(io_error)?
            && let Some(last) = entries.last()
        {
            cookie = last.cookie;
            for entry in entries {
                let path = [&directory_path[..], b"/", entry.name.as_bytes()].concat();
                let ino = entry.attributes.ino;
                if entry.attributes.kind == FileKind::Directory {
                    directories.push((path, ino));
                } else if has_data_in(state, ino, bodies) {
                    paths.push(path);
                }
            }
        }
    }
    paths.sort();
    Ok(paths)
}

/// `bodies` must be sorted.
fn has_data_in(state: &State, ino: Ino, bodies: &[LogIndex]) -> bool {
    let whole_file = Query::Content { ino, offset: 0, length: u64::MAX };
    let Ok(Answer::Content(content)) = state.answer(&whole_file) else { return false };
    let is_in_bodies =
        |piece: &Piece| matches!(piece, Piece::Body { index, .. } if bodies.binary_search(index).is_ok());
    content.pieces.iter().any(is_in_bodies)
}

/// The state after the whole log. Fails if an entry is damaged.
fn final_state(log: &Log) -> io::Result<State> {
    let StoredTree { state, damage, .. } = StoredTree::replay(log.clone(), Vec::new())?;
    match damage.into_iter().next() {
        Some(first_damage) => Err(io::Error::other(first_damage)),
        None => Ok(state),
    }
}

/// Change the log, which ends with `last`, so that this node is the only member from its next start on. The node must
/// have a new cluster id already.
pub async fn lead_alone(log: &Log, own: NodeId, address: &NodeAddress, last: EntryId) -> io::Result<()> {
    // The vote is not committed, because the node has won no election yet.
    let voted = log.vote().map(|vote| decode_vote(&vote)).transpose().map_err(io_error)?;
    let term = voted.map_or(0, |vote| vote.term).max(last.term) + 1;
    let nodes = BTreeMap::from([(own, Member::at(address))]);
    let members = Membership::new(vec![BTreeSet::from([own])], nodes).map_err(io::Error::other)?;
    let vote = encode_formatted("vote", &StoredVote { term, node: own, committed: false }).map_err(io_error)?;

    prefer_own_bodies(log, last).await?;

    // The new cluster must skip the indexes of bodies that were imported beyond the end of the log. For example, the
    // log ends with entry 100, and the body of entry 120 is imported. A new entry 120 would give that index a second
    // body. So the new cluster begins with a Raft snapshot at entry 121.
    let mut imported_beyond_log = log.stored_bodies(last.index + 1, usize::MAX);
    if let Some(last_imported) = imported_beyond_log.pop() {
        // `begin_with_snapshot` purges up to an entry that the log lacks. To the log, that looks like an install, so it
        // would discard its uncommitted entries with their bodies. So first mark all entries as committed. Saving the
        // vote also makes the mark durable.
        log.save_committed(Some(last));
        durable(|done| log.save_vote(vote, done)).await?;
        return begin_with_snapshot(log, EntryId { term, node: own, index: last_imported + 1 }, members).await;
    }

    let id = EntryId { term, node: own, index: last.index + 1 };
    let entry = Entry { log_id: log_id(id), payload: EntryPayload::Membership(members) };
    let stored = to_stored(&entry).map_err(io_error)?;
    durable(|done| log.save_vote(vote, done)).await?;
    durable(|done| log.append(vec![stored], done)).await
}

/// Where the log has both an uncommitted entry and an imported body, replace the imported body with the entry's own.
///
/// While an entry is in the log, reads get the entry's own body. A purge keeps only the imported body, which may belong
/// to a different entry that the old cluster has committed. So a file of the new cluster could change its content at
/// the purge.
async fn prefer_own_bodies(log: &Log, last: EntryId) -> io::Result<()> {
    // If the newest Raft snapshot ends with an entry that this log lacks, the node has received it completely from a
    // peer. That Raft snapshot replaces the entries of the log, so the imported bodies are the right ones.
    if let Ok(Some(meta)) = snapshot::newest(log)
        && log.entry_id(meta.last.index) != Some(meta.last)
    {
        return Ok(());
    }

    let first_uncommitted = log.committed().map_or(0, |committed| committed.index + 1);
    let has_entry_and_import = |index: &u64| log.entry_id(*index).is_some() && log.has_import(*index);
    for index in (first_uncommitted..=last.index).filter(has_entry_and_import) {
        let length = log.body_length(index).unwrap_or(0);
        let body = log.read_body(index, 0, length).map_err(io_error)?;
        durable(|done| log.import_body(index, body, done)).await?;
    }
    Ok(())
}

/// Apply the whole log, store the result as a Raft snapshot with the membership `members`, and purge the log.
///
/// `id` becomes the last entry of the Raft snapshot, although no such entry is ever written. Its index is raised if
/// necessary, so that it follows all applied entries. That is needed if the node has completely received a peer's Raft
/// snapshot that reaches beyond the end of the log.
async fn begin_with_snapshot(log: &Log, mut id: EntryId, members: Membership) -> io::Result<()> {
    let mut state = final_state(log)?;
    id.index = id.index.max(state.applied().0 + 1);
    state.set_members(LogIndex(id.index), &[id.node]);
    let membership = (&StoredMembership::new(Some(log_id(id)), members)).into();
    snapshot::write(log, &StoredMeta { last: id, membership }, &state)?;
    durable(|done| log.purge(id, done)).await
}
