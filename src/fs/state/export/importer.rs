//! Building a state from the items of an [export](super).
//!
//! An export must have a format that this build supports, start with its header, finish with `End`, and give a state
//! with the hash that the header names. These rules are invariant I15 of [`State`].

use super::item::{Header, Item};
use crate::state::State;
use crate::state::snapshots::SnapshotRecord;
use crate::{Broken, FORMAT, FORMAT_MIN, LogIndex};

pub struct Importer {
    state: State,
    header: Option<Header>,
    /// Newest first.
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

    /// Begin the tree of a snapshot as a clone of the next newer tree, which the following `Older` items change.
    fn begin_snapshot(&mut self, record: SnapshotRecord) -> Result<(), Broken> {
        let tree = match self.snapshots.last() {
            Some((newer, _)) if newer.index <= record.index => return Err(broken("the snapshots are not in order")),
            Some((_, newer_tree)) => newer_tree.frozen(&record),
            // The live tree is complete, and its clone needs some of the derived indexes.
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
        // Only `wall` is exported, so it stands in for `clock`. That cannot make replicas differ, because the next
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
            Item::ExpiringShownSince(index) => self.snapshots.expiring_shown_since = Some(index),
            // The token is 0 in a new state, so raising it sets it.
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
