//! Checks each inode number that a client with a scoped certificate sends, and translates it to the number in the whole
//! tree.
//!
//! Three cases need a decision:
//!
//! * An inode with several names lies within the directory if one of its names does.
//! * The client may use an orphan only if it has already used it while it had a name within the directory
//!   ([`HasUsed`]).
//! * In a snapshot, the client sees the directory only if its path led to the same inode then. Otherwise a new tenant
//!   would read the files of a former one.

use crate::state::State;
use crate::state::derived::Branch;
use crate::state::touched::{Object, SNAPSHOTS};
use crate::{Ino, LogIndex, Name, Refusal};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// `has_used(ino, version)` tells whether the client has used the inode while it had a name within the directory, and
/// has seen at least this version. The node remembers that for each certificate.
pub type HasUsed<'a> = &'a dyn Fn(Ino, LogIndex) -> bool;

/// For [`HasUsed`]: the content does not matter.
const ANY_VERSION: LogIndex = LogIndex(0);

/// The directory of a scoped certificate, in one state.
pub struct Subtree<'a> {
    pub(super) state: &'a State,
    /// The number of the directory in the whole tree.
    pub(super) root: Ino,
    /// The names that lead from the root of the whole tree to the directory.
    pub(super) above: Vec<Object>,
    has_used: HasUsed<'a>,
    pub(super) branch: Branch<'a>,
    /// For each shown file with several names, how many lie within the directory. The node makes a new `Subtree` for
    /// each query, so this cache begins empty for each.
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
    pub fn root(&self) -> Ino {
        self.root
    }

    /// True for a certificate that is scoped only to reading.
    pub(super) fn is_whole_tree(&self) -> bool {
        self.root == Ino::ROOT
    }

    /// Fails if the inode lies outside the directory. Adds the objects on which that decision depends to
    /// `dependencies`.
    pub(super) fn translate(&self, ino: &mut Ino, dependencies: &mut Vec<Object>) -> Result<(), Refusal> {
        if let Some(number) = ino.snapshot() {
            let in_snapshot = self.in_tree(self.state.tree_of(*ino)?)?;
            *ino = in_snapshot.translated(ino.live())?.in_snapshot(number);
            // A snapshot never changes, but it can be deleted.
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
            let (parent, directory_name) = self.state.links_of(at).next()?;
            names.push(Object::Name(parent, directory_name));
            at = parent;
        }
        Some(names)
    }

    /// The same directory in the tree of a snapshot. Fails if its path led to another inode there.
    pub(super) fn in_tree<'t>(&self, tree: &'t State) -> Result<Subtree<'t>, Refusal> {
        let path = self.state.path_to(self.root).ok_or(Refusal::NoSuchInode)?;
        // A snapshot shows no orphans.
        let no_orphans: HasUsed = &|_, _| false;
        match tree.subtree(&path, no_orphans) {
            Ok(subtree) if subtree.root == self.root => Ok(subtree),
            _ => Err(Refusal::NoSuchInode),
        }
    }

    fn may_use_orphan(&self, ino: Ino, version: LogIndex) -> bool {
        if self.is_whole_tree() {
            return true;
        }
        let was_within = self.state.last_parents.above(ino).any(|directory| self.branch.contains(directory));
        // Any other orphan may have been moved out, and then written by somebody else. The client must not read that
        // data, so it must have seen the present content before.
        let version_to_have_seen = if was_within { ANY_VERSION } else { version };
        (self.has_used)(ino, version_to_have_seen)
    }
}
