//! Chooses the FUSE node id of each directory, so that the kernel can follow when another mount moves a directory.
//!
//! In this file, a *node* is FUSE's word for the kernel's object for an inode, and never a server. The id of a node is
//! usually the inode number. The kernel allows the node of a directory only one name.
//!
//! Suppose that another mount renames `a/d` to `b/d`. When a lookup then finds `d` in `b`, the kernel must *move* the
//! node in its cache. The move needs two locks, for which the kernel does not wait (`__d_unalias`). If either lock is
//! held, as it always is during a `rename` between directories, the lookup fails with `ESTALE`, and the kernel repeats
//! the system call once. The mount makes sure that this second try succeeds:
//!
//! 1. The first lookup gets the existing node. A move is best, because working directories and inotify watches follow
//!    the node.
//! 2. The kernel does not report whether the move has worked. So the mount does not let it cache the attributes of `d`.
//!    After a successful move, the thread must ask for them, so a next request about `d` shows a success.
//! 3. Any other next request means that the move may have failed. The thread's lookups then get a *duplicate* of each
//!    moved directory: the same inode with a new node id, which the kernel need not move.
//!
//! The kernel keeps separate attributes for each duplicate, so the mount lets it cache no attributes of a directory
//! with duplicates. `stat` shows the same inode number for all duplicates.
//!
//! A file or a directory also gets a duplicate if a reply must avoid the nodes at its
//! [shared names](super::shared_names). Of a file, the table here has only the duplicates.

use super::expiring::Expiring;
use super::inode::Caller;
use fuser::INodeNo;
use keelfs_fs::Ino;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A node id with this bit is that of a duplicate. Its low [`INODE_BITS`] are the inode number, so that an NFS file
/// handle with this id still leads to the inode. The bits in between number the duplicates.
const DUPLICATE: u64 = 1 << 63;
const INODE_BITS: u32 = 52;
const DUPLICATES_MAX: u64 = DUPLICATE >> INODE_BITS;
/// How long the kernel may take to repeat a call.
const RETRY_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct DirectoryNodes(Mutex<NodeTable>);

#[derive(Default)]
struct NodeTable {
    /// In the order in which the nodes were placed in a parent.
    directories: HashMap<Ino, Vec<Node>>,
    /// By thread id: the move that the kernel is trying for that thread.
    moves: Expiring<u32, Move>,
    /// The threads whose move may have failed, so that the kernel repeats their system call.
    retrying: Expiring<u32, ()>,
}

struct Move {
    node: INodeNo,
    new_parent: INodeNo,
}

#[derive(Clone, Copy)]
struct Node {
    id: INodeNo,
    place: Place,
    placed: Instant,
    /// The number of replies with this node that the kernel has not forgotten.
    lookups: u64,
}

/// Where the kernel has a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// No lookup by name has found the node yet, as with an NFS file handle. The kernel can attach it anywhere without
    /// a move.
    Detached,
    In(INodeNo),
    /// The kernel has tried to move the node out of this parent, and the outcome is unknown.
    MayHaveLeft(INodeNo),
}

impl Node {
    /// The last parent in which the kernel is known to have had the node.
    fn parent(&self) -> Option<INodeNo> {
        match self.place {
            Place::Detached => None,
            Place::In(parent) | Place::MayHaveLeft(parent) => Some(parent),
        }
    }
}

/// How a request has found a directory. `Itself` is `.`, and `Upwards` is `..`. The replay process gets no new
/// duplicate, because programs watch the existing node.
#[derive(Clone, Copy)]
pub enum Route {
    Name { parent: INodeNo },
    Replay { parent: INodeNo },
    Itself(INodeNo),
    Upwards,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Duplicates {
    Allowed,
    Forbidden,
}

/// The inode of a node other than the root.
pub fn inode_of(INodeNo(id): INodeNo) -> Ino {
    Ino(if id & DUPLICATE == 0 { id } else { id % (1 << INODE_BITS) })
}

/// The original, and then the duplicates.
pub fn possible_ids(ino: Ino) -> impl Iterator<Item = INodeNo> {
    let count = if ino.0 >> INODE_BITS == 0 { DUPLICATES_MAX } else { 0 };
    let duplicates = (0..count).map(move |number| DUPLICATE | number << INODE_BITS | ino.0);
    [ino.0].into_iter().chain(duplicates).map(INodeNo)
}

impl DirectoryNodes {
    /// Choose the node for a reply with this directory, and count that reply.
    pub fn node_for_reply(&self, ino: Ino, route: Route, caller: Caller, avoided: &[INodeNo]) -> INodeNo {
        // The root never moves. Neither do aliases and placeholders, whose numbers need more than `INODE_BITS`.
        if ino == Ino::ROOT || ino.0 >> INODE_BITS != 0 {
            return INodeNo(ino.0);
        }
        let mut table = self.0.lock();
        let id = match route {
            Route::Name { parent } => {
                let chosen = table.choose(ino, parent, caller, Duplicates::Allowed);
                table.replace_if_avoided(chosen, parent, avoided)
            }
            Route::Replay { parent } => table.choose(ino, parent, caller, Duplicates::Forbidden),
            Route::Itself(id) => id,
            Route::Upwards => table.nodes(ino).last().map_or(INodeNo(ino.0), |node| node.id),
        };
        table.get_or_add(id).lookups += 1;
        id
    }

    /// Count a reply with this node of a file.
    pub fn count_file_reply(&self, id: INodeNo) {
        if id.0 & DUPLICATE != 0 {
            self.0.lock().get_or_add(id).lookups += 1;
        }
    }

    /// If the kernel was moving a node for the thread, a request `about` that node shows that the move has succeeded.
    pub fn note_request(&self, tid: u32, about: INodeNo) {
        let mut table = self.0.lock();
        let Some(Move { node, new_parent }) = table.moves.remove(&tid) else { return };
        if node == about {
            table.place(node, new_parent);
        } else {
            table.expect_retry(tid);
        }
    }

    /// This mount has renamed the inode.
    pub fn note_rename(&self, ino: Ino, from: INodeNo, to: INodeNo) {
        let mut table = self.0.lock();
        if let Some(node) = table.in_parent_or_newest(ino, from) {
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

    /// Only then may the kernel cache the inode's attributes.
    pub fn has_one_stable_node(&self, ino: Ino) -> bool {
        let is_stable_original = |node: &Node| node.id.0 == ino.0 && !matches!(node.place, Place::MayHaveLeft(_));
        self.0.lock().nodes(ino).iter().all(is_stable_original)
    }

    /// All ids by which the kernel may know an inode.
    pub fn ids(&self, ino: Ino) -> Vec<INodeNo> {
        let table = self.0.lock();
        let duplicates = table.nodes(ino).iter().map(|node| node.id).filter(|id| id.0 != ino.0);
        [INodeNo(ino.0)].into_iter().chain(duplicates).collect()
    }
}

impl NodeTable {
    fn choose(&mut self, ino: Ino, parent: INodeNo, caller: Caller, duplicates: Duplicates) -> INodeNo {
        let Some(node) = self.in_parent_or_newest(ino, parent) else {
            self.place(INodeNo(ino.0), parent);
            return INodeNo(ino.0);
        };
        let former_parent = match node.place {
            Place::Detached => {
                self.place(node.id, parent);
                return node.id;
            }
            Place::In(current) if current == parent => return node.id,
            Place::In(former) | Place::MayHaveLeft(former) => former,
        };

        // The node may be in another parent, so a reply with it makes the kernel try a move.
        let must_avoid_move = self.would_fail_move(node.id, parent, caller) || self.is_in_duplicate_of(ino, parent);
        if must_avoid_move
            && duplicates == Duplicates::Allowed
            && let Some(duplicate) = self.unused_id(ino, &[])
        {
            self.place(duplicate, parent);
            return duplicate;
        }

        if caller.arrived > node.placed {
            self.get_or_add(node.id).place = Place::MayHaveLeft(former_parent);
            self.moves.insert(caller.tid, Move { node: node.id, new_parent: parent }, Instant::now() + RETRY_TIME);
        } else {
            // The node was placed while this lookup was running, as by a rename of this mount. So `parent` may be
            // outdated, and no move is recorded. The mount then cannot learn the outcome, and assumes that the kernel
            // repeats the call.
            self.expect_retry(caller.tid);
        }
        node.id
    }

    fn replace_if_avoided(&mut self, id: INodeNo, parent: INodeNo, avoided: &[INodeNo]) -> INodeNo {
        // No rename can hold a node that the kernel has forgotten.
        let is_avoided = avoided.contains(&id) && self.get_or_add(id).lookups > 0;
        if is_avoided && let Some(duplicate) = self.unused_id(inode_of(id), avoided) {
            self.place(duplicate, parent);
            return duplicate;
        }
        id
    }

    /// Whether a move of the node to `parent` could make the caller's system call fail for good.
    fn would_fail_move(&self, node: INodeNo, parent: INodeNo, caller: Caller) -> bool {
        let is_second_try = self.retrying.get(&caller.tid).is_some();
        if is_second_try {
            // The program would get the `ESTALE`.
            return true;
        }
        // A node cannot move below itself, as when another mount has turned `d/p` into `p/d`, and the kernel still has
        // `p` in `d`. The call would fail with `ELOOP`, and would not be repeated.
        self.is_above(node, parent)
    }

    /// Suppose that the directory `p` has the nodes P1 and P2. The kernel has `d` in P1, and a lookup finds `d` in P2.
    /// A move to P2 would change the `..` of all processes that work in `d`. So P2 needs its own duplicate of `d`.
    fn is_in_duplicate_of(&self, ino: Ino, parent: INodeNo) -> bool {
        let is_duplicate = |other: INodeNo| other != parent && inode_of(other) == inode_of(parent);
        self.nodes(ino).iter().filter_map(Node::parent).any(is_duplicate)
    }

    fn expect_retry(&mut self, tid: u32) {
        self.retrying.insert(tid, (), Instant::now() + RETRY_TIME);
    }

    fn nodes(&self, ino: Ino) -> &[Node] {
        self.directories.get(&ino).map_or(&[], Vec::as_slice)
    }

    fn in_parent_or_newest(&self, ino: Ino, parent: INodeNo) -> Option<Node> {
        let nodes = self.nodes(ino);
        nodes.iter().rfind(|node| node.parent() == Some(parent)).or(nodes.last()).copied()
    }

    fn get_or_add(&mut self, id: INodeNo) -> &mut Node {
        let nodes = self.directories.entry(inode_of(id)).or_insert_with(|| Vec::with_capacity(1));
        let position = nodes.iter().position(|node| node.id == id).unwrap_or(nodes.len());
        if position == nodes.len() {
            nodes.push(Node { id, place: Place::Detached, placed: Instant::now(), lookups: 0 });
        }
        &mut nodes[position]
    }

    fn place(&mut self, id: INodeNo, parent: INodeNo) {
        let node = self.get_or_add(id);
        node.place = Place::In(parent);
        node.placed = Instant::now();
        if let Some(nodes) = self.directories.get_mut(&inode_of(id)) {
            nodes.sort_by_key(|node| node.placed);
        }
    }

    /// Whether `upper` is `lower` or one of its ancestors in the kernel.
    fn is_above(&self, upper: INodeNo, lower: INodeNo) -> bool {
        let parent_of = |id: &INodeNo| self.nodes(inode_of(*id)).iter().find(|node| node.id == *id)?.parent();
        // After moves with an unknown outcome, the recorded parents may form a cycle.
        let mut ancestors = std::iter::successors(Some(lower), parent_of).take(self.directories.len());
        ancestors.any(|id| id == upper)
    }

    /// `None`: the directory has too many duplicates.
    fn unused_id(&self, ino: Ino, avoided: &[INodeNo]) -> Option<INodeNo> {
        possible_ids(ino).find(|id| !avoided.contains(id) && self.nodes(ino).iter().all(|node| node.id != *id))
    }
}
