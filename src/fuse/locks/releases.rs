//! Which locks a close ends, and the releases that are in progress.
//!
//! The kernel reports a close twice: with `flush` for each descriptor, and with `release` when the last descriptor of
//! an open file, or *handle*, is closed. The cluster gets the release of the locks in the background. Until it has
//! confirmed that, new lock requests on the inode wait, so that they do not conflict with the locks of the closed file.

use super::{LockTable, Requester, TableState};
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
        let mut all = Vec::new();
        for ino in inodes {
            for owner in self.take_owners(ino, |_| true, |_| false) {
                all.push((ino, owner));
            }
        }
        all
    }

    /// Remove the grants of each requester that `is_closed`, and return their owners without duplicates. The release of
    /// these owners counts as in progress.
    ///
    /// An owner is left out if it still holds or requests a lock as a requester that `stays_open`. If no program needs
    /// the claim any more, the claimant is returned too. Pending requests stay counted, because they may be granted
    /// later.
    fn take_owners(
        &self,
        ino: Ino,
        is_closed: impl Fn(&Requester) -> bool,
        stays_open: impl Fn(&Requester) -> bool,
    ) -> Vec<LockOwner> {
        let mut state = self.state.lock();
        let entries = state.entries.get_mut(&ino).map(Vec::as_mut_slice).unwrap_or_default();
        let mut owners = Vec::new();
        for entry in entries.iter_mut().filter(|entry| is_closed(&entry.requester)) {
            let had_grants = entry.granted.take();
            if had_grants {
                owners.push(entry.requester.owner);
            }
        }

        let is_in_use = |owner: &LockOwner| {
            let mut of_owner = entries.iter().filter(|entry| entry.requester.owner == *owner);
            of_owner.any(|entry| stays_open(&entry.requester) && entry.is_active())
        };
        owners.retain(|owner| !is_in_use(owner));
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
