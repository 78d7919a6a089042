//! Changes of a single inode, dentry, extent or quota. After each function here, the derived indexes must equal what
//! [`State::compute_derived`] computes from scratch.
//!
//! The totals take the bytes of a file from its inode. So a write changes the totals when it updates the inode, and not
//! when it puts or removes an extent.

use super::derived::Derived;
use super::inode::Inode;
use super::records::{Dentry, Extent};
use super::totals::{Counted, Total, Totals};
use super::{Entry, State};
use crate::{Ino, Name, Quota};

impl State {
    pub(crate) fn put_inode(&mut self, ino: Ino, inode: Inode) {
        match self.inodes.insert(ino, inode.clone()) {
            Some(old) => self.derived.replace_inode(ino, &old, &inode),
            None => self.derived.add_inode(ino, &inode),
        }
    }

    pub(crate) fn remove_inode(&mut self, ino: Ino) {
        if let Some(old) = self.inodes.remove(&ino) {
            self.derived.drop_inode(ino, &old);
        }
    }

    /// Does nothing if the inode does not exist.
    pub(crate) fn update_inode(&mut self, ino: Ino, change: impl FnOnce(&mut Inode)) {
        if let Some(inode) = self.inodes.get(&ino) {
            let mut inode = inode.clone();
            change(&mut inode);
            self.put_inode(ino, inode);
        }
    }

    /// As [`State::update_inode`], but also set the inode's ctime and `change`.
    pub(crate) fn update_metadata(&mut self, entry: &Entry, ino: Ino, change: impl FnOnce(&mut Inode)) {
        self.update_inode(ino, |inode| {
            change(inode);
            inode.change = entry.index;
            inode.ctime = entry.next_ctime(inode.ctime);
        });
    }

    pub(crate) fn put_dentry(&mut self, parent: Ino, name: &Name, dentry: Dentry) {
        let old = self.dentries.insert((parent, name.clone()), dentry);
        if let Some(old) = old {
            self.derived.drop_dentry(parent, old);
        }
        self.derived.add_dentry(parent, name, dentry);
        self.recount_name(parent, old, Some(dentry));
    }

    pub(crate) fn remove_dentry(&mut self, parent: Ino, name: &Name) {
        if let Some(old) = self.dentries.remove(&(parent, name.clone())) {
            self.derived.drop_dentry(parent, old);
            self.recount_name(parent, Some(old), None);
        }
    }

    pub(crate) fn put_extent(&mut self, ino: Ino, offset: u64, extent: Extent) {
        if let Some(old) = self.extents.insert((ino, offset), extent) {
            self.derived.drop_extent(&old);
        }
        self.derived.add_extent(&extent);
    }

    pub(crate) fn remove_extent(&mut self, ino: Ino, offset: u64) {
        if let Some(old) = self.extents.remove(&(ino, offset)) {
            self.derived.drop_extent(&old);
        }
    }

    pub(crate) fn put_quota(&mut self, ino: Ino, quota: Option<Quota>) {
        self.quotas.set(ino, quota);
        if self.quotas.len() == 0 {
            self.derived.totals = None;
        } else if self.derived.totals.is_none() {
            self.derived.totals = Some(self.count_totals());
        }
    }

    fn recount_name(&mut self, parent: Ino, old: Option<Dentry>, new: Option<Dentry>) {
        if self.derived.totals.is_some() {
            let total = |dentry: Option<Dentry>| dentry.map_or(Total::ZERO, |dentry| self.weight(dentry.ino));
            let removed = total(old);
            let added = total(new);
            self.derived.recount(parent, removed, added);
        }
    }

    /// Run `change` without updating the totals, which would cost a walk to the root for each changed name. The caller
    /// updates the totals itself.
    pub(crate) fn without_totals(&mut self, change: impl FnOnce(&mut State)) {
        let totals = self.derived.totals.take();
        change(self);
        self.derived.totals = totals;
    }

    /// What a name of this inode adds to the total of its directory: the name, its data, and everything below it.
    pub(crate) fn weight(&self, ino: Ino) -> Total {
        let bytes = self.inodes.get(&ino).map_or(0, |inode| inode.allocated());
        Total::file(bytes).plus(self.derived.total(ino))
    }

    fn count_totals(&self) -> Totals {
        Totals::count(self.dentries.iter().filter_map(|((directory, _), dentry)| {
            let ino = dentry.ino;
            let inode = self.inodes.get(&ino)?;
            Some(Counted { directory: *directory, ino, is_directory: inode.is_directory(), bytes: inode.allocated() })
        }))
    }

    /// O(n).
    pub(crate) fn compute_derived(&self) -> Derived {
        let mut derived = Derived::new(&self.dentries, &self.extents);
        for (ino, inode) in self.inodes.iter() {
            derived.add_inode(*ino, inode);
        }
        for (id, session) in self.sessions.iter() {
            derived.session_deadlines.insert((self.deadline_of(*id, session), *id));
        }
        derived.totals = (self.quotas.len() > 0).then(|| self.count_totals());
        derived
    }
}
