//! Plans a [merge](super::merge), and changes nothing.
//!
//! The plan walks the live tree and the restored tree together. Directories with the same path form a pair, and both
//! stay where they are. A live file stays if its restored copy has the same attributes and refers to the same data in
//! the log, as a copy from a snapshot does if the file has not changed since. All other entries change places. No
//! content is read.
//!
//! The restored tree may be a partial copy of a snapshot's directory. The plan then compares the live entries that the
//! copy lacks with the snapshot itself, and keeps them.
//!
//! One log entry executes the whole merge, so the plan counts its work, and fails if there is too much.

use crate::state::State;
use crate::state::derived::Branch;
use crate::state::inode::{Inode, InodeKind};
use crate::state::touched::Object;
use crate::{Ino, Location, NANOS_PER_SECOND, Name, Refusal};
use keelfs_base::limits::LINKS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// The most work of one merge, in the units below. All other changes of the cluster wait while a merge is applied.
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

type PairedName = (Pair, Name);

enum FilePlan {
    /// The live file stays, and takes over the names (with their directories) that only the copy has.
    Stay { extra_names: Vec<(Ino, Name)> },
    /// The two files change places at all their common names.
    Swap,
}

pub(crate) struct MergePlan {
    /// `live` is the target, and `restored` is the hidden directory in the target.
    pub(super) top: Pair,
    pub(super) only_adds: bool,
    /// All pairs of directories, each after the one above it.
    pub(super) directories: Vec<Pair>,
    /// The pairs of directories that differ in their attributes or entries, and the top.
    pub(super) changed: BTreeSet<Pair>,
    /// The names whose entries change places. One of the two directories may lack the name.
    pub(super) swaps: Vec<PairedName>,
    /// The hard links that a restored copy has, and that the equal live file lacks. The merge lets them refer to the
    /// live file.
    pub(super) links: Vec<(Pair, Location)>,
    /// The live inodes that stay although a partial copy lacks them. Each has one name, in a directory of a pair.
    kept: BTreeSet<Ino>,
    work_left: usize,
}

/// A directory of a snapshot, and the directories with the same path in the live tree and in a partial copy.
struct Counterparts {
    saved: Ino,
    live: Option<Ino>,
    restored: Option<Ino>,
}

impl MergePlan {
    fn new(top: Pair, only_adds: bool) -> MergePlan {
        MergePlan {
            top,
            only_adds,
            directories: Vec::new(),
            changed: BTreeSet::from([top]),
            swaps: Vec::new(),
            links: Vec::new(),
            kept: BTreeSet::new(),
            work_left: WORK_MAX,
        }
    }

    pub(crate) fn touched(&self) -> impl Iterator<Item = Object> + '_ {
        let directories = self.changed.iter().flat_map(|pair| [pair.live, pair.restored].map(Object::Inode));
        let swaps = self
            .swaps
            .iter()
            .flat_map(|(pair, name)| [pair.live, pair.restored].map(|parent| Object::Name(parent, name.clone())));
        let links = self.links.iter().flat_map(|(file, at)| {
            let inodes = [file.live, file.restored, at.parent].map(Object::Inode);
            inodes.into_iter().chain([Object::Name(at.parent, at.name.clone())])
        });
        directories.chain(swaps).chain(links)
    }

    fn spend(&mut self, work: usize) -> Result<(), Refusal> {
        self.work_left = self.work_left.checked_sub(work).ok_or(Refusal::TOO_MUCH_WORK)?;
        Ok(())
    }

    fn add_changed(&mut self, directory: Pair) -> Result<(), Refusal> {
        let is_new = self.changed.insert(directory);
        if is_new { self.spend(CHANGE_WORK) } else { Ok(()) }
    }

    fn add_swap(&mut self, directory: Pair, name: Name) -> Result<(), Refusal> {
        self.swaps.push((directory, name));
        self.add_changed(directory)?;
        self.spend(CHANGE_WORK)
    }
}

impl State {
    /// `hidden` has the name `name` in `target`. Refused with `TOO_MUCH_WORK` if the merge does not fit into one entry.
    pub(crate) fn plan_merge(
        &self,
        target: Ino,
        name: &Name,
        hidden: Ino,
        only_adds: bool,
    ) -> Result<MergePlan, Refusal> {
        self.check_inner_directory(target, name, hidden)?;
        self.complete_plan(MergePlan::new(Pair { live: target, restored: hidden }, only_adds))
    }

    /// As [`State::plan_merge`], if `hidden` is a partial copy of `source`.
    pub(crate) fn plan_partial_merge(
        &self,
        target: Ino,
        name: &Name,
        hidden: Ino,
        source: Ino,
    ) -> Result<MergePlan, Refusal> {
        self.check_inner_directory(target, name, hidden)?;
        let only_adds = false;
        let mut plan = MergePlan::new(Pair { live: target, restored: hidden }, only_adds);
        self.plan_kept(&mut plan, source)?;
        self.complete_plan(plan)
    }

    fn complete_plan(&self, mut plan: MergePlan) -> Result<MergePlan, Refusal> {
        let files = self.plan_directories(&mut plan)?;
        self.plan_files(&mut plan, files)?;
        Ok(plan)
    }

    /// Plan to keep the live entries that the partial copy of `source` lacks. Refused with `Raced` unless the live tree
    /// has each of them as the snapshot has it, at all depths.
    fn plan_kept(&self, plan: &mut MergePlan, source: Ino) -> Result<(), Refusal> {
        source.snapshot().ok_or(Refusal::Invalid)?;
        let snapshot = self.tree_of(source)?;
        snapshot.directory(source.live())?;

        let top = Counterparts { saved: source.live(), live: Some(plan.top.live), restored: Some(plan.top.restored) };
        let mut unvisited = vec![top];
        while let Some(directory) = unvisited.pop() {
            let mut names = 0_u64;
            for (name, saved) in snapshot.entries_of(directory.saved) {
                plan.spend(NAME_WORK)?;
                names = names.saturating_add(1);
                let entry_in = |directory: Option<Ino>| Some(self.dentry(directory?, &name)?.ino);
                let live = entry_in(directory.live);
                let restored = entry_in(directory.restored);
                if restored.is_none() {
                    let live = live.ok_or(Refusal::Raced)?;
                    self.check_as_saved(plan, live, snapshot, saved.ino)?;
                    if directory.restored.is_some() {
                        plan.kept.insert(live);
                    }
                }
                if snapshot.is_directory(saved.ino) {
                    unvisited.push(Counterparts { saved: saved.ino, live, restored });
                }
            }

            // The merge does not visit a directory that the copy lacks, and so would not remove further entries there.
            if let Counterparts { live: Some(live), restored: None, .. } = directory
                && self.inode(live)?.entries() != names
            {
                return Err(Refusal::Raced);
            }
        }
        Ok(())
    }

    /// `Raced` unless the `live` inode may stay in place of a copy of the inode `saved` of this snapshot. A file with
    /// hard links never may, because only the comparison with a copy covers the links.
    fn check_as_saved(&self, plan: &mut MergePlan, live: Ino, snapshot: &State, saved: Ino) -> Result<(), Refusal> {
        let inode = self.inode(live)?;
        let original = snapshot.inode(saved)?;
        let has_links = inode.has_several_names() || original.has_several_names();
        let has_same_fields =
            self.have_same_fields(inode, original) && self.quotas.get(&live) == snapshot.quotas.get(&saved);
        // A copy has no precondition, so a file with one differs from its copy.
        let has_precondition = inode.replace_if().is_some();
        if has_links || has_precondition || !has_same_fields || self.guards_a_command(live) {
            return Err(Refusal::Raced);
        }

        let is_untouched = live == saved && inode.change == original.change;
        if is_untouched {
            return Ok(());
        }
        for _ in self.extents_of(live).chain(snapshot.extents_of(saved)) {
            plan.spend(1)?;
        }
        let is_equal_copy = self.data_fingerprint(live) == snapshot.data_fingerprint(saved)
            && are_equal(plan, self.xattrs_of(live), snapshot.xattrs_of(saved))?;
        if is_equal_copy { Ok(()) } else { Err(Refusal::Raced) }
    }

    /// Plan everything that concerns directories, or names in only one tree. Returns the remaining pairs, each with the
    /// names that its two inodes have in common.
    fn plan_directories(&self, plan: &mut MergePlan) -> Result<BTreeMap<Pair, Vec<PairedName>>, Refusal> {
        let mut files = BTreeMap::<Pair, Vec<PairedName>>::new();
        let mut unvisited = vec![plan.top];
        while let Some(directory) = unvisited.pop() {
            plan.directories.push(directory);
            if !plan.only_adds {
                self.plan_removals(plan, directory)?;
                let is_unchanged = self.have_same_attributes(plan, directory)?;
                if !is_unchanged {
                    plan.add_changed(directory)?;
                }
            }

            for (name, restored) in self.entries_of(directory.restored) {
                plan.spend(NAME_WORK)?;
                let Some(live) = self.dentry(directory.live, &name) else {
                    plan.add_swap(directory, name)?;
                    continue;
                };
                let pair = Pair { live: live.ino, restored: restored.ino };
                if self.directory(pair.live).is_ok() && self.directory(pair.restored).is_ok() {
                    unvisited.push(pair);
                } else if !plan.only_adds {
                    files.entry(pair).or_default().push((directory, name));
                }
            }
        }
        Ok(files)
    }

    fn plan_files(&self, plan: &mut MergePlan, files: BTreeMap<Pair, Vec<PairedName>>) -> Result<(), Refusal> {
        let restored_tree = Branch::new(&self.derived, plan.top.restored);
        // The result must have exactly the hard links of the restored tree. If `a` and `b` are one live file but two
        // restored files, and the live file stayed in both pairs, they would remain linked. The reverse case would
        // leave two files where there must be one. So each file may be in only one pair whose live file stays.
        let mut in_staying_pair = BTreeSet::new();
        for (pair, names) in files {
            let is_taken = in_staying_pair.contains(&pair.live) || in_staying_pair.contains(&pair.restored);
            let file_plan = if is_taken { FilePlan::Swap } else { self.plan_file(plan, pair, &names, &restored_tree)? };
            match file_plan {
                FilePlan::Stay { extra_names } => {
                    in_staying_pair.extend([pair.live, pair.restored]);
                    plan.links.extend(extra_names.into_iter().map(|(parent, name)| (pair, Location { parent, name })));
                }
                FilePlan::Swap => {
                    for (directory, name) in names {
                        plan.add_swap(directory, name)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// `common` are the names that both files have.
    fn plan_file(
        &self,
        plan: &mut MergePlan,
        file: Pair,
        common: &[PairedName],
        restored_tree: &Branch,
    ) -> Result<FilePlan, Refusal> {
        let may_stay = !self.guards_a_command(file.live) && self.are_equal_files(plan, file)?;
        if !may_stay {
            return Ok(FilePlan::Swap);
        }
        let name_count = self.inode(file.restored)?.nlink as usize;
        let has_only_common_names = name_count == common.len();
        if has_only_common_names {
            return Ok(FilePlan::Stay { extra_names: Vec::new() });
        }
        plan.spend(name_count.saturating_mul(CHANGE_WORK))?;

        // The copy has further hard links. The live file can stay only if it can take all of them over.
        let common_links: BTreeSet<_> =
            common.iter().map(|(directory, name)| (directory.restored, name.clone())).collect();
        let extra_names: Vec<_> = self.links_of(file.restored).filter(|link| !common_links.contains(link)).collect();
        let has_room = extra_names.len() <= LINKS_MAX.saturating_sub(self.inode(file.live)?.nlink) as usize;
        let can_take_over = has_room && extra_names.iter().all(|(parent, _)| restored_tree.contains(*parent));
        Ok(if can_take_over { FilePlan::Stay { extra_names } } else { FilePlan::Swap })
    }

    /// Plan to move away the entries that only the live directory has.
    fn plan_removals(&self, plan: &mut MergePlan, directory: Pair) -> Result<(), Refusal> {
        for (name, live) in self.entries_of(directory.live) {
            plan.spend(NAME_WORK)?;
            let stays = live.ino == plan.top.restored || plan.kept.contains(&live.ino);
            if !stays && self.dentry(directory.restored, &name).is_none() {
                plan.add_swap(directory, name)?;
            }
        }
        Ok(())
    }

    /// Whether `keelfs lock` has locked this file for a command. Such a file is always replaced: the command relies on
    /// the files beside it, which the restore may change, and `keelfs lock` ends the command when its path no longer
    /// leads to the locked file.
    fn guards_a_command(&self, file: Ino) -> bool {
        // Only the locks of the client library, which `keelfs lock` uses, have a session with a chosen lifetime.
        self.locks.held(file).any(|lock| self.lifetimes.contains(&lock.session))
    }

    fn are_equal_files(&self, plan: &mut MergePlan, file: Pair) -> Result<bool, Refusal> {
        let has_same_attributes = self.have_same_attributes(plan, file)?;
        if !has_same_attributes {
            return Ok(false);
        }

        if self.rules().compares_fingerprints() {
            // The work is counted first, so that too large a merge fails before the work is done.
            for _ in self.extents_of(file.live).chain(self.extents_of(file.restored)) {
                plan.spend(1)?;
            }
            return Ok(self.data_fingerprint(file.live) == self.data_fingerprint(file.restored));
        }

        self.have_same_extents(plan, file)
    }

    /// The comparison of the data before format 13.
    ///
    /// If the live file was rewritten since the snapshot of the copy, it has other extents for the same data. So the
    /// copy is compared with the live file as it was before, if some snapshot still has that form. This can fail for a
    /// rewritten file that is itself the copy of an earlier restore, which is then replaced.
    fn have_same_extents(&self, plan: &mut MergePlan, file: Pair) -> Result<bool, Refusal> {
        // The trees in which the live file has its current content: the live tree, and then snapshots, newest first.
        let version = |tree: &State| tree.inodes.get(&file.live).map(|inode| inode.version);
        let mut trees_with_content = self.trees().take_while(|tree| version(tree) == version(self));

        // A correction changes at each rewrite, and a copy takes it over. So it identifies the tree whose extents were
        // copied.
        let correction = self.corrections.get(&file.restored);
        let source = trees_with_content.find(|tree| tree.corrections.get(&file.live) == correction);
        are_equal(plan, source.unwrap_or(self).extents_of(file.live), self.extents_of(file.restored))
    }

    fn have_same_attributes(&self, plan: &mut MergePlan, Pair { live, restored }: Pair) -> Result<bool, Refusal> {
        let has_same_fields = self.have_same_fields(self.inode(live)?, self.inode(restored)?);
        if !has_same_fields || self.quotas.get(&live) != self.quotas.get(&restored) {
            return Ok(false);
        }
        are_equal(plan, self.xattrs_of(live), self.xattrs_of(restored))
    }

    /// A copy gets its deadline through the attribute `expires`, which is rounded to seconds.
    fn have_same_fields(&self, one: &Inode, other: &Inode) -> bool {
        let rounding_ns = if self.rules().snapshots_have_expiring() { NANOS_PER_SECOND.into() } else { 0 };
        let have_same_deadline = match (one.deadline(), other.deadline()) {
            (Some(one), Some(other)) => one.0.abs_diff(other.0) <= rounding_ns,
            (one, other) => one == other,
        };
        have_same_deadline && restored_fields(one) == restored_fields(other)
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

/// The fields of an inode that a restore sets, for comparison, without the time of its deadline.
fn restored_fields(inode: &Inode) -> impl PartialEq {
    let kind = match inode.kind {
        // The entries of a directory are compared one by one, so its counters are left out here.
        InodeKind::Directory { default_ttl_ns, .. } => {
            InodeKind::Directory { entries: 0, cookie_next: 0, default_ttl_ns }
        }
        _ => inode.kind.clone(),
    };
    let Inode { mode, uid, gid, atime, mtime, .. } = *inode;
    (kind, mode, uid, gid, atime, mtime, inode.expires_inside(), inode.ephemeral(), inode.replace_if())
}
