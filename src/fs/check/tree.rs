//! The checks of the tree as a whole: names lead to inodes, directories lead to the root, and no record outlasts its
//! inode.

use crate::state::State;
use crate::state::inode::InodeKind;
use crate::{Broken, Ino, Quota, ensure};
use std::collections::{BTreeMap, BTreeSet};

impl State {
    pub(super) fn check_dentries(&self) -> Result<(), Broken> {
        let mut cookies_by_directory: BTreeMap<Ino, BTreeSet<u64>> = BTreeMap::new();
        for ((parent, name), dentry) in self.dentries.iter() {
            let Some(directory) = self.inodes.get(parent).filter(|inode| inode.is_directory()) else {
                let what = format!("{name:?} is in inode {}, which is not a directory", parent.0);
                return Err(Broken { number: "I1", what });
            };
            ensure("I1", self.inodes.contains(&dentry.ino), || {
                format!("{name:?} in inode {} refers to no inode", parent.0)
            })?;
            let is_unique = cookies_by_directory.entry(*parent).or_default().insert(dentry.cookie);
            let valid = is_unique && dentry.cookie < directory.cookie_next();
            ensure("I5", valid, || format!("invalid cookie {} of {name:?} in inode {}", dentry.cookie, parent.0))?;
        }

        for (ino, inode) in self.inodes.iter() {
            let found = cookies_by_directory.get(ino).map_or(0, |cookies| cookies.len() as u64);
            ensure("I5", found == inode.entries(), || {
                format!("inode {} counts {} entries but has {found}", ino.0, inode.entries())
            })?;
        }
        Ok(())
    }

    pub(super) fn check_tree(&self) -> Result<(), Broken> {
        let mut reachable = BTreeSet::from([Ino::ROOT]);
        let directories = self.inodes.iter().filter(|(_, inode)| inode.is_directory() && inode.is_linked());
        for (ino, _) in directories {
            let mut path = BTreeSet::new();
            let mut at = *ino;
            while !reachable.contains(&at) {
                let is_cycle = !path.insert(at);
                at = match self.parent_of(at) {
                    Some(parent) if !is_cycle => parent,
                    _ => {
                        return Err(Broken {
                            number: "I3",
                            what: format!("directory {} is not below the root", ino.0),
                        });
                    }
                };
            }
            // Not `append`, which would rebuild the whole set for each directory.
            reachable.extend(path);
        }
        Ok(())
    }

    /// If two files had the same version, a conditional rename would not notice that another file has taken a name.
    pub(super) fn check_versions(&self) -> Result<(), Broken> {
        let mut seen = BTreeMap::new();
        let files = self.inodes.iter().filter(|(_, inode)| matches!(inode.kind, InodeKind::File { .. }));
        for (ino, inode) in files {
            let other = seen.insert(inode.version, *ino);
            ensure("I18", other.is_none(), || {
                format!("inodes {} and {other:?} have the same version {:?}", ino.0, inode.version)
            })?;
        }
        Ok(())
    }

    pub(super) fn check_folder_deadlines(&self) -> Result<(), Broken> {
        for (ino, _) in self.inodes.iter().filter(|(_, inode)| inode.expires_inside()) {
            let is_folder_above = |parent| self.folder_of(parent).is_some();
            let is_inside = self.linked_inode(*ino).is_err() || self.derived.parents(*ino).any(is_folder_above);
            ensure("I23", is_inside, || format!("inode {} has left its folder, and still expires", ino.0))?;
        }
        Ok(())
    }

    pub(super) fn check_inodes_exist(&self) -> Result<(), Broken> {
        let root = self.inodes.get(&Ino::ROOT).is_some_and(|inode| inode.is_directory());
        ensure("I4", root, || "the root is missing".into())?;

        let exists = |ino: &Ino| self.inodes.contains(ino);
        let extent = self.extents.iter().find(|((ino, _), _)| !exists(ino));
        ensure("I6", extent.is_none(), || format!("extent of a missing file: {extent:?}"))?;
        let correction = self.corrections.iter().find(|(ino, _)| !exists(ino));
        ensure("I6", correction.is_none(), || format!("correction of a missing file: {correction:?}"))?;
        let xattr = self.xattrs.iter().find(|((ino, _), _)| !exists(ino));
        ensure("I12", xattr.is_none(), || format!("attribute of a missing inode: {xattr:?}"))?;
        let orphan = self.orphans.iter().find(|(ino, _)| !exists(ino));
        ensure("I7", orphan.is_none(), || format!("orphan without an inode: {orphan:?}"))
    }

    pub(super) fn check_quota_owners(&self) -> Result<(), Broken> {
        let is_valid = |ino: Ino, quota: &Quota| self.directory(ino).is_ok() && quota.is_limited();
        let stray = self.quotas.iter().find(|(ino, quota)| !is_valid(**ino, quota));
        ensure("I19", stray.is_none(), || format!("quota without a limit or a directory: {stray:?}"))
    }
}
