//! Decides which inodes a mount may borrow.
//!
//! The mount reports success to its programs before the cluster has their changes, so no queued change may fail. Three
//! rules ensure that:
//!
//! * Only the borrower changes a borrowed inode. Any other command first [recalls](super::recalls) the delegation.
//! * A delegation has a share in each directory above its inodes, so the rename of such a directory recalls it too.
//! * A delegation has a *reserve* in each quota above its inodes: space that other clients cannot use.
//!
//! Decision: the root is never granted. All paths lead through it, so a dead borrower would stop every client.

use crate::state::delegations::{Delegation, Queue, Share};
use crate::state::inode::Inode;
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{Cause, DELEGATION_LIFETIME_NS, Grant, Ino, SessionId};
use keelfs_base::limits::{
    DELEGATED_INODES_MAX, DELEGATION_LIFETIMES_NS, DELEGATIONS_MAX, GRANT_INODES_MAX, QUEUE_BYTES_MAX,
    QUEUE_CHANGES_MAX,
};
use std::collections::BTreeSet;

/// The most names of a borrowed file.
pub(crate) const NAMES_MAX: u32 = 16;
/// A file with holes is granted only if it has fewer extents than this.
const EXTENTS_MAX: usize = 4096;
/// The most bytes of extended attributes, extents and locks in the response to a grant.
const GRANT_BYTES_MAX: usize = 512 << 10;
/// What one extent or lock counts towards [`GRANT_BYTES_MAX`].
const ITEM_BYTES: usize = 64;
/// The most quotas in which one delegation has a reserve.
const QUOTAS_MAX: usize = 64;
const INODE_NUMBERS_AT_ONCE: u64 = 4096;
/// What one delegation reserves in one quota.
///
/// The delegation is recalled after the entry whose changes fill the quota up to the reserves. That entry may already
/// use some of the reserve, and so may the changes that the borrower has queued by the time it learns of the recall.
/// Each of the two is at most a full queue.
const RESERVE: Total = Total { files: 2 * QUEUE_CHANGES_MAX as u64, bytes: 2 * QUEUE_BYTES_MAX as u64 };

/// What a delegation must get to borrow one more inode.
struct Addition {
    /// The inode and the directories above it, as far as the delegation has no share in them yet.
    new_shares: Vec<Ino>,
    /// Those of `new_shares` that have a quota.
    new_quotas: Vec<Ino>,
}

impl State {
    /// Lend the session those inodes of the grant that it can have now, and give its queue numbers for new inodes.
    pub(super) fn grant(&mut self, entry: &Entry, grant: &Grant, queue: &mut Queue) {
        let Some(mut delegation) = self.delegation_for(entry, grant) else { return };

        let mut bytes_left = GRANT_BYTES_MAX;
        let awaited = self.awaited_listings();
        for ino in grant.inodes.iter().take(GRANT_INODES_MAX) {
            let would_delay_listing = self.listings_with(*ino).any(|directory| awaited.contains(&directory));
            if would_delay_listing {
                continue;
            }
            let Some(bytes) = self.bytes_to_lend(entry.session, *ino) else { continue };
            if let Some(left) = bytes_left.checked_sub(bytes) {
                bytes_left = left;
                self.lend(entry.session, &mut delegation, *ino);
            }
        }

        // A new delegation that has got no inode does not begin.
        if delegation.shares == 0 {
            return;
        }
        self.put_delegation(entry.session, delegation);
        if queue.numbers.is_empty() {
            queue.numbers = self.next_ino..self.next_ino.saturating_add(INODE_NUMBERS_AT_ONCE);
            self.next_ino = queue.numbers.end;
        }
    }

    /// The directories that another client may be waiting to list.
    ///
    /// A listing must wait until neither the directory nor any of its entries is borrowed. If these inodes were lent
    /// again meanwhile, busy borrowers could starve the listing.
    fn awaited_listings(&self) -> BTreeSet<Ino> {
        let mut directories = BTreeSet::new();
        if !self.rules().has_courtesy() {
            return directories;
        }
        // A recall names the inode that another client needs, possibly for a listing.
        for (_, delegation) in self.delegations.active.iter() {
            if let Some(Cause::Inode(ino)) = delegation.recalled {
                directories.extend(self.listings_with(ino));
            }
        }
        directories
    }

    /// The directories whose listings need this inode. A file with more than [`NAMES_MAX`] names is never lent.
    fn listings_with(&self, ino: Ino) -> impl Iterator<Item = Ino> {
        self.derived.parents(ino).take(NAMES_MAX as usize).chain([ino])
    }

    /// The delegation that a grant adds to: the current one of the session, or a new one.
    fn delegation_for(&self, entry: &Entry, grant: &Grant) -> Option<Delegation> {
        match self.delegations.active.get(&entry.session) {
            Some(current) if current.recalled.is_some() => None,
            Some(current) => Some(current.clone()),
            None => self.may_begin_delegation(entry.session, grant).then(|| new_delegation(entry, grant)),
        }
    }

    fn may_begin_delegation(&self, session: SessionId, grant: &Grant) -> bool {
        // The shadow must apply the same rules as the cluster.
        let client_knows_format = grant.format >= self.format;
        // Only `keelfs lock` chooses a lifetime, of up to an hour. That lifetime would override the delegation's, so
        // other clients could wait that long for a silent borrower.
        let is_lock_session = self.lifetimes.contains(&session);
        let has_valid_lifetime = !is_lock_session && DELEGATION_LIFETIMES_NS.contains(&grant.lifetime_ns);
        let has_room = self.delegations.active.len() < DELEGATIONS_MAX;
        client_knows_format && has_valid_lifetime && has_room && !self.delegations.is_view_waiting()
    }

    /// About how many bytes an inode takes in the response. `None` if this session cannot borrow the inode.
    fn bytes_to_lend(&self, session: SessionId, ino: Ino) -> Option<usize> {
        let inode = self.inodes.get(&ino)?;
        let has_holes = inode.allocated() != inode.size();
        let extents = if has_holes {
            self.extents_of(ino).take(EXTENTS_MAX).count()
        } else {
            // A file without holes is sent as ranges of up to 4 GiB. One range for each 2 GiB is a rough count of them.
            (inode.size() >> 31) as usize
        };
        if extents >= EXTENTS_MAX || !self.is_free_to_lend(session, ino, inode) {
            return None;
        }

        let items = extents.saturating_add(self.locks.held(ino).count());
        Some(items.saturating_mul(ITEM_BYTES).saturating_add(inode.xattr_bytes as usize))
    }

    /// Whether only this session would change the inode, and its shadow could predict the results.
    fn is_free_to_lend(&self, session: SessionId, ino: Ino, inode: &Inode) -> bool {
        if ino == Ino::ROOT || self.delegations.borrower(ino).is_some() {
            return false;
        }
        if self.is_used_by_others(session, ino, inode) {
            return false;
        }
        let has_many_names = !inode.is_directory() && inode.nlink > NAMES_MAX;
        // With `user.keelfs.replace-if`, a rename depends on a version, and the shadow does not know the true versions.
        let has_precondition = inode.replace_if().is_some();
        if has_many_names || has_precondition {
            return false;
        }
        !self.is_or_contains_ephemeral(ino, inode)
    }

    fn is_used_by_others(&self, session: SessionId, ino: Ino, inode: &Inode) -> bool {
        let has_foreign_lock = self.locks.held(ino).any(|lock| lock.session != session);
        let has_waiters = self.locks.waiting(ino).next().is_some();
        let is_foreign_orphan = !inode.is_linked() && !self.holds.contains(&(session, ino));
        has_foreign_lock || has_waiters || is_foreign_orphan
    }

    /// Such an inode is not lent, because the end of a session would change it, and cannot wait for the borrower.
    fn is_or_contains_ephemeral(&self, ino: Ino, inode: &Inode) -> bool {
        let ephemerals = &self.derived.ephemerals;
        let is_ephemeral = |file| self.inodes.get(&file).is_some_and(|found| found.ephemeral().is_some());
        // Search the shorter list.
        if inode.entries() < ephemerals.len() as u64 {
            is_ephemeral(ino) || self.entries_of(ino).any(|(_, dentry)| is_ephemeral(dentry.ino))
        } else {
            ephemerals.iter().any(|(_, file)| *file == ino || self.has_name_in(*file, ino))
        }
    }

    /// Add an inode to a delegation, unless [`State::plan_addition`] finds that impossible.
    fn lend(&mut self, session: SessionId, delegation: &mut Delegation, ino: Ino) {
        let Some(Addition { new_shares, new_quotas }) = self.plan_addition(session, delegation, ino) else { return };
        delegation.shares = new_shares.len().saturating_add(delegation.shares as usize) as u32;
        delegation.quotas.extend(new_quotas);
        for at in new_shares {
            self.delegations.shares.insert((at, session), Share::Above);
        }
        // This replaces any `Above` that the inode itself has got.
        self.delegations.shares.insert((ino, session), Share::Held);
    }

    /// `None` if the inode is outside the borrower's scope, if no reserve can be made, or if the delegation would grow
    /// too large.
    fn plan_addition(&self, session: SessionId, delegation: &Delegation, ino: Ino) -> Option<Addition> {
        let above = self.derived.directories_above(ino);
        let names = self.derived.all_links(ino).count() as u64;
        let at_and_above = || above.keys().copied().chain([ino]);

        // All names of the inode must be within the scope.
        let is_in_scope = delegation.within.is_none_or(|root| above.get(&root) == Some(&names));
        // Quotas count a write at each name of its file, so writes to a file with several names could exceed the
        // reserve.
        let counts_repeatedly = names > 1 && at_and_above().any(|at| self.quotas.contains(&at));
        if !is_in_scope || counts_repeatedly {
            return None;
        }

        let new_shares: Vec<Ino> =
            at_and_above().filter(|at| !self.delegations.shares.contains(&(*at, session))).collect();
        let new_quotas: Vec<Ino> = new_shares.iter().copied().filter(|at| self.quotas.contains(at)).collect();
        let share_count = new_shares.len().saturating_add(delegation.shares as usize);
        let quota_count = new_quotas.len().saturating_add(delegation.quotas.len());
        if share_count > DELEGATED_INODES_MAX || quota_count > QUOTAS_MAX {
            return None;
        }
        let has_room_for_reserves = new_quotas.iter().all(|at| self.quota_allows(*at, RESERVE, Total::ZERO));
        has_room_for_reserves.then_some(Addition { new_shares, new_quotas })
    }

    /// What all delegations have reserved of the quota of this directory.
    pub(super) fn reserved(&self, directory: Ino) -> Total {
        let reserving = self.delegations.active.iter().filter(|(_, delegation)| delegation.quotas.contains(&directory));
        RESERVE.times(reserving.count() as u64)
    }
}

fn new_delegation(entry: &Entry, &Grant { lifetime_ns, within, .. }: &Grant) -> Delegation {
    // Other clients may have to wait for a silent borrower for its lifetime. So a client with a scoped certificate may
    // not choose more than the default.
    let is_scoped = within.is_some();
    let lifetime_ns = if is_scoped { lifetime_ns.min(DELEGATION_LIFETIME_NS) } else { lifetime_ns };
    Delegation { id: entry.index, lifetime_ns, within, shares: 0, quotas: Vec::new(), recalled: None }
}
