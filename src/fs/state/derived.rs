//! Indexes that are computed from the replicated maps, for fast lookups.
//!
//! Commands rely on them, so an error in an index is as serious as an error in the data (I10). They are neither hashed
//! nor exported. Import computes them anew, and `check` compares them with newly computed ones. Every change of a
//! replicated item is applied to the indexes as well, with the functions below.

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
    /// How many links were followed. Tests measure work in this unit, because times vary.
    pub(crate) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Derived {
    /// (directory, cookie) → name.
    pub(crate) cookies: PackedMap<(Ino, u64), Name>,
    /// (inode, directory, cookie) for every directory entry, to find the names of an inode.
    pub(crate) links: PackedMap<(Ino, Ino, u64), ()>,
    /// The total length of the extents that refer to the body of an entry; never 0. Copies count each time.
    pub(crate) bodies: PackedMap<LogIndex, u64>,
    /// Inodes with an effective deadline.
    pub(crate) deadlines: OrdSet<(ClusterTime, Ino)>,
    pub(crate) ephemerals: OrdSet<(SessionId, Ino)>,
    /// Without folders for temporary files, no command needs to search for one.
    pub(crate) temporary_folders: OrdSet<Ino>,
    pub(crate) session_deadlines: OrdSet<(ClusterTime, SessionId)>,
    /// Bytes covered by all extents.
    pub(crate) allocated: u64,
    /// Exists only while there are quotas, because it costs every change of a file or name about 10 µs, and every
    /// directory 60 bytes of memory. So the first quota counts the whole tree once.
    pub(crate) totals: Option<Totals>,
}

impl Derived {
    /// The indexes of these dentries and extents. Each is sorted first, which is several times faster than single
    /// insertions.
    pub(super) fn new(dentries: &HashedMap<(Ino, Name), Dentry>, extents: &HashedMap<(Ino, u64), Extent>) -> Derived {
        let cookies = dentries.iter().map(|((parent, name), dentry)| ((*parent, dentry.cookie), name.clone()));
        let links = dentries.iter().map(|((parent, _), dentry)| ((dentry.ino, *parent, dentry.cookie), ()));
        let mut uses: Vec<(LogIndex, u32)> = extents.iter().map(|(_, extent)| (extent.index, extent.length)).collect();
        uses.sort_unstable();
        let bodies = uses.chunk_by(|a, b| a.0 == b.0).filter_map(|uses| {
            let bytes = uses.iter().map(|(_, length)| u64::from(*length)).fold(0, u64::saturating_add);
            Some((uses.first()?.0, bytes))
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

    /// The total of a directory; zero while there are no quotas.
    pub(crate) fn total(&self, directory: Ino) -> Total {
        self.totals.as_ref().map_or(Total::ZERO, |totals| totals.get(directory))
    }

    /// A directory contains `new` instead of `old`.
    pub(super) fn recount(&mut self, directory: Ino, old: Total, new: Total) {
        let Some(mut totals) = self.totals.take() else { return };
        for above in self.upwards(directory) {
            totals.set(above, totals.get(above).minus(old).plus(new));
        }
        self.totals = Some(totals);
    }

    /// Each name of an inode counts for `new` instead of `old`. `names` is from [`Derived::directories_above`].
    pub(crate) fn recount_names(&mut self, names: &BTreeMap<Ino, u64>, old: Total, new: Total) {
        let Some(totals) = &mut self.totals else { return };
        for (directory, names) in names {
            totals.set(*directory, totals.get(*directory).minus(old.times(*names)).plus(new.times(*names)));
        }
    }

    /// The directory and the cookie of each name of an inode, from this directory on.
    pub(crate) fn links_from(&self, ino: Ino, directory: Ino) -> impl Iterator<Item = (Ino, u64)> + '_ {
        self.links.range((ino, directory, 0)..=(ino, Ino(u64::MAX), u64::MAX)).map(|((_, parent, cookie), ())| {
            #[cfg(test)]
            STEPS.set(STEPS.get().saturating_add(1));
            (*parent, *cookie)
        })
    }

    /// The directories in which an inode has names, from this one on. One step each, however many names it has there.
    pub(crate) fn parents_from(&self, ino: Ino, directory: Ino) -> impl Iterator<Item = Ino> + '_ {
        let first = move |from| self.links_from(ino, from).next().map(|(parent, _)| parent);
        std::iter::successors(first(directory), move |parent| first(Ino(parent.0.checked_add(1)?)))
    }

    /// All directories above the names of an inode, each with the number of these names below it. A directory is
    /// visited once, and not once for each name.
    pub(crate) fn directories_above(&self, ino: Ino) -> BTreeMap<Ino, u64> {
        let mut names = BTreeMap::<Ino, u64>::new();
        // Each directory with its parent, which comes earlier in this list.
        let mut downwards = Vec::new();
        for (directory, _) in self.links_from(ino, Ino(0)) {
            let (mut at, mut new) = (Some(directory), Vec::new());
            while let Some(unknown) = at.filter(|at| !names.contains_key(at)) {
                names.insert(unknown, 0);
                at = self.parent(unknown);
                new.extend(at.map(|parent| (unknown, parent)));
            }
            downwards.extend(new.into_iter().rev());
            names.entry(directory).and_modify(|names| *names = names.saturating_add(1));
        }
        for (directory, parent) in downwards.into_iter().rev() {
            let below = names.get(&directory).copied().unwrap_or(0);
            names.entry(parent).and_modify(|names| *names = names.saturating_add(below));
        }
        names
    }

    /// The directory above a directory. `None` for the root, and for a directory without a name.
    pub(crate) fn parent(&self, directory: Ino) -> Option<Ino> {
        self.links_from(directory, Ino(0)).next().map(|(parent, _)| parent)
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

/// The directories at and below one directory. All questions together visit each directory of the tree at most once.
pub(crate) struct Branch<'a> {
    derived: &'a Derived,
    known: RefCell<BTreeMap<Ino, bool>>,
}

impl Branch<'_> {
    pub(crate) fn new(derived: &Derived, top: Ino) -> Branch<'_> {
        Branch { derived, known: RefCell::new(BTreeMap::from([(top, true)])) }
    }

    pub(crate) fn contains(&self, directory: Ino) -> bool {
        let (mut known, mut unknown) = (self.known.borrow_mut(), Vec::new());
        let mut at = Some(directory);
        while let Some(next) = at.filter(|at| !known.contains_key(at)) {
            unknown.push(next);
            at = self.derived.parent(next);
        }
        let is_within = at.is_some_and(|at| known.get(&at) == Some(&true));
        known.extend(unknown.into_iter().map(|directory| (directory, is_within)));
        is_within
    }
}

fn indexed_fields(inode: &Inode) -> (Option<ClusterTime>, Option<SessionId>, bool) {
    (inode.effective_deadline(), inode.ephemeral(), inode.is_temporary_folder())
}
