//! The *derived* indexes, which are computed from the replicated maps for fast lookups.
//!
//! Commands rely on the indexes, so an error in an index is as serious as an error in the data. Every change of a
//! replicated item must be applied to the indexes as well. The indexes are neither hashed nor exported.

use super::hashed_map::HashedMap;
use super::inode::Inode;
use super::packed_map::PackedMap;
use super::records::{Dentry, Extent};
use super::totals::{Total, Totals};
use crate::{ClusterTime, Ino, LogIndex, Name, SessionId};
use imbl::OrdSet;
use std::cell::RefCell;
use std::collections::BTreeMap;

#[cfg(test)]
thread_local! {
    /// How many items of `links` were visited. Tests measure work in this unit, because times vary.
    pub(crate) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Derived {
    /// (directory, cookie) → name, for listings.
    pub(crate) cookies: PackedMap<(Ino, u64), Name>,
    /// (inode, directory, cookie) for every directory entry, to find the names of an inode.
    pub(crate) links: PackedMap<(Ino, Ino, u64), ()>,
    /// For each body in use, the total length of the extents that refer to the body; never 0. Bytes that several files
    /// share count once for each file.
    pub(crate) bodies: PackedMap<LogIndex, u64>,
    /// The inodes that have a deadline, in the order of the deadlines. Orphans and directories with entries cannot
    /// expire, and are left out.
    pub(crate) deadlines: OrdSet<(ClusterTime, Ino)>,
    pub(crate) ephemerals: OrdSet<(SessionId, Ino)>,
    /// While the set is empty, no command needs to search the tree for such a folder.
    pub(crate) temporary_folders: OrdSet<Ino>,
    /// When each session ends if it stays silent.
    pub(crate) session_deadlines: OrdSet<(ClusterTime, SessionId)>,
    /// Bytes covered by all extents.
    pub(crate) allocated: u64,
    /// This index exists only while there are quotas, because it costs every change of a file or name about 10 µs, and
    /// every directory 60 bytes of memory. So the whole tree is counted when the first quota is set.
    pub(crate) totals: Option<Totals>,
}

impl Derived {
    /// The indexes that follow from these dentries and extents. The caller adds those of inodes and sessions. The items
    /// of each index are sorted first, which is several times faster than single insertions.
    pub(super) fn new(dentries: &HashedMap<(Ino, Name), Dentry>, extents: &HashedMap<(Ino, u64), Extent>) -> Derived {
        let cookies = dentries.iter().map(|((parent, name), dentry)| ((*parent, dentry.cookie), name.clone()));
        let links = dentries.iter().map(|((parent, _), dentry)| ((dentry.ino, *parent, dentry.cookie), ()));

        let mut uses: Vec<(LogIndex, u32)> = extents.iter().map(|(_, extent)| (extent.index, extent.length)).collect();
        uses.sort_unstable();
        let bodies = uses.chunk_by(|(one, _), (other, _)| one == other).filter_map(|uses_of_body| {
            let (body, _) = uses_of_body.first()?;
            let bytes = uses_of_body.iter().map(|(_, length)| u64::from(*length)).fold(0, u64::saturating_add);
            Some((*body, bytes))
        });

        Derived {
            cookies: cookies.collect(),
            links: links.collect(),
            bodies: bodies.collect(),
            allocated: extents.iter().fold(0, |sum, (_, extent)| sum.saturating_add(extent.length.into())),
            ..Derived::default()
        }
    }

    pub(super) fn replace_inode(&mut self, ino: Ino, old: &Inode, new: &Inode) {
        // Most changes leave the indexed fields as they are.
        if indexed_fields(old) != indexed_fields(new) {
            self.drop_inode(ino, old);
            self.add_inode(ino, new);
        }
        if self.totals.is_some() && old.allocated() != new.allocated() {
            let bytes = |inode: &Inode| Total { files: 0, bytes: inode.allocated() };
            self.recount_names(&self.directories_above(ino), bytes(old), bytes(new));
        }
    }

    pub(super) fn add_inode(&mut self, ino: Ino, inode: &Inode) {
        if let Some(deadline) = inode.effective_deadline() {
            self.deadlines.insert((deadline, ino));
        }
        if let Some(session) = inode.ephemeral() {
            self.ephemerals.insert((session, ino));
        }
        if inode.is_temporary_folder() {
            self.temporary_folders.insert(ino);
        }
    }

    pub(super) fn drop_inode(&mut self, ino: Ino, inode: &Inode) {
        if let Some(deadline) = inode.effective_deadline() {
            self.deadlines.remove(&(deadline, ino));
        }
        if let Some(session) = inode.ephemeral() {
            self.ephemerals.remove(&(session, ino));
        }
        if inode.is_temporary_folder() {
            self.temporary_folders.remove(&ino);
        }
    }

    pub(super) fn add_dentry(&mut self, parent: Ino, name: &Name, dentry: Dentry) {
        self.cookies.insert((parent, dentry.cookie), name.clone());
        self.links.insert((dentry.ino, parent, dentry.cookie), ());
    }

    pub(super) fn drop_dentry(&mut self, parent: Ino, dentry: Dentry) {
        self.cookies.remove(&(parent, dentry.cookie));
        self.links.remove(&(dentry.ino, parent, dentry.cookie));
    }

    /// Zero while there are no quotas.
    pub(crate) fn total(&self, directory: Ino) -> Total {
        self.totals.as_ref().map_or(Total::ZERO, |totals| totals.get(directory))
    }

    /// Update the totals of a directory and of all above it, after something of size `old` was replaced by `new` there.
    pub(super) fn recount(&mut self, directory: Ino, old: Total, new: Total) {
        // The totals are taken out while they change, because the walk upwards borrows `self`.
        let Some(mut totals) = self.totals.take() else { return };
        for above in self.upwards(directory) {
            totals.set(above, totals.get(above).minus(old).plus(new));
        }
        self.totals = Some(totals);
    }

    /// Update the totals after the size of an inode has changed from `old` to `new`. `above` is the inode's
    /// [`Derived::directories_above`].
    pub(crate) fn recount_names(&mut self, above: &BTreeMap<Ino, u64>, old: Total, new: Total) {
        let Some(totals) = &mut self.totals else { return };
        for (&directory, &names) in above {
            let total = totals.get(directory).minus(old.times(names)).plus(new.times(names));
            totals.set(directory, total);
        }
    }

    /// The directory and the cookie of each name of an inode, in the order of the directories' numbers.
    pub(crate) fn all_links(&self, ino: Ino) -> impl Iterator<Item = (Ino, u64)> + '_ {
        self.links_from(ino, Ino(0))
    }

    /// As [`Derived::all_links`], but only in the directories whose number is at least `directory`.
    pub(crate) fn links_from(&self, ino: Ino, directory: Ino) -> impl Iterator<Item = (Ino, u64)> + '_ {
        self.links.range((ino, directory, 0)..=(ino, Ino(u64::MAX), u64::MAX)).map(|((_, parent, cookie), ())| {
            #[cfg(test)]
            STEPS.set(STEPS.get().saturating_add(1));
            (*parent, *cookie)
        })
    }

    /// The directories in which an inode has names, in the order of their numbers. Each directory takes one lookup,
    /// however many names the inode has there.
    pub(crate) fn parents(&self, ino: Ino) -> impl Iterator<Item = Ino> + '_ {
        self.parents_from(ino, Ino(0))
    }

    pub(crate) fn parents_from(&self, ino: Ino, directory: Ino) -> impl Iterator<Item = Ino> + '_ {
        let first_parent_from = move |lowest| self.links_from(ino, lowest).next().map(|(parent, _)| parent);
        // To skip the further names in a directory, each lookup begins at the number after that directory's.
        let next_parent = move |parent: &Ino| first_parent_from(Ino(parent.0.checked_add(1)?));
        std::iter::successors(first_parent_from(directory), next_parent)
    }

    /// All directories above the names of an inode, each with the number of these names below it. For example, the
    /// names `/a/x` and `/a/b/y` give 2 for `/` and `/a`, and 1 for `/a/b`. Each directory is visited once.
    pub(crate) fn directories_above(&self, ino: Ino) -> BTreeMap<Ino, u64> {
        let mut counts = BTreeMap::<Ino, u64>::new();
        // Pairs of a directory and its parent. A directory comes before all directories below it.
        let mut top_down = Vec::new();

        // Count each name in its own directory, and walk up from there to the first directory that is known already.
        for (directory, _) in self.all_links(ino) {
            let mut walked = Vec::new();
            let mut next = Some(directory);
            while let Some(current) = next
                && !counts.contains_key(&current)
            {
                counts.insert(current, 0);
                next = self.parent(current);
                if let Some(parent) = next {
                    walked.push((current, parent));
                }
            }
            top_down.extend(walked.into_iter().rev());
            counts.entry(directory).and_modify(|count| *count = count.saturating_add(1));
        }

        for (directory, parent) in top_down.into_iter().rev() {
            let names_below = counts.get(&directory).copied().unwrap_or(0);
            counts.entry(parent).and_modify(|count| *count = count.saturating_add(names_below));
        }
        counts
    }

    pub(crate) fn ephemerals_of(&self, session: SessionId) -> impl Iterator<Item = Ino> + '_ {
        self.ephemerals.range((session, Ino(0))..=(session, Ino(u64::MAX))).map(|(_, ino)| *ino)
    }

    /// `None` for the root, and for a directory without a name.
    pub(crate) fn parent(&self, directory: Ino) -> Option<Ino> {
        self.all_links(directory).next().map(|(parent, _)| parent)
    }

    /// This directory and all above it.
    pub(crate) fn upwards(&self, directory: Ino) -> impl Iterator<Item = Ino> + '_ {
        std::iter::successors(Some(directory), |at| self.parent(*at))
    }

    pub(super) fn add_extent(&mut self, extent: &Extent) {
        let used = self.bodies.get(&extent.index).copied().unwrap_or(0);
        self.bodies.insert(extent.index, used.saturating_add(extent.length.into()));
        self.allocated = self.allocated.saturating_add(u64::from(extent.length));
    }

    pub(super) fn drop_extent(&mut self, extent: &Extent) {
        let used = self.bodies.get(&extent.index).copied().unwrap_or(0);
        match used.saturating_sub(extent.length.into()) {
            0 => self.bodies.remove(&extent.index),
            rest => self.bodies.insert(extent.index, rest),
        };
        self.allocated = self.allocated.saturating_sub(u64::from(extent.length));
    }
}

/// Tells which directories are at or below one directory. All calls of [`Branch::contains`] together visit each
/// directory at most once.
pub(crate) struct Branch<'a> {
    derived: &'a Derived,
    /// For each visited directory, whether it is in the branch.
    known: RefCell<BTreeMap<Ino, bool>>,
}

impl Branch<'_> {
    pub(crate) fn new(derived: &Derived, top: Ino) -> Branch<'_> {
        Branch { derived, known: RefCell::new(BTreeMap::from([(top, true)])) }
    }

    pub(crate) fn contains(&self, directory: Ino) -> bool {
        let mut known = self.known.borrow_mut();

        // If the walk reaches no known directory, it has missed the top of the branch.
        let mut walked = Vec::new();
        let mut next = Some(directory);
        while let Some(current) = next
            && !known.contains_key(&current)
        {
            walked.push(current);
            next = self.derived.parent(current);
        }

        let is_within = next.is_some_and(|reached| known.get(&reached) == Some(&true));
        known.extend(walked.into_iter().map(|directory| (directory, is_within)));
        is_within
    }
}

fn indexed_fields(inode: &Inode) -> impl PartialEq {
    (inode.effective_deadline(), inode.ephemeral(), inode.is_temporary_folder())
}
