//! The comparison of two trees, of which at least one is a snapshot.
//!
//! The answer lists the names of all inodes that differ, in both trees. The trees share their unchanged items, so the
//! work grows with the changes, and not with the trees.
//!
//! Each name comes with a fingerprint, which here covers the metadata too. By comparing the fingerprints at one path,
//! the client finds that a restored copy equals its original, although it is another inode.

use crate::state::State;
use crate::state::hash::hash_of;
use crate::state::inode::{Inode, InodeKind};
use crate::{Differences, DifferingName, Ino, Name, Refusal};
use itertools::Itertools;
use keelfs_base::limits::{DIFFERENCES_ANSWER_PATH_BYTES_MAX, DIFFERENCES_ANSWER_STEPS_MAX, PATH_BYTES_MAX};

#[derive(Clone, Copy)]
struct Side<'a> {
    tree: &'a State,
    /// The compared directory, by its number in the live tree.
    top: Ino,
    is_new: bool,
}

/// How the content of an inode that is no directory is compared.
#[derive(Clone, Copy)]
enum Comparison {
    /// The inode has a name in both trees, and is compared with itself.
    ByVersion,
    /// The inode may be a restored copy, which has another version than its original. This costs much more.
    ByExtents,
}

/// The visit of one name of a differing inode. One answer has a limited number of steps, which bounds its work.
enum Step {
    Listed(DifferingName),
    /// The name is outside the compared directory, but finding that out was work too.
    Outside,
}

impl State {
    /// One page of the differences between two directories, whose numbers also select the two trees. The page begins at
    /// `from`: an inode, and how many of its names to skip.
    pub(super) fn differences(&self, old_top: Ino, new_top: Ino, from: (Ino, u32)) -> Result<Differences, Refusal> {
        let old = Side { tree: self.tree_of(old_top)?, top: old_top.live(), is_new: false };
        let new = Side { tree: self.tree_of(new_top)?, top: new_top.live(), is_new: true };
        let (first_ino, _) = from;

        let mut steps = differing_inodes(old.tree, new.tree, first_ino).flat_map(|ino| {
            let is_in_both = old.tree.linked_inode(ino).is_ok() && new.tree.linked_inode(ino).is_ok();
            let comparison = if is_in_both { Comparison::ByVersion } else { Comparison::ByExtents };
            let steps = old.steps_for(ino, comparison).chain(new.steps_for(ino, comparison));
            let positions = (0..).map(move |earlier_steps| (ino, earlier_steps));
            positions.zip(steps).filter(|(position, _)| *position >= from)
        });

        let mut names = Vec::new();
        let mut path_bytes = 0_usize;
        for (_, step) in steps.by_ref().take(DIFFERENCES_ANSWER_STEPS_MAX) {
            let Step::Listed(name) = step else { continue };
            path_bytes = path_bytes.saturating_add(name.path.len());
            names.push(name);
            if path_bytes >= DIFFERENCES_ANSWER_PATH_BYTES_MAX {
                break;
            }
        }
        let next = steps.next().map(|(position, _)| position);
        Ok(Differences { names, next })
    }

    /// The path of a name in the directory `at`, relative to the directory `top`. `None` if the name is not below
    /// `top`. If the path is too long, its upper part is replaced by `<inode N>`.
    fn path_below(&self, top: Ino, mut at: Ino, name: Name) -> Option<Vec<u8>> {
        let mut path = [b"/", name.as_bytes()].concat();
        while at != top {
            if path.len() > PATH_BYTES_MAX {
                return self.is_ancestor_or_self(top, at).then(|| [format!("/<inode {}>", at.0).into(), path].concat());
            }
            let (parent, directory_name) = self.links_of(at).next()?;
            path = [b"/", directory_name.as_bytes(), &path].concat();
            at = parent;
        }
        Some(path)
    }

    fn fingerprint(&self, ino: Ino, inode: &Inode, comparison: Comparison) -> u128 {
        let content = match (&inode.kind, comparison) {
            // A directory does not count as modified if only its entries or its times have changed.
            (InodeKind::Directory { default_ttl_ns, .. }, _) => hash_of(&(default_ttl_ns, self.quotas.get(&ino))),
            (_, Comparison::ByVersion) => hash_of(&(inode.version, inode.mtime, inode.own_deadline())),
            (kind, Comparison::ByExtents) => hash_of(&(kind, inode.mtime, self.data_fingerprint(ino))),
        };
        hash_of(&(content, inode.mode, inode.uid, inode.gid, inode.is_lasting(), self.xattrs_of(ino).collect_vec()))
    }
}

impl<'a> Side<'a> {
    /// One step for each name of an inode in this tree. The compared directory has a further one, with the path `/`.
    fn steps_for(self, ino: Ino, comparison: Comparison) -> impl Iterator<Item = Step> + 'a {
        let Side { tree, top, is_new } = self;
        tree.inode(ino).into_iter().flat_map(move |inode| {
            let kind = inode.file_kind();
            let fingerprint = tree.fingerprint(ino, inode, comparison);
            let listed = move |parent, path: Vec<u8>| {
                Step::Listed(DifferingName { is_new, ino, parent, path: path.into(), kind, fingerprint })
            };

            // Within the comparison, the compared directory is the root, and so is given as its own parent.
            let as_top = (ino == top).then(|| listed(top, b"/".to_vec()));
            let links = tree.links_of(ino).map(move |(parent, name)| match tree.path_below(top, parent, name) {
                Some(path) => listed(parent, path),
                None => Step::Outside,
            });
            as_top.into_iter().chain(links)
        })
    }
}

/// The inodes from `first` on that differ between two trees, in order. An inode is left out if one of the snapshots
/// hides it, and would also hide it as it is in the other tree.
fn differing_inodes<'a>(old: &'a State, new: &'a State, first: Ino) -> impl Iterator<Item = Ino> + 'a {
    let changed = old.inodes.diff(&new.inodes, Some(first)).map(|(ino, ..)| *ino);
    // `Command::ExchangeEntries` moves inodes without changing them, so the index of names is compared too.
    let first_link = (first, Ino(0), 0);
    let moved = old.derived.links.diff(&new.derived.links, Some(first_link)).map(|((ino, ..), ..)| *ino);

    // An inode that has a name in only one tree is listed.
    let is_hidden = move |tree: &State, ino| {
        tree.inodes.get(&ino).is_some_and(|inode| inode.is_linked() && !(old.shows(inode) && new.shows(inode)))
    };
    changed.merge(moved).dedup().filter(move |ino| !(is_hidden(old, *ino) && is_hidden(new, *ino)))
}
