//! Remembers the *shared names* of an inode: those that may be the source of a rename by any thread.
//!
//! A name is shared if the kernel may cache it, so that a thread needs no lookup. It is also shared if a *hidden*
//! caller has looked it up, one in another pid namespace, because all these callers have the same thread id.
//! [`operations::names`](crate::operations::names) keeps the kernel from finding the same
//! [node](super::directory_nodes) at such a name and at the target of the rename.

use super::directory_nodes::possible_ids;
use super::inode::Caller;
use super::times::LATE_TIME;
use fuser::INodeNo;
use keelfs_fs::{Ino, Location};
use std::time::Instant;

/// Beyond this number, the record of the oldest lookup is dropped.
const RECORDS_MAX: usize = 16;

#[derive(Clone, Default)]
pub struct SharedNames {
    /// The latest lookup is last.
    records: Vec<SharedName>,
    /// When this mount has last renamed or removed a name of the inode.
    changed_here: Option<Instant>,
}

#[derive(Clone)]
pub struct SharedName {
    pub at: Location,
    /// The node that the kernel has got at this name.
    pub node: INodeNo,
    pub is_cached: bool,
    /// A lookup that arrives before this time may belong to a rename from this name.
    until: Instant,
}

impl SharedNames {
    pub fn note(&mut self, at: Location, node: INodeNo, is_cached: bool, caller: Caller) {
        if self.overlaps_change_here(caller) {
            return;
        }
        let position = self.records.iter().position(|name| name.at == at && name.node == node);
        let earlier = position.map(|position| self.records.remove(position));
        let is_cached = is_cached || earlier.is_some_and(|name| name.is_cached && caller.arrived < name.until);
        if self.records.len() >= RECORDS_MAX {
            self.records.remove(0);
        }
        self.records.reserve_exact(1);
        self.records.push(SharedName { at, node, is_cached, until: Instant::now() + LATE_TIME });
    }

    /// The names from which the caller may be renaming the inode to `target`.
    pub fn possible_sources(&self, target: &Location, caller: Caller) -> Vec<SharedName> {
        if self.overlaps_change_here(caller) {
            return Vec::new();
        }
        self.records.iter().filter(|name| name.at != *target && caller.arrived < name.until).cloned().collect()
    }

    /// The kernel looks up a target twice if it had another file there, and the first lookup may have taken long.
    pub fn keep_for_repeated_lookup(&mut self, source: &SharedName) {
        for name in self.records.iter_mut().filter(|name| name.at == source.at && name.node == source.node) {
            name.until = Instant::now() + LATE_TIME;
        }
    }

    /// The node for a reply with a file. A file keeps its node if it can, because each node has its own cached pages
    /// and inotify watches. `None`: the reply is not that to a lookup by name.
    pub fn node_of_file(&self, ino: Ino, at: Option<&Location>, avoided: &[INodeNo]) -> INodeNo {
        let latest_first = self.records.iter().rev();
        let at_this_name = latest_first.clone().filter(|name| Some(&name.at) == at);
        let mut nodes = at_this_name.chain(latest_first).map(|name| name.node).chain(possible_ids(ino));
        nodes.find(|node| !avoided.contains(node)).unwrap_or(INodeNo(ino.0))
    }

    /// This mount has renamed the inode. The kernel moves the node, and a cached name keeps its remaining cache time.
    pub fn note_rename(&mut self, from: &Location, to: &Location) {
        self.changed_here = Some(Instant::now());
        self.records.retain(|name| name.at != *to);
        for name in self.records.iter_mut().filter(|name| name.at == *from) {
            name.at = to.clone();
        }
    }

    /// This mount has removed or replaced the name.
    pub fn note_removal(&mut self, at: &Location) {
        let now = Instant::now();
        self.changed_here = Some(now);
        for name in self.records.iter_mut().filter(|name| name.at == *at) {
            name.until = now;
        }
    }

    pub fn clear(&mut self) {
        self.records.clear();
    }

    pub fn note_not_cached(&mut self) {
        for name in &mut self.records {
            name.is_cached = false;
        }
    }

    /// Such a lookup may find the name from before that change. It belongs to no rename of this name, because the
    /// kernel makes one change at a time in a directory.
    fn overlaps_change_here(&self, caller: Caller) -> bool {
        self.changed_here.is_some_and(|changed| caller.arrived < changed)
    }
}
