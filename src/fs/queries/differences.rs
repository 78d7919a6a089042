//! The names of all inodes that differ between two trees. The work grows with the changes, not with the trees.

use crate::state::State;
use crate::state::hash::hash_of;
use crate::state::inode::{Inode, InodeKind};
use crate::{Differences, DifferingName, Ino, Name, Refusal};
use itertools::Itertools;
use keelfs_base::limits::{DIFFERENCES_ANSWER_PATH_BYTES_MAX, DIFFERENCES_ANSWER_STEPS_MAX, PATH_BYTES_MAX};

impl State {
    pub(super) fn differences(&self, old_top: Ino, new_top: Ino, from: (Ino, u32)) -> Result<Differences, Refusal> {
        let old = self.tree_of(old_top)?;
        let new = self.tree_of(new_top)?;
        let changed = old.inodes.diff(&new.inodes, Some(from.0)).map(|(ino, ..)| *ino);
        // An exchange of entries moves inodes without changing them.
        let moved = old.derived.links.diff(&new.derived.links, Some((from.0, Ino(0), 0))).map(|(link, ..)| link.0);
        let is_transient =
            |tree: &State, ino| tree.inodes.get(&ino).is_some_and(|inode| inode.is_linked() && !inode.is_lasting());
        let inodes = changed.merge(moved).dedup().filter(|ino| !(is_transient(old, *ino) && is_transient(new, *ino)));
        let mut names = inodes.flat_map(|ino| {
            let is_in_both = old.linked_inode(ino).is_ok() && new.linked_inode(ino).is_ok();
            let names = |tree, top: Ino, is_new| State::names_within(tree, top.live(), ino, (is_new, is_in_both));
            let both = names(old, old_top, false).chain(names(new, new_top, true));
            (0..).map(move |position| (ino, position)).zip(both).filter(|(at, _)| *at >= from)
        });
        let mut found = Vec::new();
        let mut bytes = 0_usize;
        for name in names.by_ref().take(DIFFERENCES_ANSWER_STEPS_MAX).filter_map(|(_, name)| name) {
            bytes = bytes.saturating_add(name.path.len());
            found.push(name);
            if bytes >= DIFFERENCES_ANSWER_PATH_BYTES_MAX {
                break;
            }
        }
        Ok(Differences { names: found, next: names.next().map(|(at, _)| at) })
    }

    /// One item for each name of an inode. `None`: it lies outside `top`.
    fn names_within(
        &self,
        top: Ino,
        ino: Ino,
        (is_new, is_in_both): (bool, bool),
    ) -> impl Iterator<Item = Option<DifferingName>> {
        self.inode(ino).into_iter().flat_map(move |inode| {
            let kind = inode.file_kind();
            let fingerprint = self.fingerprint(ino, inode, is_in_both);
            let below =
                self.links_of(ino).map(move |(parent, name)| Some((parent, self.path_below(top, parent, name)?)));
            let places = (ino == top).then(|| Some((top, b"/".to_vec()))).into_iter().chain(below);
            places.map(move |place| {
                place.map(|(parent, path)| DifferingName { is_new, ino, parent, path: path.into(), kind, fingerprint })
            })
        })
    }

    /// A path that is too long begins with `<inode N>`.
    fn path_below(&self, top: Ino, mut at: Ino, name: Name) -> Option<Vec<u8>> {
        let mut path = [b"/", name.as_bytes()].concat();
        while at != top {
            if path.len() > PATH_BYTES_MAX {
                return self.is_ancestor_or_self(top, at).then(|| [format!("/<inode {}>", at.0).into(), path].concat());
            }
            let (parent, name) = self.links_of(at).next()?;
            path = [b"/", name.as_bytes(), &path].concat();
            at = parent;
        }
        Some(path)
    }

    fn fingerprint(&self, ino: Ino, inode: &Inode, is_in_both: bool) -> u128 {
        let content = match &inode.kind {
            InodeKind::Directory { default_ttl_ns, .. } => hash_of(&(default_ttl_ns, self.quotas.get(&ino))),
            // One changed byte must not cost a visit of a million extents.
            _ if is_in_both => hash_of(&(inode.version, inode.mtime)),
            kind => hash_of(&(kind, inode.mtime, self.data_fingerprint(ino))),
        };
        hash_of(&(content, inode.mode, inode.uid, inode.gid, inode.is_lasting(), self.xattrs_of(ino).collect_vec()))
    }
}
