//! Compares a live tree with the restored one in its hidden directory, for a [merge](super::merge).
//!
//! Directories with the same path form a pair. A file stays if its restored copy has the same attributes and shares all
//! its data, as an unchanged file of a snapshot does. No content is read.

use crate::state::State;
use crate::state::derived::Branch;
use crate::state::inode::{Inode, InodeKind};
use crate::state::touched::Object;
use crate::{Ino, Location, Name, Refusal};
use keelfs_base::limits::LINKS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// From this format on, a file also stays if it is an earlier restore's copy, and was rewritten since.
const FINGERPRINTS_FORMAT: u32 = 13;
/// The most work of one merge, in the units below. All other changes of the cluster wait for it.
const WORK_MAX: usize = 16_000_000;
/// The work for an entry in either directory of a pair. Comparing an extent or an extended attribute takes 1.
const NAME_WORK: usize = 16;
/// The further work for a name or a directory that changes.
const CHANGE_WORK: usize = 128;

/// A live inode, and the restored one with the same path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    pub live: Ino,
    pub restored: Ino,
}

pub(crate) struct MergePlan {
    pub(super) top: Pair,
    pub(super) only_adds: bool,
    /// All pairs of directories, each after the one above it.
    pub(super) directories: Vec<Pair>,
    /// Those that differ in their attributes or entries.
    pub(super) changed: BTreeSet<Pair>,
    /// The names whose entries change places. One of the two directories may lack the name.
    pub(super) swaps: Vec<(Pair, Name)>,
    /// Names in the hidden tree that pass from a copy to the file that stays.
    pub(super) links: Vec<(Pair, Location)>,
    work_left: usize,
}

impl MergePlan {
    pub(crate) fn touched(&self) -> impl Iterator<Item = Object> + '_ {
        let directories = self.changed.iter().flat_map(|pair| [pair.live, pair.restored].map(Object::Inode));
        let both =
            |(pair, name): &(Pair, Name)| [pair.live, pair.restored].map(|parent| Object::Name(parent, name.clone()));
        let links = self.links.iter().flat_map(|(file, at)| {
            let inodes = [file.live, file.restored, at.parent].map(Object::Inode);
            inodes.into_iter().chain([Object::Name(at.parent, at.name.clone())])
        });
        directories.chain(self.swaps.iter().flat_map(both)).chain(links)
    }

    fn spend(&mut self, work: usize) -> Result<(), Refusal> {
        self.work_left = self.work_left.checked_sub(work).ok_or(Refusal::TOO_MUCH_WORK)?;
        Ok(())
    }

    fn change(&mut self, directory: Pair) -> Result<(), Refusal> {
        if self.changed.insert(directory) { self.spend(CHANGE_WORK) } else { Ok(()) }
    }

    fn swap(&mut self, directory: Pair, name: Name) -> Result<(), Refusal> {
        self.swaps.push((directory, name));
        self.change(directory)?;
        self.spend(CHANGE_WORK)
    }
}

impl State {
    /// Refused with `TOO_MUCH_WORK` if the merge does not fit into one entry.
    pub(crate) fn plan_merge(
        &self,
        (outer, name): (Ino, &Name),
        inner: Ino,
        only_adds: bool,
    ) -> Result<MergePlan, Refusal> {
        self.check_hidden(outer, name, inner)?;
        let top = Pair { live: outer, restored: inner };
        let changed = BTreeSet::from([top]);
        let mut plan = MergePlan {
            top,
            only_adds,
            directories: Vec::new(),
            changed,
            swaps: Vec::new(),
            links: Vec::new(),
            work_left: WORK_MAX,
        };
        // The names at which two files meet.
        let mut files = BTreeMap::<Pair, Vec<(Pair, Name)>>::new();
        let mut left = vec![top];
        while let Some(directory) = left.pop() {
            plan.directories.push(directory);
            if !only_adds {
                self.plan_removals(&mut plan, directory)?;
                if !self.have_same_attributes(&mut plan, directory)? {
                    plan.change(directory)?;
                }
            }
            for (name, restored) in self.entries_of(directory.restored) {
                plan.spend(NAME_WORK)?;
                let pair =
                    self.dentry(directory.live, &name).map(|live| Pair { live: live.ino, restored: restored.ino });
                match pair {
                    None => plan.swap(directory, name)?,
                    Some(pair) if self.directory(pair.live).and(self.directory(pair.restored)).is_ok() => {
                        left.push(pair)
                    }
                    Some(_) if only_adds => {}
                    Some(pair) => files.entry(pair).or_default().push((directory, name)),
                }
            }
        }
        let hidden = Branch::new(&self.derived, inner);
        // The result must have exactly the hard links of the restored tree. So one file stands for one other.
        let mut matched = BTreeSet::new();
        for (pair, names) in files {
            let is_free = !matched.contains(&pair.live) && !matched.contains(&pair.restored);
            if is_free && self.may_stay(&mut plan, pair)? && self.plan_links(&mut plan, pair, &names, &hidden)? {
                matched.extend([pair.live, pair.restored]);
            } else {
                names.into_iter().try_for_each(|(directory, name)| plan.swap(directory, name))?;
            }
        }
        Ok(plan)
    }

    /// Let a file that stays take the other names of its copy. `false`: it cannot.
    fn plan_links(
        &self,
        plan: &mut MergePlan,
        file: Pair,
        common: &[(Pair, Name)],
        hidden: &Branch,
    ) -> Result<bool, Refusal> {
        let names = self.inode(file.restored)?.nlink as usize;
        if names == common.len() {
            return Ok(true);
        }
        plan.spend(names.saturating_mul(CHANGE_WORK))?;
        let common: BTreeSet<_> = common.iter().map(|(directory, name)| (directory.restored, name.clone())).collect();
        let others: Vec<_> = self.links_of(file.restored).filter(|link| !common.contains(link)).collect();
        let has_room = others.len() <= LINKS_MAX.saturating_sub(self.inode(file.live)?.nlink) as usize;
        let can_take = has_room && others.iter().all(|(parent, _)| hidden.contains(*parent));
        if can_take {
            plan.links.extend(others.into_iter().map(|(parent, name)| (file, Location { parent, name })));
        }
        Ok(can_take)
    }

    fn plan_removals(&self, plan: &mut MergePlan, directory: Pair) -> Result<(), Refusal> {
        for (name, live) in self.entries_of(directory.live) {
            plan.spend(NAME_WORK)?;
            if live.ino != plan.top.restored && self.dentry(directory.restored, &name).is_none() {
                plan.swap(directory, name)?;
            }
        }
        Ok(())
    }

    fn may_stay(&self, plan: &mut MergePlan, file: Pair) -> Result<bool, Refusal> {
        // `keelfs lock` ends its command when its file is replaced. That command relies on the files beside it.
        let guards_a_command = self.locks.held(file.live).any(|lock| self.lifetimes.contains(&lock.session));
        if guards_a_command || !self.have_same_attributes(plan, file)? {
            return Ok(false);
        }
        if self.format >= FINGERPRINTS_FORMAT {
            self.extents_of(file.live).try_for_each(|_| plan.spend(1))?;
            self.extents_of(file.restored).try_for_each(|_| plan.spend(1))?;
            return Ok(self.data_fingerprint(file.live) == self.data_fingerprint(file.restored));
        }
        // A snapshot in which the file has its current version may have it from before a rewrite.
        let version = |tree: &State| tree.inodes.get(&file.live).map(|inode| inode.version);
        let correction = self.corrections.get(&file.restored);
        let mut unchanged = self.trees().take_while(|tree| version(tree) == version(self));
        let source = unchanged.find(|tree| tree.corrections.get(&file.live) == correction);
        are_equal(plan, source.unwrap_or(self).extents_of(file.live), self.extents_of(file.restored))
    }

    fn have_same_attributes(&self, plan: &mut MergePlan, Pair { live, restored }: Pair) -> Result<bool, Refusal> {
        Ok(restorable(self.inode(live)?) == restorable(self.inode(restored)?)
            && self.quotas.get(&live) == self.quotas.get(&restored)
            && are_equal(plan, self.xattrs_of(live), self.xattrs_of(restored))?)
    }
}

fn are_equal<T: PartialEq>(
    plan: &mut MergePlan,
    mut one: impl Iterator<Item = T>,
    other: impl Iterator<Item = T>,
) -> Result<bool, Refusal> {
    for item in other {
        plan.spend(1)?;
        if one.next() != Some(item) {
            return Ok(false);
        }
    }
    Ok(one.next().is_none())
}

/// All of an inode that a restore sets.
fn restorable(inode: &Inode) -> impl PartialEq {
    let kind = match inode.kind {
        InodeKind::Directory { default_ttl_ns, .. } => {
            InodeKind::Directory { entries: 0, cookie_next: 0, default_ttl_ns }
        }
        _ => inode.kind.clone(),
    };
    let Inode { mode, uid, gid, atime, mtime, .. } = *inode;
    (kind, mode, uid, gid, atime, mtime, inode.rare.get().deadline, inode.ephemeral(), inode.replace_if())
}
