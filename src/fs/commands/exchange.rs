//! Exchange of all entries and attributes of a directory with those of one of its subdirectories.
//!
//! A restore makes its hidden tree visible in this way. A rename cannot do that: the root cannot be renamed, and a
//! mount of a directory, or a program that works in it, would keep the old inode. So the two directories stay where
//! they are, and everything in them changes places:
//!
//! ```text
//! before   outer: old1, old2, name → inner    inner: new1
//! after    outer: new1, name → inner          inner: old1, old2
//! ```
//!
//! Cost: one log entry moves every name in the two directories, so the number of names is limited. The trees below
//! those names move along without any work.

use super::quotas::TotalChange;
use crate::state::inode::Inode;
use crate::state::records::Dentry;
use crate::state::totals::Total;
use crate::state::touched::Object;
use crate::state::{Entry, State};
use crate::{EventKind, Ino, Name, Outcome, Refusal, Reply};
use bytes::Bytes;
use keelfs_base::limits::{EXCHANGED_BYTES_MAX, EXCHANGED_NAME_BYTES};

impl State {
    pub(super) fn exchange_entries(&mut self, entry: &Entry, outer: Ino, name: &Name, inner: Ino) -> Outcome {
        self.check_exchange(outer, name, inner, EXCHANGED_BYTES_MAX)?;
        self.check_exchanged_totals(outer, inner)?;
        self.swap_entries(entry, outer, name, inner);
        Ok(Reply::Done)
    }

    /// The caller has made all checks.
    pub(super) fn swap_entries(&mut self, entry: &Entry, outer: Ino, name: &Name, inner: Ino) {
        let old_tree_total = self.total_beside(outer, inner);
        let was_folder = self.is_folder(outer);

        self.without_totals(|state| {
            // `inner` must not move into itself, so its name is removed first, and added again at the end.
            state.remove_name(entry, outer, name);
            let from_outer = state.take_entries(outer);
            let from_inner = state.take_entries(inner);
            state.exchange_xattrs(outer, inner);
            state.exchange_attributes(entry, outer, inner);
            for (moved_name, dentry) in &from_outer {
                state.put_dentry(inner, moved_name, *dentry);
            }
            for (moved_name, dentry) in &from_inner {
                state.put_dentry(outer, moved_name, *dentry);
            }
            state.add_name(entry, outer, name, inner);
        });

        // Only the total of `inner` changes, because everything stays below `outer`.
        if let Some(totals) = &mut self.derived.totals {
            totals.set(inner, old_tree_total);
        }
        // `default-ttl` was exchanged too, so `outer` may no longer be a folder for temporary files. The old tree keeps
        // its deadlines, because `inner` has become its folder.
        if was_folder && !self.is_folder(outer) {
            self.end_folder_deadlines_below(entry, outer);
        }
        self.record_event(EventKind::Rescan, outer);
    }

    /// The total of `outer` without `inner` and what is below `inner`.
    pub(super) fn total_beside(&self, outer: Ino, inner: Ino) -> Total {
        self.derived.total(outer).minus(self.weight(inner))
    }

    pub(crate) fn touched_by_exchange(&self, outer: Ino, inner: Ino) -> impl Iterator<Item = Object> + '_ {
        let entries = self.entries_of(outer).chain(self.entries_of(inner));
        let names = entries.flat_map(move |(name, _)| [Object::Name(outer, name.clone()), Object::Name(inner, name)]);
        [Object::Inode(outer), Object::Inode(inner)].into_iter().chain(names)
    }

    /// Check that `inner` is the directory at `name` in `outer`, and has no entry of that name, which could not move to
    /// `outer`.
    pub(super) fn check_inner_directory(&self, outer: Ino, name: &Name, inner: Ino) -> Result<(), Refusal> {
        self.linked_directory(outer)?;
        self.lookup_expected(outer, name, Some(inner))?;
        self.directory(inner)?;
        if self.dentry(inner, name).is_some() { Err(Refusal::NameTaken) } else { Ok(()) }
    }

    /// Check everything but quotas. `bytes_max` limits the total size of the names in both directories.
    pub(super) fn check_exchange(&self, outer: Ino, name: &Name, inner: Ino, bytes_max: usize) -> Result<(), Refusal> {
        self.check_inner_directory(outer, name, inner)?;
        let mut bytes_left = bytes_max;
        for (moved_name, _) in self.entries_of(outer).chain(self.entries_of(inner)) {
            let bytes = moved_name.as_bytes().len().saturating_add(EXCHANGED_NAME_BYTES);
            bytes_left = bytes_left.checked_sub(bytes).ok_or(Refusal::TOO_MUCH_WORK)?;
        }
        Ok(())
    }

    /// Only a quota of `inner` can be exceeded.
    fn check_exchanged_totals(&self, outer: Ino, inner: Ino) -> Result<(), Refusal> {
        let new_tree = self.derived.total(inner);
        let old_tree = self.total_beside(outer, inner);
        // A `TotalChange` counts for all directories above too, so the second change cancels the first from `outer`
        // upwards.
        self.check_quotas(&[
            TotalChange { directory: inner, added: old_tree, removed: new_tree },
            TotalChange { directory: outer, added: new_tree, removed: old_tree },
        ])
    }

    /// The entries of a directory, in the order of a listing.
    pub(crate) fn entries_of(&self, directory: Ino) -> impl Iterator<Item = (Name, Dentry)> + '_ {
        let names = self.derived.cookies.range((directory, 0)..=(directory, u64::MAX)).map(|(_, name)| name.clone());
        names.filter_map(move |name| Some((name.clone(), self.dentry(directory, &name)?)))
    }

    /// The caller updates the inode.
    fn take_entries(&mut self, directory: Ino) -> Vec<(Name, Dentry)> {
        let entries: Vec<_> = self.entries_of(directory).collect();
        for (name, _) in &entries {
            self.remove_dentry(directory, name);
        }
        entries
    }

    /// The caller updates the inodes.
    pub(super) fn exchange_xattrs(&mut self, outer: Ino, inner: Ino) {
        let copy_of = |ino| -> Vec<(Bytes, Bytes)> {
            self.xattrs_of(ino).map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        let from_outer = copy_of(outer);
        let from_inner = copy_of(inner);
        self.remove_xattrs(outer);
        self.remove_xattrs(inner);
        self.xattrs.extend(from_outer.into_iter().map(|(name, value)| ((inner, name), value)));
        self.xattrs.extend(from_inner.into_iter().map(|(name, value)| ((outer, name), value)));
    }

    /// The counts of entries, extended attributes and links are exchanged too, because the counted things change
    /// places.
    fn exchange_attributes(&mut self, entry: &Entry, outer: Ino, inner: Ino) {
        let Some(old_outer) = self.inodes.get(&outer).cloned() else { return };
        let Some(old_inner) = self.inodes.get(&inner).cloned() else { return };
        self.put_inode(outer, with_attributes_of(entry, &old_outer, &old_inner));
        self.put_inode(inner, with_attributes_of(entry, &old_inner, &old_outer));
    }
}

/// The directory `own` with the attributes of `other`. It keeps its deadline and whether it is ephemeral (`rare`),
/// because `own` may be the root, which must never be removed.
fn with_attributes_of(entry: &Entry, own: &Inode, other: &Inode) -> Inode {
    let mut inode = Inode {
        btime: own.btime,
        ctime: entry.next_ctime(own.ctime),
        version: entry.index,
        change: entry.index,
        creator: own.creator,
        rare: own.rare.clone(),
        ..other.clone()
    };
    // Everything below the directory has a new path, so the next incremental backup must save all of it.
    inode.mark_moved(entry.index);
    inode
}
