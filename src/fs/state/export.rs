//! Export of the whole state as a sequence of bounded items, and import.
//!
//! A Raft snapshot is such an export: a node writes the items to a file, and a starting node passes them to an
//! [`Importer`]. The items have this order (`*`: any number; `?`: at most one):
//!
//! ```text
//! Header, Inodes*, Dentries*, Extents*, Xattrs*, Sessions*, Replies*, Orphans*, Holds*, Nodes*, Locks*, Quotas*,
//! NextToken?, Lifetimes*, Queues*, Delegations*, Shares*, Losses*, Corrections*, Courtesies*, Ended*, Incidents*,
//! Mounts*, Witnesses?, Schedules?, EarlyDeletion?, (Snapshot, Older*)*, End
//! ```
//!
//! Most kinds carry a batch of elements from one map of [`State`], whose fields explain them. Within each kind, the
//! elements are in the order of their keys. Each item is far below 1 MiB encoded, and is produced on demand. The header
//! contains the fields of the state that are not in maps, and the expected hash. The indexes that can be computed from
//! the maps (`State::derived`) are not exported.
//!
//! The state also contains the snapshots of the tree, which users take. In the rest of this file, "snapshot" means one
//! of those. They come last, the newest first. Each is stored in `Older` items, as its differences from the next newer
//! tree, which for the newest snapshot is the live tree.
//!
//! The importer checks that an export has a format that this build supports, starts with its header and finishes with
//! `End`, and that the imported state has the hash that the header names. Among the numbered invariants of [`State`],
//! these rules are I15.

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

/// One bounded part of an exported state. The position of a variant is stored, so newer variants follow `End` here,
/// although they precede it in an export.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Item {
    Header(Header),
    Inodes(Vec<(Ino, Inode)>),
    Dentries(Vec<(Ino, Name, Dentry)>),
    Extents(Vec<(Ino, u64, Extent)>),
    Xattrs(Vec<(Ino, Bytes, Bytes)>),
    Sessions(Vec<(SessionId, Session)>),
    Replies(Vec<(SessionId, Sequence, Outcome)>),
    /// Each orphan, with the number of sessions that may have it open.
    Orphans(Vec<(Ino, u32)>),
    /// Which session may have which orphan open.
    Holds(Vec<(SessionId, Ino)>),
    Nodes(Vec<(u64, NodeRecord)>),
    Locks(Vec<(Ino, InodeLocks)>),
    End,
    /// Since format 5.
    Quotas(Vec<(Ino, Quota)>),
    /// The fencing token of the next exclusive lock. Since format 6.
    NextToken(u64),
    /// How long sessions may be silent, in nanoseconds. Since format 7.
    Lifetimes(Vec<(SessionId, u64)>),
    /// `Queues`, `Delegations` and `Shares` are the records of write-behind. Since format 9.
    Queues(Vec<(SessionId, Queue)>),
    Delegations(Vec<(SessionId, Delegation)>),
    Shares(Vec<((Ino, SessionId), Share)>),
    /// `Schedules`, `Snapshot` and `Older` are the snapshots of the tree, and their settings. Since format 10.
    Schedules(Counters, Vec<(Name, Schedule)>),
    Snapshot(SnapshotRecord),
    Older(Vec<Older>),
    /// The delegations that have ended without being returned. Since format 11.
    Losses(Vec<Loss>),
    /// The values that keep the fingerprints of defragmented files unchanged. Since format 12.
    Corrections(Vec<(Ino, u128)>),
    /// `Courtesies`, `Ended`, `Incidents` and `Mounts` are the records that help mounts through outages. Since format
    /// 13.
    Courtesies(Vec<(SessionId, Courtesy)>),
    Ended(Vec<(SessionId, Session)>),
    Incidents(Vec<((LogIndex, u32), Incident)>),
    Mounts(Vec<(SessionId, MountProfile)>),
    /// Since format 14.
    Witnesses(Witnesses),
    /// When scheduled snapshots were last deleted to make room. Since format 17.
    EarlyDeletion(EarlyDeletion),
}

/// The fields of [`State`] that are not in maps, and the hash of the whole state.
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
        // Boxed: each link of the chain would otherwise copy this large iterator.
        let snapshots: Box<dyn Iterator<Item = Item> + Send> = Box::new(self.snapshot_items());
        once(Item::Header(self.header()))
            .chain(self.tree_items())
            .chain(self.session_items())
            .chain(self.further_items())
            .chain(snapshots)
            .chain(once(Item::End))
    }

    fn tree_items(&self) -> impl Iterator<Item = Item> + '_ {
        let inodes = self.inodes.iter().map(|(ino, inode)| (*ino, inode.clone()));
        let dentries = self.dentries.iter().map(|((parent, name), dentry)| (*parent, name.clone(), *dentry));
        let extents = self.extents.iter().map(|((ino, offset), extent)| (*ino, *offset, *extent));
        let xattrs = self.xattrs.iter().map(|((ino, name), value)| (*ino, name.clone(), value.clone()));

        batches(inodes, |(_, inode)| inode.target_bytes())
            .map(Item::Inodes)
            .chain(batches(dentries, |(_, name, _)| name.as_bytes().len()).map(Item::Dentries))
            .chain(fixed_batches(extents).map(Item::Extents))
            .chain(batches(xattrs, |(_, name, value)| name.len().saturating_add(value.len())).map(Item::Xattrs))
    }

    fn session_items(&self) -> impl Iterator<Item = Item> + '_ {
        let sessions = self.sessions.iter().map(|(id, session)| (*id, session.clone()));
        let replies = self.replies.iter().map(|((id, sequence), outcome)| (*id, *sequence, outcome.clone()));
        let orphans = self.orphans.iter().map(|(ino, holders)| (*ino, *holders));
        let holds = self.holds.iter().map(|(key, ())| *key);

        batches(sessions, |(_, session)| session.label.len())
            .map(Item::Sessions)
            .chain(batches(replies, |(_, _, outcome)| versions_bytes(outcome)).map(Item::Replies))
            .chain(fixed_batches(orphans).map(Item::Orphans))
            .chain(fixed_batches(holds).map(Item::Holds))
    }

    /// The items from `Nodes` to `Witnesses`.
    fn further_items(&self) -> impl Iterator<Item = Item> + '_ {
        let nodes = self.nodes.iter().map(|(node, record)| (*node, record.clone()));
        let locks = self.locks.export().map(|(ino, locks)| (ino, locks.clone()));
        let quotas = self.quotas.iter().map(|(ino, quota)| (*ino, *quota));
        // The formats without this counter leave it at 0, and their exports have no item for it.
        let next_token = Some(self.locks.next_token()).filter(|token| *token > 0);
        let lifetimes = self.lifetimes.iter().map(|(id, ns)| (*id, *ns));
        let corrections = self.corrections.iter().map(|(ino, correction)| (*ino, *correction));

        fixed_batches(nodes)
            .map(Item::Nodes)
            .chain(batches(locks, |(_, locks)| locks_bytes(locks)).map(Item::Locks))
            .chain(fixed_batches(quotas).map(Item::Quotas))
            .chain(next_token.map(Item::NextToken))
            .chain(fixed_batches(lifetimes).map(Item::Lifetimes))
            .chain(delegation_items(&self.delegations))
            .chain(fixed_batches(corrections).map(Item::Corrections))
            .chain(outage_items(&self.outages))
            .chain(self.witnesses.as_deref().cloned().map(Item::Witnesses))
    }

    fn snapshot_items(&self) -> impl Iterator<Item = Item> + '_ {
        let Snapshots { schedules, counters, early_deletion, .. } = &self.snapshots;
        let schedules = schedules.iter().map(|(name, schedule)| (name.clone(), schedule.clone()));
        let settings = (self.format >= SNAPSHOTS_FORMAT).then(|| Item::Schedules(*counters, schedules.collect()));
        let trees = self.with_newer_trees().flat_map(|(snapshot, newer)| {
            let differences = batches(snapshot.tree.older_than(newer), Older::bytes).map(Item::Older);
            once(Item::Snapshot(snapshot.record.clone())).chain(differences)
        });

        settings.into_iter().chain(early_deletion.map(Item::EarlyDeletion)).chain(trees)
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

fn delegation_items(
    Delegations { active, shares, queues, losses, .. }: &Delegations,
) -> impl Iterator<Item = Item> + '_ {
    let queues = queues.iter().map(|(id, queue)| (*id, queue.clone()));
    let active = active.iter().map(|(id, delegation)| (*id, delegation.clone()));
    let shares = shares.iter().map(|(key, share)| (*key, *share));
    let losses = losses.iter().map(|(_, loss)| loss.clone());

    fixed_batches(queues)
        .map(Item::Queues)
        .chain(fixed_batches(active).map(Item::Delegations))
        .chain(fixed_batches(shares).map(Item::Shares))
        .chain(batches(losses, loss_bytes).map(Item::Losses))
}

fn outage_items(Outages { courtesies, mounts, ended, incidents }: &Outages) -> impl Iterator<Item = Item> + '_ {
    let courtesies = courtesies.iter().map(|(id, courtesy)| (*id, *courtesy));
    let ended = ended.iter().map(|(id, session)| (*id, session.clone()));
    let incidents = incidents.iter().map(|(key, incident)| (*key, incident.clone()));
    let mounts = mounts.iter().map(|(id, profile)| (*id, profile.clone()));
    let incident_bytes = |incident: &Incident| incident.label.len().saturating_add(incident.program.name.len());

    fixed_batches(courtesies)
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

/// The size of the only part of a reply that can be large: the list of versions in the reply to a transaction.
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

/// As [`batches`], for elements of a fixed size.
fn fixed_batches<I: Iterator>(items: I) -> impl Iterator<Item = Vec<I::Item>> {
    batches(items, |_| 0)
}

/// Take elements until the batch is full. The first element is taken whatever its size. `None` if no element is left.
fn next_batch<I: Iterator>(items: &mut Peekable<I>, bytes: impl Fn(&I::Item) -> usize) -> Option<Vec<I::Item>> {
    let first = items.next()?;
    // `FIXED_BYTES` is not counted for the first element. That is harmless: `ITEM_BYTES` is only an approximate limit.
    let mut batch_bytes = bytes(&first);
    let mut batch = vec![first];
    while let Some(item) = items.peek() {
        batch_bytes = batch_bytes.saturating_add(bytes(item)).saturating_add(FIXED_BYTES);
        if batch_bytes > ITEM_BYTES {
            break;
        }
        batch.extend(items.next());
    }
    Some(batch)
}

/// Builds a state from exported items. `finish` checks that the export is complete and that the hash matches.
pub struct Importer {
    state: State,
    header: Option<Header>,
    /// The snapshots of the tree so far, newest first, each with its tree.
    snapshots: Vec<(SnapshotRecord, State)>,
    /// [`Item::End`] has arrived.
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
            (item, _) => self.add_data(item)?,
        }
        Ok(())
    }

    /// Add an item to the live state, or after the first `Snapshot` to the tree of the snapshot that has arrived last.
    fn add_data(&mut self, item: Item) -> Result<(), Broken> {
        match (item, self.snapshots.last_mut()) {
            (Item::Older(differences), Some((_, tree))) => {
                for difference in differences {
                    tree.put_older(difference);
                }
                Ok(())
            }
            (Item::Older(_), None) | (_, Some(_)) => Err(broken("the items are not in order")),
            (item, None) => self.state.import(item),
        }
    }

    /// Begin the tree of a snapshot as a clone of the next newer tree. The following `Older` items change the clone.
    fn begin_snapshot(&mut self, record: SnapshotRecord) -> Result<(), Broken> {
        let tree = match self.snapshots.last() {
            Some((newer, _)) if newer.index <= record.index => return Err(broken("the snapshots are not in order")),
            Some((_, newer)) => newer.frozen(&record),
            // The newest snapshot begins as a clone of the live tree, whose items have all arrived. The clone takes
            // over indexes of the live tree, so those are computed now.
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
        // `clock` is the leader's wall clock at the last entry, and `wall` is the time that the entry gave to changed
        // files, which follows `clock`. Only `wall` is exported. That cannot make replicas differ, because the next
        // entry sets `clock` anew before its command is executed.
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

        // The snapshots have arrived newest first, and the state lists them oldest first.
        for (record, tree) in snapshots.into_iter().rev() {
            if tree.tree_hash() != record.hash {
                return Err(broken(&format!("the snapshot {} has another hash than when it was taken", record.name)));
            }
            state.snapshots.push(record, tree);
        }
        if state.hash() != hash {
            return Err(broken(&format!("the hash is {:032x}, expected {hash:032x}", state.hash())));
        }
        // With snapshots, `begin_snapshot` has computed the indexes already.
        if state.snapshots.all().is_empty() {
            state.derived = state.compute_derived();
        }
        Ok(state)
    }
}

impl State {
    /// Add the data of an item to its map. The importer computes the derived indexes once all maps are complete.
    fn import(&mut self, item: Item) -> Result<(), Broken> {
        match item {
            // The importer handles these items itself.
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
            // The counter of a new state is 0, so raising it sets it. `raise_tokens` takes a log index, because tokens
            // follow the index.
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
