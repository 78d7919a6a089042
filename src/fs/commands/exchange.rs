//! Exchange of all entries of a directory with those of one of its subdirectories.
//!
//! A restore uploads a tree into a hidden subdirectory and then makes it visible in one step. The root cannot be
//! renamed, and a mount of a directory, or a program that works in it, would not notice a rename: so the inodes of the
//! two directories stay where they are, and everything in them changes places.
//!
//! Cost: one log entry moves every name in the two directories, so the number of names is limited. What is below them
//! does not matter.

use super::quotas::TotalChange;
use crate::state::inode::{Inode, RareFields};
use crate::state::records::Dentry;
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

    pub(super) fn swap_entries(&mut self, entry: &Entry, outer: Ino, name: &Name, inner: Ino) {
        let beside = self.derived.total(outer).minus(self.weight(inner));
        let was_folder = self.is_folder(outer);
        self.without_totals(|state| {
            state.remove_name(entry, outer, name);
            let (from_outer, from_inner) = (state.take_entries(outer), state.take_entries(inner));
            state.exchange_xattrs(outer, inner);
            state.exchange_attributes(entry, outer, inner);
            from_outer.iter().for_each(|(name, dentry)| state.put_dentry(inner, name, *dentry));
            from_inner.iter().for_each(|(name, dentry)| state.put_dentry(outer, name, *dentry));
            state.add_name(entry, outer, name, inner);
        });
        // What is below `outer` stays the same as a whole.
        if let Some(totals) = &mut self.derived.totals {
            totals.set(inner, beside);
        }
        if was_folder && !self.is_folder(outer) {
            self.end_folder_deadlines_below(entry, outer);
        }
        self.record(EventKind::Rescan, outer);
    }

    /// What an exchange may touch: each name in one of the directories may appear in the other one.
    pub(crate) fn touched_by_exchange(&self, outer: Ino, inner: Ino) -> impl Iterator<Item = Object> + '_ {
        let names = self.entries_of(outer).chain(self.entries_of(inner));
        let both = move |(name, _): (Name, Dentry)| [Object::Name(outer, name.clone()), Object::Name(inner, name)];
        [Object::Inode(outer), Object::Inode(inner)].into_iter().chain(names.flat_map(both))
    }

    /// Check that `inner` is the directory at this name, and has no entry that would take the name.
    pub(super) fn check_hidden(&self, outer: Ino, name: &Name, inner: Ino) -> Result<(), Refusal> {
        self.linked_directory(outer)?;
        self.lookup_expected(outer, name, Some(inner))?;
        self.directory(inner)?;
        self.dentry(inner, name).map_or(Ok(()), |_| Err(Refusal::NameTaken))
    }

    /// `bytes_max`: the limit of the names in both directories.
    pub(super) fn check_exchange(&self, outer: Ino, name: &Name, inner: Ino, bytes_max: usize) -> Result<(), Refusal> {
        self.check_hidden(outer, name, inner)?;
        let bytes = |(name, _): (Name, Dentry)| name.as_bytes().len().saturating_add(EXCHANGED_NAME_BYTES);
        let mut left = bytes_max;
        for entry in self.entries_of(outer).chain(self.entries_of(inner)) {
            left = left.checked_sub(bytes(entry)).ok_or(Refusal::TOO_MUCH_WORK)?;
        }
        Ok(())
    }

    /// What is below `outer` stays the same as a whole; only a quota of `inner` may be exceeded.
    fn check_exchanged_totals(&self, outer: Ino, inner: Ino) -> Result<(), Refusal> {
        let inside = self.derived.total(inner);
        let beside = self.derived.total(outer).minus(self.weight(inner));
        self.check_quotas(&[
            TotalChange { directory: inner, added: beside, removed: inside },
            TotalChange { directory: outer, added: inside, removed: beside },
        ])
    }

    pub(crate) fn entries_of(&self, directory: Ino) -> impl Iterator<Item = (Name, Dentry)> + '_ {
        let names = self.derived.cookies.range((directory, 0)..=(directory, u64::MAX)).map(|(_, name)| name.clone());
        names.filter_map(move |name| Some((name.clone(), self.dentry(directory, &name)?)))
    }

    /// Remove all dentries of a directory. The caller updates the inode.
    fn take_entries(&mut self, directory: Ino) -> Vec<(Name, Dentry)> {
        let entries: Vec<_> = self.entries_of(directory).collect();
        entries.iter().for_each(|(name, _)| self.remove_dentry(directory, name));
        entries
    }

    pub(super) fn exchange_xattrs(&mut self, outer: Ino, inner: Ino) {
        let of = |ino| -> Vec<(Bytes, Bytes)> {
            self.xattrs_of(ino).map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        let (from_outer, from_inner) = (of(outer), of(inner));
        self.remove_xattrs(outer);
        self.remove_xattrs(inner);
        self.xattrs.extend(from_outer.into_iter().map(|(name, value)| ((inner, name), value)));
        self.xattrs.extend(from_inner.into_iter().map(|(name, value)| ((outer, name), value)));
    }

    /// The attributes, with the counts of entries, attributes and links, follow the entries.
    fn exchange_attributes(&mut self, entry: &Entry, outer: Ino, inner: Ino) {
        let (Some(old_outer), Some(old_inner)) = (self.inodes.get(&outer).cloned(), self.inodes.get(&inner).cloned())
        else {
            return;
        };
        self.put_inode(outer, with_content_of(entry, &old_outer, &old_inner));
        self.put_inode(inner, with_content_of(entry, &old_inner, &old_outer));
    }
}

/// This inode with the entries and attributes of another one. Its own lifetime stays: the root must not expire.
fn with_content_of(entry: &Entry, own: &Inode, other: &Inode) -> Inode {
    Inode {
        btime: own.btime,
        ctime: entry.next_ctime(own.ctime),
        version: entry.index,
        change: entry.index,
        creator: own.creator,
        rare: RareFields { replace_if: Some(entry.index), ..own.rare.get() }.into(),
        ..other.clone()
    }
}
