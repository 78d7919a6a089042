//! Which locks a close ends, and the releases that are in progress.
//!
//! The kernel sends `flush` for each descriptor ([`LockTable::flushed`]), and `release` for the last descriptor of a
//! handle ([`LockTable::released`]). These two functions remove the locks that end from the table, and return their
//! owners.
//!
//! The cluster still has the locks then. So the mount *releases* each owner: it sends a command in the background that
//! ends the owner's locks on the inode, and then calls [`LockTable::release_ended`]. Below, "a release" is this step,
//! and not the kernel's request. During a release, new lock requests on the inode wait, so that they do not conflict
//! with the locks of the closed file.

use super::{LockTable, Requester, TableState};
use keelfs_fs::{Ino, LockOwner};

#[derive(Clone, Copy)]
enum Close {
    /// A descriptor of the process with this owner number.
    Descriptor { owner: u64 },
    /// The last descriptor of this handle.
    Handle(u64),
    /// All files, because the mount has ended.
    Everything,
}

impl Close {
    fn ends_locks_of(self, requester: Requester) -> bool {
        match self {
            Close::Descriptor { owner } => requester.owner == LockOwner::Posix(owner),
            Close::Handle(handle) => requester.handle == handle,
            Close::Everything => true,
        }
    }
}

impl LockTable {
    /// A close ends all fcntl locks of the process on the inode, whichever descriptor they were taken through.
    pub fn flushed(&self, ino: Ino, owner: u64) -> Vec<LockOwner> {
        self.begin_releases(ino, Close::Descriptor { owner })
    }

    /// The kernel reports the last close of a handle late, and may have given the same owner number to another open
    /// file by then. So an owner that uses the inode through another handle is not returned now, but when that handle
    /// is closed.
    pub fn released(&self, ino: Ino, handle: u64) -> Vec<LockOwner> {
        self.begin_releases(ino, Close::Handle(handle))
    }

    /// The mount has ended, which closes all its files.
    pub fn all_released(&self) -> Vec<(Ino, LockOwner)> {
        let inodes: Vec<Ino> = self.state.lock().entries.keys().copied().collect();
        let mut all = Vec::new();
        for ino in inodes {
            for owner in self.begin_releases(ino, Close::Everything) {
                all.push((ino, owner));
            }
        }
        all
    }

    /// Pending requests stay in the table, because they may be granted later.
    fn begin_releases(&self, ino: Ino, close: Close) -> Vec<LockOwner> {
        let mut state = self.state.lock();
        let entries = state.entries.get_mut(&ino).map(Vec::as_mut_slice).unwrap_or_default();
        let mut owners = Vec::new();
        for entry in entries.iter_mut().filter(|entry| close.ends_locks_of(entry.requester)) {
            if entry.granted.is_any() {
                owners.push(entry.requester.owner);
            }
            entry.granted.clear();
        }

        let is_still_in_use = |owner: &LockOwner| {
            let mut of_owner = entries.iter().filter(|entry| entry.requester.owner == *owner);
            of_owner.any(|entry| entry.is_active() && !close.ends_locks_of(entry.requester))
        };
        owners.retain(|owner| !is_still_in_use(owner));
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

    /// For undoing the lock request of a killed thread. The functions for a close count their releases themselves.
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
