//! Which inodes a session may borrow.
//!
//! No queued change may fail. So nothing else may change a held inode, and a delegation has a reserve in each quota
//! above its inodes. The reserve is twice what a queue holds, and the delegation is recalled when it is entered.
//!
//! Decision: the root is never granted. All paths lead through it, so a dead holder would stop every client.

use crate::state::delegations::{Delegation, Queue, Share};
use crate::state::inode::Inode;
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{COURTESY_FORMAT, Cause, DELEGATION_LIFETIME_NS, Grant, Ino, SessionId};
use keelfs_base::limits::{
    DELEGATED_INODES_MAX, DELEGATION_LIFETIMES_NS, DELEGATIONS_MAX, QUEUE_BYTES_MAX, QUEUE_CHANGES_MAX,
    QUEUED_ITEMS_MAX,
};
use std::collections::BTreeSet;

/// The most names of a held file.
pub(crate) const NAMES_MAX: u32 = 16;
/// The most extents of a granted file with holes.
const EXTENTS_MAX: usize = 4096;
/// The most extended attributes, extents and locks in one grant, in bytes. The response contains them.
const GRANT_BYTES_MAX: usize = 512 << 10;
const ITEM_BYTES: usize = 64;
const QUOTAS_MAX: usize = 64;
/// How many numbers for new inodes a session gets at once.
const NUMBERS: u64 = 4096;
const RESERVE: Total = Total { files: 2 * QUEUE_CHANGES_MAX as u64, bytes: 2 * QUEUE_BYTES_MAX as u64 };

impl State {
    pub(super) fn grant(&mut self, entry: &Entry, grant: &Grant, queue: &mut Queue) {
        let Some(mut delegation) = self.delegation_for(entry, grant) else { return };
        let mut bytes_left = GRANT_BYTES_MAX;
        let awaited = self.awaited_listings();
        for ino in grant.inodes.iter().take(QUEUED_ITEMS_MAX) {
            if self.listings_with(*ino).any(|directory| awaited.contains(&directory)) {
                continue;
            }
            if let Some(left) = self.bytes_to_lend(entry.session, *ino).and_then(|bytes| bytes_left.checked_sub(bytes))
            {
                bytes_left = left;
                self.lend(entry.session, &mut delegation, *ino);
            }
        }
        if delegation.shares == 0 {
            return;
        }
        self.put_delegation(entry.session, Some(delegation));
        if queue.numbers.is_empty() {
            queue.numbers = self.next_ino..self.next_ino.saturating_add(NUMBERS);
            self.next_ino = queue.numbers.end;
        }
    }

    /// The directories that somebody may be waiting to list. A listing needs all its inodes at once, so none of them is
    /// lent again until the last holder has returned.
    fn awaited_listings(&self) -> BTreeSet<Ino> {
        let mut directories = BTreeSet::new();
        if self.format < COURTESY_FORMAT {
            return directories;
        }
        for (_, delegation) in self.delegations.active.iter() {
            if let Some(Cause::Inode(ino)) = delegation.recalled {
                directories.extend(self.listings_with(ino));
            }
        }
        directories
    }

    /// An inode and its directories. No file with more names than these is lent.
    fn listings_with(&self, ino: Ino) -> impl Iterator<Item = Ino> {
        self.derived.parents_from(ino, Ino(0)).take(NAMES_MAX as usize).chain([ino])
    }

    /// The delegation that a grant adds to.
    fn delegation_for(&self, entry: &Entry, &Grant { format, lifetime_ns, within, .. }: &Grant) -> Option<Delegation> {
        if let Some(delegation) = self.delegations.active.get(&entry.session) {
            return delegation.recalled.is_none().then(|| delegation.clone());
        }
        let may_begin = format >= self.format
            && DELEGATION_LIFETIMES_NS.contains(&lifetime_ns)
            && self.delegations.active.len() < DELEGATIONS_MAX
            && !self.delegations.is_view_waiting()
            && !self.lifetimes.contains(&entry.session);
        may_begin.then_some(Delegation {
            id: entry.index,
            lifetime_ns: within.map_or(lifetime_ns, |_| lifetime_ns.min(DELEGATION_LIFETIME_NS)),
            within,
            shares: 0,
            quotas: Vec::new(),
            recalled: None,
        })
    }

    /// About how large the variable parts of an inode are. `None`: this session cannot have it.
    fn bytes_to_lend(&self, session: SessionId, ino: Ino) -> Option<usize> {
        let inode = self.inodes.get(&ino)?;
        let has_holes = inode.allocated() != inode.size();
        let extents =
            if has_holes { self.extents_of(ino).take(EXTENTS_MAX).count() } else { (inode.size() >> 31) as usize };
        let is_free = ino != Ino::ROOT
            && self.delegations.holder(ino).is_none()
            && self.locks.held(ino).all(|lock| lock.session == session)
            && self.locks.waiting(ino).next().is_none()
            && (inode.is_linked() || self.holds.contains(&(session, ino)))
            && (inode.is_directory() || inode.nlink <= NAMES_MAX)
            // The shadow knows no versions.
            && inode.replace_if().is_none()
            && extents < EXTENTS_MAX
            && !self.changes_with_a_session(ino, inode);
        let items = extents.saturating_add(self.locks.held(ino).count());
        is_free.then_some(items.saturating_mul(ITEM_BYTES).saturating_add(inode.xattr_bytes as usize))
    }

    /// The end of a session cannot wait for a recall. Searches the shorter one of two lists.
    fn changes_with_a_session(&self, ino: Ino, inode: &Inode) -> bool {
        let ephemerals = &self.derived.ephemerals;
        let is_ephemeral = |ino| self.inodes.get(&ino).is_some_and(|inode| inode.ephemeral().is_some());
        let is_inside = |file| self.derived.links_from(file, ino).next().is_some_and(|(parent, _)| parent == ino);
        if inode.entries() < ephemerals.len() as u64 {
            is_ephemeral(ino) || self.entries_of(ino).any(|(_, dentry)| is_ephemeral(dentry.ino))
        } else {
            ephemerals.iter().any(|(_, file)| *file == ino || is_inside(*file))
        }
    }

    /// Add an inode to a delegation, if its place allows that.
    fn lend(&mut self, session: SessionId, delegation: &mut Delegation, ino: Ino) {
        let (above, names) = (self.derived.directories_above(ino), self.derived.links_from(ino, Ino(0)).count() as u64);
        let all = || above.keys().copied().chain([ino]);
        let new: Vec<Ino> = all().filter(|at| !self.delegations.shares.contains(&(*at, session))).collect();
        let quotas: Vec<Ino> = new.iter().copied().filter(|at| self.quotas.contains(at)).collect();
        let shares = new.len().saturating_add(delegation.shares as usize);
        let fits = shares <= DELEGATED_INODES_MAX
            && delegation.within.is_none_or(|root| above.get(&root) == Some(&names))
            // A write counts at each name.
            && (names <= 1 || !all().any(|at| self.quotas.contains(&at)))
            && quotas.len().saturating_add(delegation.quotas.len()) <= QUOTAS_MAX
            && quotas.iter().all(|at| self.allows(*at, RESERVE, Total::ZERO));
        if fits {
            new.into_iter().for_each(|at| _ = self.delegations.shares.insert((at, session), Share::Above));
            self.delegations.shares.insert((ino, session), Share::Held);
            delegation.shares = shares as u32;
            delegation.quotas.extend(quotas);
        }
    }

    /// What all delegations have reserved of the quota of this directory.
    pub(super) fn reserved(&self, directory: Ino) -> Total {
        RESERVE.times(self.delegations.active.iter().filter(|(_, it)| it.quotas.contains(&directory)).count() as u64)
    }
}
