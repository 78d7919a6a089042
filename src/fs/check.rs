//! Checks of the invariants of [`State`], for tests and for `keelfs check`.
//!
//! Commands maintain counts and indexes step by step, so a bug can leave them wrong without any visible failure. These
//! checks compute the counts and indexes again from the items of the maps. For example, the link count of a file must
//! equal the number of its dentries. That is the invariant I2: the comment of [`State`] lists all invariants by number,
//! and a failed check returns the number in a [`Broken`].
//!
//! Several checks concern the *sum* of a map. Each map of the state keeps the sum of the hashes of its items up to
//! date, and replicas compare these sums.

use super::commands::acl::{Acl, PERMISSIONS};
use super::commands::xattrs;
use super::state::State;
use super::state::delegations::{Delegations, Share};
use super::state::inode::{Inode, InodeKind};
use super::state::trees::Snapshot;
use crate::{AclKind, Broken, Ino, Quota, Sequence, SessionId, ensure};
use itertools::Itertools;
use keelfs_base::limits::{FILE_BYTES_MAX, SESSION_OUTSTANDING_MAX, XATTRS_BYTES_MAX};
use std::collections::{BTreeMap, BTreeSet};

impl State {
    /// Check the invariants I1 to I23 of [`State`], and L1 to L8 of its locks. I15 is left out, because it concerns
    /// only exported states. The time is linear in the size of the state.
    pub fn check(&self) -> Result<(), Broken> {
        self.check_sums()?;
        self.check_derived()?;
        self.check_dentries()?;
        for (ino, inode) in self.inodes.iter() {
            self.check_inode(*ino, inode)?;
            self.check_orphan(*ino, inode)?;
            self.check_lifetime(*ino, inode)?;
        }
        self.check_versions()?;
        self.check_tree()?;
        self.check_folder_deadlines()?;
        self.check_inodes_exist()?;
        self.check_holds()?;
        self.check_sessions()?;
        self.check_nodes()?;
        self.check_quota_owners()?;
        self.check_delegations()?;
        self.check_snapshots()?;
        self.check_locks()
    }

    fn check_snapshots(&self) -> Result<(), Broken> {
        let records = || self.snapshots.records();
        let are_unique =
            records().map(|record| &record.name).all_unique() && records().map(|record| record.number).all_unique();
        ensure("I22", are_unique, || "two snapshots have the same name or number".into())?;

        // Go from the newest snapshot to the oldest. `newer` is first the live tree, and then the snapshot of the
        // previous round, so it is always checked already.
        for (Snapshot { record, tree, .. }, newer) in self.with_newer_trees() {
            let in_snapshot =
                |broken: Broken| Broken { what: format!("snapshot {}: {}", record.name, broken.what), ..broken };
            ensure("I22", tree.tree_hash() == record.hash, || "it has changed".into()).map_err(in_snapshot)?;
            // Lookups in a snapshot hide the inodes that expire or are ephemeral, but the checks must see all inodes.
            let with_hidden = State { is_snapshot: false, ..State::clone(tree) };
            with_hidden.check_against(newer).map_err(in_snapshot)?;
        }
        Ok(())
    }

    /// Check `self`, the tree of a snapshot, but only the inodes in which it differs from the tree `newer`, which is
    /// checked already. Checking all inodes of up to 64 snapshots would take 64 times as long.
    fn check_against(&self, newer: &State) -> Result<(), Broken> {
        let State { inodes, dentries, extents, xattrs, derived, .. } = self;

        // The sums of `newer` are checked already. So a sum of this tree is right if the items in which the two maps
        // differ account for the difference between their sums.
        let sums_agree = [
            inodes.diff_is_complete(&newer.inodes),
            dentries.diff_is_complete(&newer.dentries),
            extents.diff_is_complete(&newer.extents),
            xattrs.diff_is_complete(&newer.xattrs),
        ];
        ensure("I11", !sums_agree.contains(&false), || "a sum is wrong".into())?;

        let mut changed: BTreeSet<Ino> = inodes.diff(&newer.inodes, None).map(|(ino, ..)| *ino).collect();
        changed.extend(extents.diff(&newer.extents, None).map(|((ino, _), ..)| *ino));
        changed.extend(xattrs.diff(&newer.xattrs, None).map(|((ino, _), ..)| *ino));
        for ((parent, _), old, new) in dentries.diff(&newer.dentries, None) {
            changed.insert(*parent);
            changed.extend(old.into_iter().chain(new).map(|dentry| dentry.ino));
        }

        // The derived indexes `cookies` and `links` must have one item for each dentry. The index `bodies` must list
        // each body to which an extent refers.
        let has_all_names = derived.cookies.len() == dentries.len() && derived.links.len() == dentries.len();
        let has_bodies =
            |ino: &Ino| self.extents_of(*ino).all(|(_, extent)| derived.bodies.contains_key(&extent.index));
        let is_indexed = has_all_names && changed.iter().all(has_bodies);
        ensure("I10", is_indexed, || "the derived indexes do not match the data".into())?;

        for ino in changed {
            self.check_changed_inode(ino)?;
        }
        Ok(())
    }

    /// Check one inode of a snapshot, without a visit of the whole tree. If the inode is absent, nothing may refer to
    /// it.
    fn check_changed_inode(&self, ino: Ino) -> Result<(), Broken> {
        let Some(inode) = self.inodes.get(&ino) else {
            let items = [
                self.links_of(ino).count(),
                self.entries_of(ino).count(),
                self.extents_of(ino).count(),
                self.xattrs_of(ino).count(),
            ];
            return ensure("I1", items == [0; 4], || format!("inode {} is missing", ino.0));
        };

        // A cookie is the position of an entry in listings, and is valid if it is below the directory's next cookie.
        // Only valid entries are counted, so the check fails for an invalid cookie as well as for a wrong count.
        let entries = self.entries_of(ino).filter(|(_, dentry)| dentry.cookie < inode.cookie_next()).count() as u64;
        ensure("I5", entries == inode.entries(), || format!("inode {} has {entries} valid entries", ino.0))?;

        // The walk to the root is bounded, because a broken tree may have a cycle.
        let top = self.derived.upwards(ino).take(self.inodes.len()).last();
        ensure("I3", !inode.is_linked() || top == Some(Ino::ROOT), || {
            format!("inode {} is not below the root", ino.0)
        })?;
        self.check_inode(ino, inode)
    }

    fn check_inode(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        self.check_links(ino, inode)?;
        self.check_numbers(ino, inode)?;
        self.check_content(ino, inode)?;
        self.check_xattrs(ino, inode)?;
        self.check_acls(ino, inode)
    }

    /// Check the records of write-behind. A session has a queue with reserved inode numbers, and perhaps a delegation.
    /// The delegation has a *share* in each inode that the session has borrowed, and in each directory above those.
    /// Several sessions may have a share in such a directory, but only one session may have borrowed an inode.
    fn check_delegations(&self) -> Result<(), Broken> {
        let Delegations { active, shares, queues, .. } = &self.delegations;
        let share_count = |id: &SessionId| shares.iter().filter(|((_, holder), _)| holder == id).count();
        // `Share::Above` is a share in a directory above the borrowed inodes. Any other share is that of the borrower.
        let is_share_allowed = |ino, id, share| share == Share::Above || self.delegations.holder(ino) == Some(id);

        let queues_fit =
            queues.iter().all(|(id, queue)| self.sessions.contains(id) && queue.numbers.end <= self.next_ino);
        let delegations_fit =
            active.iter().all(|(id, delegation)| queues.contains(id) && share_count(id) == delegation.shares as usize);
        let shares_fit =
            shares.iter().all(|((ino, id), share)| active.contains(id) && is_share_allowed(*ino, *id, *share));
        let all_fit = queues_fit && delegations_fit && shares_fit;
        ensure("I21", all_fit, || "the delegations do not match their sessions and inodes".into())
    }

    fn check_sums(&self) -> Result<(), Broken> {
        let sums = [
            ("inodes", self.inodes.sum_is_correct()),
            ("dentries", self.dentries.sum_is_correct()),
            ("extents", self.extents.sum_is_correct()),
            ("attributes", self.xattrs.sum_is_correct()),
            ("corrections", self.corrections.sum_is_correct()),
            ("sessions", self.sessions.sum_is_correct()),
            ("replies", self.replies.sum_is_correct()),
            ("orphans", self.orphans.sum_is_correct()),
            ("holds", self.holds.sum_is_correct()),
            ("nodes", self.nodes.sum_is_correct()),
            ("quotas", self.quotas.sum_is_correct()),
            ("delegations", self.delegations.active.sum_is_correct()),
            ("shares", self.delegations.shares.sum_is_correct()),
            ("losses", self.delegations.losses.sum_is_correct()),
            ("queues", self.delegations.queues.sum_is_correct()),
            ("schedules", self.snapshots.schedules.sum_is_correct()),
            ("lifetimes", self.lifetimes.sum_is_correct()),
            ("courtesies", self.outages.courtesies.sum_is_correct()),
            ("mounts", self.outages.mounts.sum_is_correct()),
            ("ended sessions", self.outages.ended.sum_is_correct()),
            ("incidents", self.outages.incidents.sum_is_correct()),
        ];
        for (map, is_correct) in sums {
            ensure("I11", is_correct, || format!("wrong sum of {map}"))?;
        }
        Ok(())
    }

    fn check_derived(&self) -> Result<(), Broken> {
        let same = self.derived == self.compute_derived();
        ensure("I10", same, || "the derived indexes do not match the data".into())
    }

    /// Check that each dentry links an existing directory to an existing inode, and has a valid *cookie*: its position
    /// in listings, which is unique in the directory. Then check each directory's count of entries.
    fn check_dentries(&self) -> Result<(), Broken> {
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

    fn check_links(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let names = self.links_of(ino).count() as u64;
        let valid = if !inode.is_directory() {
            u64::from(inode.nlink) == names
        } else if inode.is_linked() {
            let expected_names = if ino == Ino::ROOT { 0 } else { 1 };
            names == expected_names && inode.nlink == self.directory_links(ino)
        } else {
            // A removed directory, which a program may still have open.
            names == 0 && ino != Ino::ROOT
        };
        ensure("I2", valid, || format!("inode {} has {names} names and nlink {}", ino.0, inode.nlink))
    }

    /// The link count that a directory must have: two, and one for each subdirectory.
    fn directory_links(&self, ino: Ino) -> u32 {
        let listed = self.derived.cookies.range((ino, 0)..=(ino, u64::MAX));
        let children = listed.filter_map(|(_, name)| self.dentry(ino, name));
        let subdirectories = children.filter(|dentry| self.inode(dentry.ino).is_ok_and(|inode| inode.is_directory()));
        u32::try_from(subdirectories.count()).unwrap_or(u32::MAX).saturating_add(2)
    }

    /// Check that the parents of each directory lead to the root, without a cycle.
    fn check_tree(&self) -> Result<(), Broken> {
        // The directories that are known to lead to the root. A walk upwards stops at the first of them.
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

    /// Check that the number of the inode was given out, and that its log indexes are in order: the last change of its
    /// content (`version`), its last change of any kind (`change`), and the last applied entry.
    fn check_numbers(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        ensure("I4", ino.0 < self.next_ino, || format!("inode {} is not below {}", ino.0, self.next_ino))?;
        let ordered = inode.version <= inode.change && inode.change <= self.applied;
        ensure("I9", ordered, || {
            format!("inode {}: version {:?}, change {:?} at {:?}", ino.0, inode.version, inode.change, self.applied)
        })
    }

    /// Check that no two regular files have the same version.
    fn check_versions(&self) -> Result<(), Broken> {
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

    /// Check that the extents of a file do not overlap, and agree with its size and its count of allocated bytes.
    fn check_content(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let mut end = 0;
        let mut covered = 0_u64;
        for (start, extent) in self.extents_of(ino) {
            let valid = start >= end && extent.length > 0 && extent.offset.checked_add(extent.length).is_some();
            ensure("I6", valid, || format!("invalid extent at {start} of inode {}", ino.0))?;
            end = extent.end(start);
            covered = covered.saturating_add(u64::from(extent.length));
        }
        let valid = match inode.kind {
            InodeKind::File { size, allocated } => end <= size && size <= FILE_BYTES_MAX && covered == allocated,
            _ => covered == 0,
        };
        ensure("I6", valid, || format!("inode {}: extents end at {end} and cover {covered} bytes", ino.0))
    }

    /// Check that exactly the inodes without a name have *holders*: sessions that may have the orphan open.
    fn check_orphan(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let holders = self.orphans.get(&ino).copied().unwrap_or(0);
        ensure("I7", inode.is_linked() == (holders == 0), || {
            format!("inode {} has nlink {} and {holders} holders", ino.0, inode.nlink)
        })
    }

    fn check_xattrs(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let bytes =
            self.xattrs_of(ino).fold(0_u32, |sum, (name, value)| sum.saturating_add(xattrs::item_bytes(name, value)));
        let valid = bytes == inode.xattr_bytes && bytes as usize <= XATTRS_BYTES_MAX;
        ensure("I12", valid, || format!("inode {} counts {} attribute bytes but has {bytes}", ino.0, inode.xattr_bytes))
    }

    /// Check that each stored ACL is valid, and in its canonical encoding. An access list must agree with the mode, and
    /// say more than the mode does (it is not *minimal*). Only a directory may have a default list.
    fn check_acls(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let lists = self.xattrs_of(ino).filter_map(|(name, value)| Some((AclKind::named(name)?, value)));
        for (kind, value) in lists {
            let acl = Acl::parse(value).ok().filter(|acl| acl.bytes() == value);
            let fits = acl.is_some_and(|acl| match kind {
                AclKind::Access => !acl.is_minimal() && acl.mode() == inode.mode & PERMISSIONS,
                AclKind::Default => inode.is_directory(),
            });
            ensure("I16", fits, || format!("{kind:?} list of inode {} with mode {:o}: {value:?}", ino.0, inode.mode))?;
        }
        Ok(())
    }

    /// Check that an ephemeral inode has not outlived its session, and that the root cannot disappear.
    fn check_lifetime(&self, ino: Ino, inode: &Inode) -> Result<(), Broken> {
        let lives = inode.ephemeral().is_none_or(|session| self.session_exists(session));
        ensure("I14", lives, || format!("inode {} is ephemeral, but its session has ended", ino.0))?;
        let stays = ino != Ino::ROOT || (inode.deadline().is_none() && inode.ephemeral().is_none());
        ensure("I14", stays, || "the root has a deadline or is ephemeral".into())
    }

    /// Check that each inode with a deadline from a folder for temporary files has all its names below such folders.
    fn check_folder_deadlines(&self) -> Result<(), Broken> {
        for (ino, _) in self.inodes.iter().filter(|(_, inode)| inode.expires_inside()) {
            let is_inside = self.derived.parents(*ino).all(|parent| self.folder_of(parent).is_some());
            ensure("I23", is_inside, || format!("inode {} has left its folder, and still expires", ino.0))?;
        }
        Ok(())
    }

    /// Check that the root exists, and that these records belong to existing inodes: extents, corrections (which
    /// defragmentation leaves), extended attributes, and the counts of the holders of orphans.
    fn check_inodes_exist(&self) -> Result<(), Broken> {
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

    /// Check the *holds*, each of which says that a session may have an orphan open. The sessions must exist, and each
    /// orphan must have the right count of its holders.
    fn check_holds(&self) -> Result<(), Broken> {
        let mut holders: BTreeMap<Ino, u32> = BTreeMap::new();
        for ((session, ino), ()) in self.holds.iter() {
            ensure("I7", self.session_exists(*session), || format!("{ino:?} is held by {session:?}, which has ended"))?;
            let count = holders.entry(*ino).or_default();
            *count = count.saturating_add(1);
        }
        ensure("I7", self.orphans.iter().eq(holders.iter()), || "wrong number of holders of an orphan".into())
    }

    fn check_sessions(&self) -> Result<(), Broken> {
        // Check the replies that are kept for retried requests. `outages.ended` has the recently expired sessions of
        // mounts, whose replies are kept too.
        for (id, session) in self.sessions.iter().chain(self.outages.ended.iter()) {
            let kept = self.replies.range((*id, Sequence(0))..=(*id, Sequence(u64::MAX)));
            let mut count = 0_u64;
            let mut has_old_reply = false;
            for ((_, sequence), _) in kept {
                count = count.saturating_add(1);
                has_old_reply |= *sequence < session.first_outstanding;
            }
            let valid = !has_old_reply && count == u64::from(session.kept) && count <= SESSION_OUTSTANDING_MAX as u64;
            ensure("I8", valid, || format!("{id:?} counts {} replies but has {count}, or an old one", session.kept))?;
        }

        // No other record about a session may outlast the session: its chosen lifetime, its *courtesy* (the extra time
        // for which the session of a silent mount lives on), and its registration as a mount.
        let stray = self.lifetimes.iter().find(|(id, _)| !self.session_exists(**id));
        ensure("I20", stray.is_none(), || format!("lifetime of a missing session: {stray:?}"))?;
        let stray = self.outages.courtesies.iter().find(|(id, _)| !self.session_exists(**id));
        ensure("I20", stray.is_none(), || format!("courtesy of a missing session: {stray:?}"))?;
        let stray = self.outages.mounts.iter().find(|(id, _)| !self.session_exists(**id));
        ensure("I20", stray.is_none(), || format!("mount of a missing session: {stray:?}"))?;
        // Nor may the incident of a program that is still fenced. Only the incident of a restarted program may stay.
        let mut fenced = self.outages.incidents.iter().filter(|(_, incident)| !incident.is_restarted);
        let stray = fenced.find(|(_, incident)| !self.session_exists(incident.session));
        ensure("I20", stray.is_none(), || format!("fenced program of a missing session: {stray:?}"))?;
        // Each kept reply must belong to one of the sessions that the loop above has checked.
        let stray =
            self.replies.iter().find(|((id, _), _)| !self.session_exists(*id) && !self.outages.ended.contains(id));
        ensure("I8", stray.is_none(), || format!("reply of a missing session: {stray:?}"))
    }

    fn check_nodes(&self) -> Result<(), Broken> {
        let stray = self.nodes.iter().find(|(node, _)| **node >= self.next_node);
        ensure("I17", stray.is_none(), || format!("the next node id is {}, but there is {stray:?}", self.next_node))
    }

    fn check_quota_owners(&self) -> Result<(), Broken> {
        let is_valid = |ino: Ino, quota: &Quota| self.directory(ino).is_ok() && quota.is_limited();
        let stray = self.quotas.iter().find(|(ino, quota)| !is_valid(**ino, quota));
        ensure("I19", stray.is_none(), || format!("quota without a limit or a directory: {stray:?}"))
    }

    fn check_locks(&self) -> Result<(), Broken> {
        self.locks.check()?;
        for (ino, locks) in self.locks.export() {
            ensure("I13", self.inodes.contains(&ino), || format!("locks on missing {ino:?}"))?;
            let sessions = locks.held().iter().map(|held| &held.lock).chain(locks.waiting()).map(|lock| lock.session);
            for session in sessions {
                ensure("I13", self.session_exists(session), || {
                    format!("{ino:?} is locked by {session:?}, which has ended")
                })?;
            }
        }
        Ok(())
    }
}
