//! Which locks a close ends, and the releases that are in progress.
//!
//! The kernel reports a close twice. It sends the request `flush` for each descriptor ([`LockTable::flushed`]), and the
//! request `release` for the last descriptor of an open file, or *handle* ([`LockTable::released`]). Each request ends
//! some locks. These two functions remove those locks from the mount's table, and return their *owners*, which are the
//! kernel's numbers for a process or an open file.
//!
//! The cluster still has the locks then. So the mount *releases* each owner: it sends a command in the background that
//! ends the owner's locks on the inode, and then calls [`LockTable::release_ended`]. Below, "a release" is this step,
//! and not the kernel's request. During a release, new lock requests on the inode wait, so that they do not conflict
//! with the locks of the closed file.

use super::{LockTable, Requester, TableState};
use keelfs_fs::{Ino, LockOwner};

impl LockTable {
    /// A process has closed a descriptor of the inode. This ends all its fcntl locks on the inode, whichever descriptor
    /// they were taken through. Returns the owners to release.
    pub fn flushed(&self, ino: Ino, owner: u64) -> Vec<LockOwner> {
        let is_closed = |requester: &Requester| requester.owner == LockOwner::Posix(owner);
        // The owner's locks end even if it has further handles of the inode, so no handle exempts it.
        let stays_open = |_: &Requester| false;
        self.take_owners(ino, is_closed, stays_open)
    }

    /// The last descriptor of a handle was closed. This ends all locks that were taken through it. Returns the owners
    /// to release.
    ///
    /// The kernel reports this close late, and may have given the same owner number to another open file by then.
    /// Releasing the owner would end the locks of that file too. So an owner that uses the inode through another handle
    /// is not returned now, but when that handle is closed.
    pub fn released(&self, ino: Ino, handle: u64) -> Vec<LockOwner> {
        let is_closed = |requester: &Requester| requester.handle == handle;
        let stays_open = |requester: &Requester| requester.handle != handle;
        self.take_owners(ino, is_closed, stays_open)
    }

    /// The mount has ended, which closes all its files. Returns the owners to release, each with its inode.
    pub fn all_released(&self) -> Vec<(Ino, LockOwner)> {
        let is_closed = |_: &Requester| true;
        let stays_open = |_: &Requester| false;
        let inodes: Vec<Ino> = self.state.lock().entries.keys().copied().collect();
        let mut all = Vec::new();
        for ino in inodes {
            for owner in self.take_owners(ino, is_closed, stays_open) {
                all.push((ino, owner));
            }
        }
        all
    }

    /// Remove the granted locks of each requester that `is_closed`, and return their owners without duplicates. A
    /// *requester* is an owner together with the handle and the session through which it locks. The release of the
    /// returned owners counts as in progress.
    ///
    /// An owner is left out if it still holds or requests a lock as a requester that `stays_open`. Pending requests
    /// stay in the table, because they may be granted later.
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
            // `take` empties the granted ranges, and returns whether there were any.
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

        // If the file is a database's index, the mount may hold a *claim*: a lock in the cluster on behalf of all its
        // programs. The claim has an owner of its own. If no program needs the claim any more, release that owner too.
        owners.extend(state.take_unused_claim(ino));
        state.release_started(ino, owners.len());
        state.remove_idle(ino);
        owners
    }

    pub fn is_releasing(&self, ino: Ino) -> bool {
        self.state.lock().releasing.contains_key(&ino)
    }

    /// Count a release as in progress until [`LockTable::release_ended`]. This is for undoing the lock request of a
    /// killed thread. The functions for a close count their releases themselves.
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
    /// Count the releases of this many owners as in progress.
    pub(super) fn release_started(&mut self, ino: Ino, owners: usize) {
        if owners > 0 {
            *self.releasing.entry(ino).or_default() += owners;
        }
    }
}
