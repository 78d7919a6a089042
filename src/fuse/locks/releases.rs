//! Which locks a close ends, and the releases that are in progress.

use super::{LockEntry, LockTable, Requester, TableState};
use keelfs_fs::{Ino, LockOwner};

impl LockTable {
    /// A process has closed a descriptor of the inode. This ends all its fcntl locks on the inode, whichever descriptor
    /// they were taken through. Returns the owners to release.
    pub fn flushed(&self, ino: Ino, owner: u64) -> Vec<LockOwner> {
        self.take_owners(ino, |requester| requester.owner == LockOwner::Posix(owner), |_| false)
    }

    /// The last descriptor of a handle was closed. This ends all locks that were taken through it. The kernel reports
    /// the close late, and may have given the owner number to another open file by then. So an owner that uses the
    /// inode through another handle is kept, and released with that handle. Returns the owners to release.
    pub fn released(&self, ino: Ino, handle: u64) -> Vec<LockOwner> {
        self.take_owners(ino, |requester| requester.handle == handle, |requester| requester.handle != handle)
    }

    /// The mount has ended. Returns all owners.
    pub fn all_released(&self) -> Vec<(Ino, LockOwner)> {
        let inodes: Vec<Ino> = self.state.lock().entries.keys().copied().collect();
        let owners = |ino| self.take_owners(ino, |_| true, |_| false).into_iter().map(move |owner| (ino, owner));
        inodes.into_iter().flat_map(owners).collect()
    }

    /// Remove the grants of the `chosen` requesters. Returns their owners without duplicates, except those that `users`
    /// hold or request locks for. If no program needs the claim any more, the claimant is among them. The release of
    /// the returned owners counts as in progress. Pending requests stay counted, because they may be granted later.
    fn take_owners(
        &self,
        ino: Ino,
        chosen: impl Fn(&Requester) -> bool,
        users: impl Fn(&Requester) -> bool,
    ) -> Vec<LockOwner> {
        let mut state = self.state.lock();
        let mut entries: Vec<&mut LockEntry> = state.entries.get_mut(&ino).into_iter().flatten().collect();
        let held =
            entries.iter_mut().filter_map(|e| (chosen(&e.requester) && e.granted.take()).then_some(e.requester.owner));
        let mut owners: Vec<LockOwner> = held.collect();
        let is_used = |owner: &LockOwner| {
            entries.iter().any(|e| e.requester.owner == *owner && users(&e.requester) && e.is_active())
        };
        owners.retain(|owner| !is_used(owner));
        owners.sort_unstable();
        owners.dedup();
        owners.extend(state.take_unused_claim(ino));
        state.release_started(ino, owners.len());
        state.remove_idle(ino);
        owners
    }

    pub fn is_releasing(&self, ino: Ino) -> bool {
        self.state.lock().releasing.contains_key(&ino)
    }

    /// A release on the inode is in progress until [`LockTable::release_ended`].
    pub fn release_started(&self, ino: Ino) {
        self.state.lock().release_started(ino, 1);
    }

    pub fn release_ended(&self, ino: Ino) {
        let mut state = self.state.lock();
        if let Some(count) = state.releasing.get_mut(&ino) {
            *count -= 1;
            if *count == 0 {
                state.releasing.remove(&ino);
            }
        }
        self.release_notify.notify_waiters();
    }

    /// Wait until no release on the inode is in progress.
    pub async fn wait_for_releases(&self, ino: Ino) {
        loop {
            let ended = self.release_notify.notified();
            if !self.is_releasing(ino) {
                return;
            }
            ended.await;
        }
    }
}

impl TableState {
    pub(super) fn release_started(&mut self, ino: Ino, owners: usize) {
        if owners > 0 {
            *self.releasing.entry(ino).or_default() += owners;
        }
    }
}
