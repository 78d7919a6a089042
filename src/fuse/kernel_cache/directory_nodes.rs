//! Where the kernel has each directory, and further copies of those that it cannot move.
//!
//! The kernel allows a directory one name. If a lookup finds it in another parent, the kernel moves it there, but only if
//! two locks are free (`__d_unalias`). They never are within a `rename` between directories. Otherwise the lookup fails
//! with `ESTALE`, and the kernel repeats the call once.
//!
//! The first lookup gets the known node, because working directories and watches follow a move. The kernel does not report
//! the outcome. But after a success, the thread's next request is about that directory, whose attributes are not cached.
//! After any other request, the thread gets a *copy* of each moved directory: the same inode with a new node id.
//!
//! The kernel caches no attributes of a directory with copies. So all copies are current, and `stat` shows the number of
//! the inode.

use super::expiring::Expiring;
use super::inode::Caller;
use fuser::INodeNo;
use keelfs_fs::Ino;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A node id with this bit is that of a copy. It contains the inode, so that file handles stay valid.
const DUPLICATE: u64 = 1 << 63;
const INODE_BITS: u32 = 52;
const DUPLICATES_MAX: u64 = DUPLICATE >> INODE_BITS;
/// How long the kernel may take to repeat a call.
const RETRY_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct DirectoryNodes(Mutex<NodeTable>);

#[derive(Default)]
struct NodeTable {
    /// The nodes of each directory. The one that was placed last is the last one.
    directories: HashMap<Ino, Vec<Node>>,
    /// By thread: the node that the kernel is trying to move, and its new parent.
    moves: Expiring<u32, (INodeNo, INodeNo)>,
    /// The threads whose move may have failed.
    retrying: Expiring<u32, ()>,
}

#[derive(Clone, Copy)]
struct Node {
    id: INodeNo,
    /// `None`: it was found by a file handle. The kernel can attach it anywhere.
    parent: Option<INodeNo>,
    /// The kernel has tried to move it since.
    may_have_left: bool,
    placed: Instant,
    lookups: u64,
}

/// How a request has found a directory.
#[derive(Clone, Copy)]
pub enum Route {
    Name {
        parent: INodeNo,
    },
    /// The same for the replay process, whose events must reach the watched node.
    Replay {
        parent: INodeNo,
    },
    /// `.` of this node.
    Itself(INodeNo),
    /// `..`
    Upwards,
}

/// The inode of a node other than the root.
pub fn inode_of(INodeNo(id): INodeNo) -> Ino {
    Ino(if id & DUPLICATE == 0 { id } else { id % (1 << INODE_BITS) })
}

impl DirectoryNodes {
    /// Choose the node for a reply with this directory, and count that reply.
    pub fn node_for_reply(&self, ino: Ino, route: Route, caller: Caller) -> INodeNo {
        // The root, snapshots and placeholders do not move.
        if ino == Ino::ROOT || ino.0 >> INODE_BITS != 0 {
            return INodeNo(ino.0);
        }
        let mut table = self.0.lock();
        let id = match route {
            Route::Name { parent } => table.choose(ino, parent, caller, true),
            Route::Replay { parent } => table.choose(ino, parent, caller, false),
            Route::Itself(id) => id,
            Route::Upwards => table.nodes(ino).last().map_or(INodeNo(ino.0), |node| node.id),
        };
        table.node(id).lookups += 1;
        id
    }

    /// Each request tells whether the last move of its thread has succeeded.
    pub fn note_request(&self, tid: u32, about: INodeNo) {
        let mut table = self.0.lock();
        match table.moves.remove(&tid) {
            Some((id, parent)) if id == about => table.place(id, parent),
            Some(_) => _ = table.retrying.insert(tid, (), Instant::now() + RETRY_TIME),
            None => {}
        }
    }

    /// This mount has renamed an inode from one parent to another.
    pub fn note_rename(&self, ino: Ino, from: INodeNo, to: INodeNo) {
        let mut table = self.0.lock();
        if let Some(node) = table.nearest(ino, from) {
            table.place(node.id, to);
        }
    }

    pub fn forget(&self, id: INodeNo, lookups: u64) {
        let directories = &mut self.0.lock().directories;
        let Some(nodes) = directories.get_mut(&inode_of(id)) else { return };
        if let Some(node) = nodes.iter_mut().find(|node| node.id == id) {
            node.lookups = node.lookups.saturating_sub(lookups);
        }
        nodes.retain(|node| node.lookups > 0);
        if nodes.is_empty() {
            directories.remove(&inode_of(id));
        }
    }

    /// Whether the kernel may cache the attributes of this inode: it has no copies, and is not being moved.
    pub fn has_one_stable_node(&self, ino: Ino) -> bool {
        self.0.lock().nodes(ino).iter().all(|node| node.id.0 == ino.0 && !node.may_have_left)
    }

    /// All ids by which the kernel may know an inode.
    pub fn ids(&self, ino: Ino) -> Vec<INodeNo> {
        match self.0.lock().nodes(ino) {
            [] => vec![INodeNo(ino.0)],
            nodes => nodes.iter().map(|node| node.id).collect(),
        }
    }
}

impl NodeTable {
    fn choose(&mut self, ino: Ino, parent: INodeNo, caller: Caller, may_copy: bool) -> INodeNo {
        let nearest = self.nearest(ino, parent);
        let Some(node) = nearest.filter(|node| node.parent.is_some()) else {
            let id = nearest.map_or(INodeNo(ino.0), |node| node.id);
            self.place(id, parent);
            return id;
        };
        if node.parent == Some(parent) && !node.may_have_left {
            return node.id;
        }
        // The kernel refuses to move a directory below itself with ELOOP, and does not try again.
        let would_fail = self.retrying.get(&caller.tid).is_some() || self.is_above(node.id, parent);
        // A move between two copies of its parent would change the `..` of all who work in it.
        let is_twin = |other: INodeNo| other != parent && inode_of(other) == inode_of(parent);
        let is_in_twin = self.nodes(ino).iter().any(|node| node.parent.is_some_and(is_twin));
        if may_copy
            && (would_fail || is_in_twin)
            && let Some(copy) = self.unused_id(ino)
        {
            self.place(copy, parent);
            return copy;
        }
        // A lookup that has overlapped a rename of this mount may have found the old name, and moves nothing.
        if caller.arrived > node.placed {
            self.node(node.id).may_have_left = true;
            self.moves.insert(caller.tid, (node.id, parent), Instant::now() + RETRY_TIME);
        } else {
            self.retrying.insert(caller.tid, (), Instant::now() + RETRY_TIME);
        }
        node.id
    }

    fn nodes(&self, ino: Ino) -> &[Node] {
        self.directories.get(&ino).map_or(&[], Vec::as_slice)
    }

    /// The node of a directory in this parent, or else its newest one.
    fn nearest(&self, ino: Ino, parent: INodeNo) -> Option<Node> {
        let nodes = self.nodes(ino);
        nodes.iter().rfind(|node| node.parent == Some(parent)).or(nodes.last()).copied()
    }

    /// An unknown node is added.
    fn node(&mut self, id: INodeNo) -> &mut Node {
        let nodes = self.directories.entry(inode_of(id)).or_insert_with(|| Vec::with_capacity(1));
        let position = nodes.iter().position(|node| node.id == id).unwrap_or_else(|| {
            nodes.push(Node { id, parent: None, may_have_left: false, placed: Instant::now(), lookups: 0 });
            nodes.len() - 1
        });
        &mut nodes[position]
    }

    fn place(&mut self, id: INodeNo, parent: INodeNo) {
        let node = self.node(id);
        *node = Node { parent: Some(parent), may_have_left: false, placed: Instant::now(), ..*node };
        if let Some(nodes) = self.directories.get_mut(&inode_of(id)) {
            nodes.sort_by_key(|node| node.placed);
        }
    }

    fn is_above(&self, upper: INodeNo, lower: INodeNo) -> bool {
        let parent = |id: &INodeNo| self.nodes(inode_of(*id)).iter().find(|node| node.id == *id)?.parent;
        // Records of uncertain moves may form a circle.
        std::iter::successors(Some(lower), parent).take(self.directories.len()).any(|id| id == upper)
    }

    fn unused_id(&self, ino: Ino) -> Option<INodeNo> {
        let copies = (0..DUPLICATES_MAX).map(|number| DUPLICATE | number << INODE_BITS | ino.0);
        let mut ids = [ino.0].into_iter().chain(copies).map(INodeNo);
        ids.find(|id| self.nodes(ino).iter().all(|node| node.id != *id))
    }
}
