//! Export of the whole state as a sequence of bounded items, and import.
//!
//! ```text
//! Header, Inodes*, Dentries*, Extents*, Xattrs*, Sessions*, Replies*, Orphans*, Holds*, Nodes*, Locks*, Quotas*, NextToken?,
//! Lifetimes*, Queues*, Delegations*, Shares*, Losses*, Corrections*, Courtesies*, Ended*, Incidents*, Mounts*,
//! Witnesses?, Schedules?, (Snapshot, Older*)*, End
//! ```
//!
//! Within each kind, the data is in the order of its keys. Each item is far below 1 MiB encoded, and is produced on
//! demand. Derived indexes are not exported. The header contains the fields of the state that are not in maps, and the
//! expected hash.
//!
//! I15 An export has a format that this build supports, starts with its header and finishes with `End`. The imported
//!     state has the hash that the header names.

use super::State;
use super::delegations::{Delegation, Delegations, Queue, Share};
use super::inode::Inode;
use super::locks::InodeLocks;
use super::older::Older;
use super::outages::{Courtesy, Outages};
use super::records::{Dentry, Extent, NodeRecord, Session};
use super::snapshots::{Counters, SnapshotRecord, Snapshots};
use super::witnesses::Witnesses;
use crate::{
    Broken, ClusterTime, EarlyDeletion, FORMAT, FORMAT_MIN, Incident, Ino, LogIndex, Loss, MountProfile, Name, Outcome,
    Quota, Reply, SNAPSHOTS_FORMAT, Schedule, Sequence, SessionId, Timestamp,
};
use bytes::Bytes;
use keelfs_base::limits::MOUNT_PROFILE_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::iter::{Peekable, once};

/// Limit of the data in one item, by an upper estimate of its encoded size. A single element may exceed it.
const ITEM_BYTES: usize = 512 << 10;
/// Upper estimate of the encoded size of one element, in bytes, without names and values.
const FIXED_BYTES: usize = 256;

/// One bounded part of an exported state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Item {
    Header(Header),
    Inodes(Vec<(Ino, Inode)>),
    Dentries(Vec<(Ino, Name, Dentry)>),
    Extents(Vec<(Ino, u64, Extent)>),
    Xattrs(Vec<(Ino, Bytes, Bytes)>),
    Sessions(Vec<(SessionId, Session)>),
    Replies(Vec<(SessionId, Sequence, Outcome)>),
    Orphans(Vec<(Ino, u32)>),
    Holds(Vec<(SessionId, Ino)>),
    Nodes(Vec<(u64, NodeRecord)>),
    Locks(Vec<(Ino, InodeLocks)>),
    End,
    /// Since format 5.
    Quotas(Vec<(Ino, Quota)>),
    /// The fencing token of the next exclusive lock. Since format 6.
    NextToken(u64),
    /// Since format 7.
    Lifetimes(Vec<(SessionId, u64)>),
    /// These three since format 9.
    Queues(Vec<(SessionId, Queue)>),
    Delegations(Vec<(SessionId, Delegation)>),
    Shares(Vec<((Ino, SessionId), Share)>),
    /// These three since format 10. The newest snapshot comes first.
    Schedules(Counters, Vec<(Name, Schedule)>),
    Snapshot(SnapshotRecord),
    Older(Vec<Older>),
    /// Since format 11.
    Losses(Vec<Loss>),
    /// Since format 12.
    Corrections(Vec<(Ino, u128)>),
    /// These four since format 13.
    Courtesies(Vec<(SessionId, Courtesy)>),
    Ended(Vec<(SessionId, Session)>),
    Incidents(Vec<((LogIndex, u32), Incident)>),
    Mounts(Vec<(SessionId, MountProfile)>),
    /// Since format 14.
    Witnesses(Witnesses),
    /// Since format 17.
    EarlyDeletion(EarlyDeletion),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    format: u32,
    applied: LogIndex,
    cluster: ClusterTime,
    wall: Timestamp,
    next_ino: u64,
    next_node: u64,
    hash: u128,
}

impl State {
    /// The whole state as a sequence of bounded items, in a fixed order.
    pub fn export(&self) -> impl Iterator<Item = Item> + '_ {
        let inodes = self.inodes.iter().map(|(ino, inode)| (*ino, inode.clone()));
        let dentries = self.dentries.iter().map(|((parent, name), dentry)| (*parent, name.clone(), *dentry));
        let extents = self.extents.iter().map(|((ino, offset), extent)| (*ino, *offset, *extent));
        let xattrs = self.xattrs.iter().map(|((ino, name), value)| (*ino, name.clone(), value.clone()));
        let sessions = self.sessions.iter().map(|(id, session)| (*id, session.clone()));
        let replies = self.replies.iter().map(|((id, sequence), outcome)| (*id, *sequence, outcome.clone()));
        let orphans = self.orphans.iter().map(|(ino, holders)| (*ino, *holders));
        let holds = self.holds.iter().map(|(key, ())| *key);
        let nodes = self.nodes.iter().map(|(node, record)| (*node, record.clone()));
        let locks = self.locks.export().map(|(ino, locks)| (ino, locks.clone()));
        let quotas = self.quotas.iter().map(|(ino, quota)| (*ino, *quota));
        let next_token = Some(self.locks.next_token()).filter(|token| *token > 0);
        let Delegations { active, shares, queues, losses, .. } = &self.delegations;
        let Snapshots { schedules, counters, .. } = &self.snapshots;
        let schedules = schedules.iter().map(|(name, schedule)| (name.clone(), schedule.clone()));
        let snapshots = self.with_newer_trees().flat_map(|(snapshot, newer)| {
            let items = batches(snapshot.tree.older_than(newer), Older::bytes).map(Item::Older);
            once(Item::Snapshot(snapshot.record.clone())).chain(items)
        });
        // Boxed: each link of the chain would otherwise copy this large iterator.
        let snapshots: Box<dyn Iterator<Item = Item> + Send> = Box::new(snapshots);
        once(Item::Header(self.header()))
            .chain(batches(inodes, |(_, inode)| inode.target_bytes()).map(Item::Inodes))
            .chain(batches(dentries, |(_, name, _)| name.as_bytes().len()).map(Item::Dentries))
            .chain(batches(extents, |_| 0).map(Item::Extents))
            .chain(batches(xattrs, |(_, name, value)| name.len().saturating_add(value.len())).map(Item::Xattrs))
            .chain(batches(sessions, |(_, session)| session.label.len()).map(Item::Sessions))
            .chain(batches(replies, |(_, _, outcome)| versions_bytes(outcome)).map(Item::Replies))
            .chain(batches(orphans, |_| 0).map(Item::Orphans))
            .chain(batches(holds, |_| 0).map(Item::Holds))
            .chain(batches(nodes, |_| 0).map(Item::Nodes))
            .chain(batches(locks, |(_, locks)| locks_bytes(locks)).map(Item::Locks))
            .chain(batches(quotas, |_| 0).map(Item::Quotas))
            .chain(next_token.map(Item::NextToken))
            .chain(batches(self.lifetimes.iter().map(|(id, ns)| (*id, *ns)), |_| 0).map(Item::Lifetimes))
            .chain(batches(queues.iter().map(|(id, queue)| (*id, queue.clone())), |_| 0).map(Item::Queues))
            .chain(batches(active.iter().map(|(id, it)| (*id, it.clone())), |_| 0).map(Item::Delegations))
            .chain(batches(shares.iter().map(|(key, share)| (*key, *share)), |_| 0).map(Item::Shares))
            .chain(batches(losses.iter().map(|(_, loss)| loss.clone()), loss_bytes).map(Item::Losses))
            .chain(batches(self.corrections.iter().map(|(ino, it)| (*ino, *it)), |_| 0).map(Item::Corrections))
            .chain(outage_items(&self.outages))
            .chain(self.witnesses.as_deref().cloned().map(Item::Witnesses))
            .chain((self.format >= SNAPSHOTS_FORMAT).then(|| Item::Schedules(*counters, schedules.collect())))
            .chain(self.snapshots.early_deletion.map(Item::EarlyDeletion))
            .chain(snapshots)
            .chain(once(Item::End))
    }

    fn header(&self) -> Header {
        Header {
            format: self.format,
            applied: self.applied,
            cluster: self.cluster,
            wall: self.wall,
            next_ino: self.next_ino,
            next_node: self.next_node,
            hash: self.hash(),
        }
    }
}

fn outage_items(Outages { courtesies, mounts, ended, incidents }: &Outages) -> impl Iterator<Item = Item> + '_ {
    let courtesies = courtesies.iter().map(|(id, courtesy)| (*id, *courtesy));
    let ended = ended.iter().map(|(id, session)| (*id, session.clone()));
    let incidents = incidents.iter().map(|(key, incident)| (*key, incident.clone()));
    let mounts = mounts.iter().map(|(id, profile)| (*id, profile.clone()));
    let incident_bytes = |incident: &Incident| incident.label.len().saturating_add(incident.program.name.len());
    batches(courtesies, |_| 0)
        .map(Item::Courtesies)
        .chain(batches(ended, |(_, session)| session.label.len()).map(Item::Ended))
        .chain(batches(incidents, move |(_, incident)| incident_bytes(incident)).map(Item::Incidents))
        .chain(batches(mounts, |_| MOUNT_PROFILE_BYTES_MAX).map(Item::Mounts))
}

/// Upper estimate of the encoded size of one lock, in bytes.
const LOCK_BYTES: usize = 64;

fn locks_bytes(locks: &InodeLocks) -> usize {
    locks.held().len().saturating_add(locks.waiting().len()).saturating_mul(LOCK_BYTES)
}

fn loss_bytes(loss: &Loss) -> usize {
    loss.paths.iter().map(Bytes::len).fold(loss.label.len(), usize::saturating_add)
}

fn versions_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Ok(Reply::Committed { versions, .. }) => size_of_val(&versions[..]),
        _ => 0,
    }
}

/// Group elements into batches of about `ITEM_BYTES`. `bytes` returns the size of an element without its fixed part.
fn batches<I: Iterator>(items: I, bytes: impl Fn(&I::Item) -> usize) -> impl Iterator<Item = Vec<I::Item>> {
    let mut items = items.peekable();
    std::iter::from_fn(move || next_batch(&mut items, &bytes))
}

fn next_batch<I: Iterator>(items: &mut Peekable<I>, bytes: impl Fn(&I::Item) -> usize) -> Option<Vec<I::Item>> {
    let mut batch = vec![items.next()?];
    let mut weight = batch.first().map_or(0, &bytes);
    while let Some(item) = items.next_if(|item| {
        weight = weight.saturating_add(bytes(item)).saturating_add(FIXED_BYTES);
        weight <= ITEM_BYTES
    }) {
        batch.push(item);
    }
    Some(batch)
}

/// Builds a state from exported items. `finish` checks that the export is complete and that the hash matches.
pub struct Importer {
    state: State,
    header: Option<Header>,
    /// Newest first. With the first one, `state` is complete and has its derived indexes.
    snapshots: Vec<(SnapshotRecord, State)>,
    ended: bool,
}

impl Default for Importer {
    fn default() -> Importer {
        Importer::new()
    }
}

impl Importer {
    pub fn new() -> Importer {
        Importer { state: State::without_root(), header: None, snapshots: Vec::new(), ended: false }
    }

    pub fn add(&mut self, item: Item) -> Result<(), Broken> {
        if self.ended {
            return Err(broken("an item after the end"));
        }
        match (item, self.header) {
            (Item::Header(header), None) => return self.begin(header),
            (Item::Header(_), Some(_)) => return Err(broken("a second header")),
            (_, None) => return Err(broken("the header is not the first item")),
            (Item::End, _) => self.ended = true,
            (Item::Snapshot(record), _) => self.begin_snapshot(record)?,
            (item, _) => match (item, self.snapshots.last_mut()) {
                (Item::Older(items), Some((_, tree))) => items.into_iter().for_each(|item| tree.put_older(item)),
                (Item::Older(_), None) | (_, Some(_)) => return Err(broken("the items are not in order")),
                (item, None) => self.state.import(item)?,
            },
        }
        Ok(())
    }

    fn begin_snapshot(&mut self, record: SnapshotRecord) -> Result<(), Broken> {
        let tree = match self.snapshots.last() {
            Some((newer, _)) if newer.index <= record.index => return Err(broken("the snapshots are not in order")),
            Some((_, newer)) => newer.frozen(&record),
            None => {
                self.state.derived = self.state.compute_derived();
                self.state.frozen(&record)
            }
        };
        self.snapshots.push((record, tree));
        Ok(())
    }

    fn begin(&mut self, header: Header) -> Result<(), Broken> {
        if !(FORMAT_MIN..=FORMAT).contains(&header.format) {
            return Err(broken(&format!(
                "state format {}, this build supports {FORMAT_MIN} to {FORMAT}",
                header.format
            )));
        }
        self.header = Some(header);
        self.state.format = header.format;
        self.state.applied = header.applied;
        self.state.cluster = header.cluster;
        self.state.wall = header.wall;
        self.state.clock = header.wall;
        self.state.next_ino = header.next_ino;
        self.state.next_node = header.next_node;
        Ok(())
    }

    pub fn finish(self) -> Result<State, Broken> {
        let Importer { mut state, header, snapshots, ended } = self;
        let hash = match header {
            Some(header) if ended => header.hash,
            _ => return Err(broken("the export is incomplete")),
        };
        for (record, tree) in snapshots.into_iter().rev() {
            if tree.tree_hash() != record.hash {
                return Err(broken(&format!("the snapshot {} has another hash than when it was taken", record.name)));
            }
            state.snapshots.push(record, tree);
        }
        if state.hash() != hash {
            return Err(broken(&format!("the hash is {:032x}, expected {hash:032x}", state.hash())));
        }
        if state.snapshots.all().is_empty() {
            state.derived = state.compute_derived();
        }
        Ok(state)
    }
}

impl State {
    /// Add the data of an item to its map. The derived indexes are computed at the end.
    fn import(&mut self, item: Item) -> Result<(), Broken> {
        match item {
            Item::Header(_) | Item::End | Item::Snapshot(_) | Item::Older(_) => {}
            Item::Schedules(counters, schedules) => {
                self.snapshots.counters = counters;
                self.snapshots.schedules.extend(schedules.into_iter());
            }
            Item::Inodes(items) => self.inodes.extend(items.into_iter()),
            Item::Dentries(items) => self.dentries.extend(items.into_iter().map(|(ino, name, to)| ((ino, name), to))),
            Item::Extents(items) => self.extents.extend(items.into_iter().map(|(ino, at, extent)| ((ino, at), extent))),
            Item::Xattrs(items) => {
                self.xattrs.extend(items.into_iter().map(|(ino, name, value)| ((ino, name), value)));
            }
            Item::Sessions(items) => self.sessions.extend(items.into_iter()),
            Item::Replies(items) => {
                self.replies.extend(items.into_iter().map(|(id, seq, outcome)| ((id, seq), outcome)))
            }
            Item::Orphans(items) => self.orphans.extend(items.into_iter()),
            Item::Holds(items) => self.holds.extend(items.into_iter().map(|key| (key, ()))),
            Item::Nodes(items) => self.nodes.extend(items.into_iter()),
            Item::Quotas(items) => self.quotas.extend(items.into_iter()),
            Item::Lifetimes(items) => self.lifetimes.extend(items.into_iter()),
            Item::Queues(items) => self.delegations.queues.extend(items.into_iter()),
            Item::Delegations(items) => self.delegations.active.extend(items.into_iter()),
            Item::Shares(items) => self.delegations.shares.extend(items.into_iter()),
            Item::Losses(items) => self.delegations.losses.extend(items.into_iter().map(|loss| (loss.session, loss))),
            Item::Corrections(items) => self.corrections.extend(items.into_iter()),
            Item::Courtesies(items) => self.outages.courtesies.extend(items.into_iter()),
            Item::Ended(items) => self.outages.ended.extend(items.into_iter()),
            Item::Incidents(items) => self.outages.incidents.extend(items.into_iter()),
            Item::Mounts(items) => self.outages.mounts.extend(items.into_iter()),
            Item::Witnesses(witnesses) => self.witnesses = Some(witnesses.into()),
            Item::EarlyDeletion(deletion) => self.snapshots.early_deletion = Some(deletion),
            Item::NextToken(token) => self.locks.raise_tokens(LogIndex(token)),
            Item::Locks(items) => {
                for (ino, locks) in items {
                    self.locks.import(ino, locks)?;
                }
            }
        }
        Ok(())
    }
}

fn broken(what: &str) -> Broken {
    Broken { number: "I15", what: what.to_string() }
}
