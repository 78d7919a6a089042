//! Turning a state into a sequence of bounded items. An item is produced only when the caller asks for it, so an export
//! needs little memory.

use super::item::{Header, Item};
use crate::state::State;
use crate::state::delegations::Delegations;
use crate::state::locks::InodeLocks;
use crate::state::older::Older;
use crate::state::outages::Outages;
use crate::state::snapshots::Snapshots;
use crate::{Incident, Loss, Outcome, Reply, SNAPSHOTS_FORMAT};
use bytes::Bytes;
use keelfs_base::limits::MOUNT_PROFILE_BYTES_MAX;
use std::iter::{Peekable, once};

/// Limit of the data in one item, by an upper estimate of its encoded size. A single element may exceed it.
const ITEM_BYTES: usize = 512 << 10;
/// Upper estimate of the encoded size of one element, without names and values.
const FIXED_BYTES: usize = 256;
/// Upper estimate of the encoded size of one lock.
const LOCK_BYTES: usize = 64;

impl State {
    pub fn export(&self) -> impl Iterator<Item = Item> + '_ {
        // The iterator of `snapshot_items` is a large value. Without the box, the calls of `chain` would copy it.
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
        let orphans = self.orphans.iter().map(|(ino, keepers)| (*ino, *keepers));
        let holds = self.holds.iter().map(|(key, ())| *key);

        batches(sessions, |(_, session)| session.label.len())
            .map(Item::Sessions)
            .chain(batches(replies, |(_, _, outcome)| versions_bytes(outcome)).map(Item::Replies))
            .chain(fixed_batches(orphans).map(Item::Orphans))
            .chain(fixed_batches(holds).map(Item::Holds))
    }

    /// The items for everything but the files, the sessions and the snapshots.
    fn further_items(&self) -> impl Iterator<Item = Item> + '_ {
        let nodes = self.nodes.iter().map(|(node, record)| (*node, record.clone()));
        let locks = self.locks.export().map(|(ino, locks)| (ino, locks.clone()));
        let quotas = self.quotas.iter().map(|(ino, quota)| (*ino, *quota));
        // Older formats leave this counter at 0, and export no item for it.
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
        let Snapshots { schedules, counters, early_deletion, expiring_shown_since, .. } = &self.snapshots;
        let schedules = schedules.iter().map(|(name, schedule)| (name.clone(), schedule.clone()));
        let settings = (self.format >= SNAPSHOTS_FORMAT).then(|| Item::Schedules(*counters, schedules.collect()));
        let trees = self.with_newer_trees().flat_map(|(snapshot, newer)| {
            let differences = batches(snapshot.tree.older_than(newer), Older::bytes).map(Item::Older);
            once(Item::Snapshot(snapshot.record.clone())).chain(differences)
        });

        let marks = [early_deletion.map(Item::EarlyDeletion), expiring_shown_since.map(Item::ExpiringShownSince)];
        settings.into_iter().chain(marks.into_iter().flatten()).chain(trees)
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

fn locks_bytes(locks: &InodeLocks) -> usize {
    locks.held().len().saturating_add(locks.waiting().len()).saturating_mul(LOCK_BYTES)
}

fn loss_bytes(loss: &Loss) -> usize {
    loss.paths.iter().map(Bytes::len).fold(loss.label.len(), usize::saturating_add)
}

/// The size of the only part of a reply that can be large.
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

fn fixed_batches<I: Iterator>(items: I) -> impl Iterator<Item = Vec<I::Item>> {
    batches(items, |_| 0)
}

/// The first element is taken whatever its size.
fn next_batch<I: Iterator>(items: &mut Peekable<I>, bytes: impl Fn(&I::Item) -> usize) -> Option<Vec<I::Item>> {
    let first = items.next()?;
    // `FIXED_BYTES` is not counted for the first element, because the limit is only approximate.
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
