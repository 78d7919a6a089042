//! Confines a client to one directory. A *scoped certificate* can name a directory ("the directory" below), which its
//! client sees as the root. This file checks each inode number that the client sends, and translates it to the number
//! in the whole tree.
//!
//! For example, the directory is `/tenants/a`, which is inode 50. If the client sends [`Ino::ROOT`], that number
//! becomes 50. The number of `/tenants/a/f` stays as it is, and the number of `/tenants/b` is refused.
//!
//! Three cases need a decision:
//!
//! * An inode with several names lies within the directory if one of its names does.
//! * An *orphan*, a file that is deleted but still open, has no name. The client may use it only if the client has
//!   already used it while it had a name within the directory ([`HasUsed`]).
//! * In a snapshot, the client sees the directory only if its path led to the same inode then. Otherwise a new tenant
//!   would read the files of a former one.
//!
//! Clients cache answers. So a translation also lists its *dependencies*: the [`Object`]s (names and inodes) whose
//! change could alter the result. For `/tenants/a/f`, that is the name `f` in inode 50.

use crate::state::State;
use crate::state::derived::Branch;
use crate::state::touched::{Object, SNAPSHOTS};
use crate::{Ino, LogIndex, Name, Refusal};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// `has_used(ino, version)` tells whether the client has used the inode while the inode had a name within the
/// directory, and has seen at least this version of the content. With version 0, the content does not matter. For each
/// certificate, the node remembers the used inodes and the seen versions.
pub type HasUsed<'a> = &'a dyn Fn(Ino, LogIndex) -> bool;

/// For [`HasUsed`]: the content does not matter.
const ANY_VERSION: LogIndex = LogIndex(0);

/// The directory of a scoped certificate, in one state.
pub struct Subtree<'a> {
    pub(super) state: &'a State,
    /// The number of the directory in the whole tree.
    pub(super) root: Ino,
    /// The names that lead from the root of the whole tree to the directory. A change of one of these names outdates
    /// every cached answer.
    pub(super) above: Vec<Object>,
    has_used: HasUsed<'a>,
    /// Tells which directories are at or below the directory.
    pub(super) branch: Branch<'a>,
    /// Caches how many names lie within the directory, for each shown file with several names. A listing may show one
    /// file many times. The node makes a new `Subtree` for each query, so this cache begins empty for each.
    pub(super) link_counts: RefCell<BTreeMap<Ino, u32>>,
}

impl State {
    /// The directory at this path. Symbolic links are not followed.
    pub fn subtree<'a>(&'a self, path: &[u8], has_used: HasUsed<'a>) -> Result<Subtree<'a>, Refusal> {
        let mut root = Ino::ROOT;
        let mut above = Vec::new();
        for component in path.split(|byte| *byte == b'/').filter(|component| !component.is_empty()) {
            let name = Name::new(component).map_err(|_| Refusal::Invalid)?;
            let found = self.dentry(root, &name).ok_or(Refusal::NoSuchName)?.ino;
            above.push(Object::Name(root, name));
            root = found;
        }
        self.directory(root)?;
        let branch = Branch::new(&self.derived, root);
        Ok(Subtree { state: self, root, above, has_used, branch, link_counts: RefCell::default() })
    }
}

impl Subtree<'_> {
    /// The number of the directory in the whole tree.
    pub fn root(&self) -> Ino {
        self.root
    }

    /// Whether the directory is the root of the whole tree, as for a certificate that is scoped only to reading.
    pub(super) fn is_whole_tree(&self) -> bool {
        self.root == Ino::ROOT
    }

    /// Replace an inode number that the client has sent by the number in the whole tree. Fails if the inode lies
    /// outside the directory. Adds the objects on which that decision depends to `dependencies`.
    pub(super) fn translate(&self, ino: &mut Ino, dependencies: &mut Vec<Object>) -> Result<(), Refusal> {
        // The number of an inode in a snapshot combines the snapshot's number with the inode's number in the live tree.
        // The latter is translated in the snapshot's tree, and the two are combined again.
        if let Some(number) = ino.snapshot() {
            let in_snapshot = self.in_tree(self.state.tree_of(*ino)?)?;
            *ino = in_snapshot.translated(ino.live())?.in_snapshot(number);
            // A snapshot never changes, but it can be deleted. Every command about snapshots touches this object.
            dependencies.push(SNAPSHOTS);
            return Ok(());
        }

        if *ino == Ino::ROOT {
            *ino = self.root;
        }
        let inode = self.state.inode(*ino)?;
        if let Some(names) = self.names_to(*ino) {
            dependencies.extend(names);
            return Ok(());
        }
        let is_orphan = !inode.is_linked();
        if is_orphan && self.may_use_orphan(*ino, inode.version) { Ok(()) } else { Err(Refusal::NoSuchInode) }
    }

    /// As [`Subtree::translate`], without the dependencies.
    pub(super) fn translated(&self, mut ino: Ino) -> Result<Ino, Refusal> {
        self.translate(&mut ino, &mut Vec::new())?;
        Ok(ino)
    }

    /// The names that lead from an inode up to the directory. `None` if the inode lies outside, or has no name.
    pub(super) fn names_to(&self, ino: Ino) -> Option<Vec<Object>> {
        if ino == self.root {
            return Some(Vec::new());
        }
        let (mut at, name) = self.state.links_of(ino).find(|(parent, _)| self.branch.contains(*parent))?;
        let mut names = vec![Object::Name(at, name)];
        while at != self.root {
            // A directory has one name.
            let (parent, directory_name) = self.state.links_of(at).next()?;
            names.push(Object::Name(parent, directory_name));
            at = parent;
        }
        Some(names)
    }

    /// The same directory in the tree of a snapshot. Fails if its path led to another inode there.
    pub(super) fn in_tree<'t>(&self, tree: &'t State) -> Result<Subtree<'t>, Refusal> {
        let path = self.state.path_to(self.root).ok_or(Refusal::NoSuchInode)?;
        // A snapshot shows no orphans, so nothing needs to be known about the client's earlier use.
        let no_orphans: HasUsed = &|_, _| false;
        match tree.subtree(&path, no_orphans) {
            Ok(subtree) if subtree.root == self.root => Ok(subtree),
            _ => Err(Refusal::NoSuchInode),
        }
    }

    /// Whether the client may use this orphan, whose content has this version.
    fn may_use_orphan(&self, ino: Ino, version: LogIndex) -> bool {
        if self.is_whole_tree() {
            return true;
        }
        // `last_parents` knows the directories that were above the orphan's last name.
        let was_within = self.state.last_parents.above(ino).any(|directory| self.branch.contains(directory));
        // Any other orphan may have been moved out, and then written by somebody else. The client must not read that
        // data, so it must have seen the present content before.
        let version_to_have_seen = if was_within { ANY_VERSION } else { version };
        (self.has_used)(ino, version_to_have_seen)
    }
}
