//! Records the *holders* of this mount's locks: the local processes that rely on each lock.
//!
//! A holder stays recorded after its unlock, until the cluster has answered the release. The mount may learn only from
//! that answer that the lock was lost.

use crate::callers::lineage::Lineage;
use crate::callers::process::{Process, Ticks};
use crate::locks::Requester;
use keelfs_fs::{Ino, SessionId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};

/// The cluster knows only the session and the lock's owner id.
#[derive(Clone, Copy, Debug)]
pub struct LocalHolder {
    pub ino: Ino,
    pub requester: Requester,
    /// The process that has asked for the lock.
    pub locker: u32,
    /// A `flock` belongs to the open file, so its opener relies on it too: a shell opens the file, and leaves the
    /// locking to flock(1).
    pub opener: Option<u32>,
    /// When the lock was granted.
    pub since: Ticks,
}

impl LocalHolder {
    pub fn pids(&self) -> impl Iterator<Item = u32> {
        self.opener.into_iter().chain([self.locker])
    }

    /// Whether a process relies on this lock.
    pub fn includes(&self, process: &Lineage) -> bool {
        self.pids().any(|pid| process.may_stem_from(pid, self.since))
    }

    /// If the lock is held although none of these runs, other processes have inherited the descriptor. Blocks during an
    /// `execve`.
    pub fn running(&self) -> impl Iterator<Item = Process> {
        self.pids().filter_map(|pid| Process::still_running(pid, self.since))
    }
}

/// An inode or a session without holders has no entry.
#[derive(Default)]
pub struct Holders(Mutex<BTreeMap<SessionId, HashMap<Ino, Vec<LocalHolder>>>>);

impl Holders {
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// An earlier record of the same requester stays, so that [`LocalHolder::since`] remains the time of the first
    /// grant.
    pub fn add(&self, holder: LocalHolder) {
        let mut sessions = self.0.lock();
        let of_file = sessions.entry(holder.requester.session).or_default().entry(holder.ino).or_default();
        if of_file.iter().all(|known| known.requester != holder.requester) {
            of_file.push(holder);
        }
    }

    /// Later sessions have higher ids.
    pub fn lost(&self, live: SessionId) -> Vec<LocalHolder> {
        self.0.lock().range(..live).flat_map(|(_, files)| files.values().flatten().copied()).collect()
    }

    pub fn lockers(&self, ino: Ino) -> Vec<u32> {
        let sessions = self.0.lock();
        let holders = sessions.values().filter_map(|files| files.get(&ino)).flatten();
        holders.map(|holder| holder.locker).collect()
    }

    pub fn includes(&self, session: SessionId, ino: Ino, process: &Lineage) -> bool {
        let sessions = self.0.lock();
        let of_file = sessions.get(&session).and_then(|files| files.get(&ino));
        of_file.into_iter().flatten().any(|holder| holder.includes(process))
    }

    /// `before_removal` runs under the mutex. So a thread that checks a change finds either the holder, or the marks
    /// that `before_removal` has put on its open files.
    pub fn remove(&self, ino: Ino, is_done: impl Fn(&LocalHolder) -> bool, before_removal: impl Fn(LocalHolder)) {
        let mut sessions = self.0.lock();
        for files in sessions.values_mut() {
            let Some(of_file) = files.get_mut(&ino) else { continue };
            for holder in of_file.extract_if(.., |holder| is_done(holder)) {
                before_removal(holder);
            }
            if of_file.is_empty() {
                files.remove(&ino);
            }
        }
        sessions.retain(|_, files| !files.is_empty());
    }
}
