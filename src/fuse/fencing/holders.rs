//! Records the *holders* of this mount's locks: the local processes that rely on each lock.
//!
//! The cluster grants a lock to the mount's *session*. If that session ends, as in a partition, its locks are *lost*,
//! but their holders keep running. Their changes must then fail, so the mount must know who they are.
//!
//! A holder stays recorded after its unlock, until the cluster has answered the release. The mount may learn only from
//! that answer that the lock was lost, and must then still know the holder.

use crate::callers::lineage::Lineage;
use crate::callers::process::{Process, Ticks};
use crate::locks::Requester;
use keelfs_fs::{Ino, SessionId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};

/// The processes of this machine that hold one lock. The cluster knows only the session and the lock's owner id.
#[derive(Clone, Copy, Debug)]
pub struct LocalHolder {
    pub ino: Ino,
    /// The owner of the lock, the open file through which it was taken, and the session in which it was granted.
    pub requester: Requester,
    /// The process that has asked for the lock.
    pub locker: u32,
    /// For `flock`, the process that has opened the file: a shell opens it, and leaves the locking to flock(1).
    pub opener: Option<u32>,
    /// When the lock was granted.
    pub since: Ticks,
}

impl LocalHolder {
    /// The holder's own processes: the opener, if there is one, and the locker.
    pub fn pids(&self) -> impl Iterator<Item = u32> {
        self.opener.into_iter().chain([self.locker])
    }

    /// Whether a process relies on this lock: it is one of the holder's own processes, or descends from a child that
    /// one of them has started under the lock. The [`Lineage`] is the process with its ancestors.
    pub fn includes(&self, process: &Lineage) -> bool {
        self.pids().any(|pid| process.may_stem_from(pid, self.since))
    }

    /// The holder's own processes that still run. If the lock is held although none runs, other processes have
    /// inherited the descriptor, as after a daemon has forked. This reads `/proc`, which blocks during an `execve`.
    pub fn running(&self) -> impl Iterator<Item = Process> {
        self.pids().filter_map(|pid| Process::still_running(pid, self.since))
    }
}

/// The holders by session and inode. An inode or a session without holders has no entry.
#[derive(Default)]
pub struct Holders(Mutex<BTreeMap<SessionId, HashMap<Ino, Vec<LocalHolder>>>>);

impl Holders {
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Record a holder. If its requester already has a lock on the file, the earlier record stays, so that
    /// [`LocalHolder::since`] remains the time of the first grant.
    pub fn add(&self, holder: LocalHolder) {
        let mut sessions = self.0.lock();
        let of_file = sessions.entry(holder.requester.session).or_default().entry(holder.ino).or_default();
        if of_file.iter().all(|known| known.requester != holder.requester) {
            of_file.push(holder);
        }
    }

    /// The holders of lost locks: those in all sessions before the `live` one. Later sessions have higher ids.
    pub fn lost(&self, live: SessionId) -> Vec<LocalHolder> {
        self.0.lock().range(..live).flat_map(|(_, files)| files.values().flatten().copied()).collect()
    }

    /// The processes that have asked for the locks on this file, in any session.
    pub fn lockers(&self, ino: Ino) -> Vec<u32> {
        let sessions = self.0.lock();
        let holders = sessions.values().filter_map(|files| files.get(&ino)).flatten();
        holders.map(|holder| holder.locker).collect()
    }

    /// Whether the process relies on a lock on this file that was granted in this session.
    pub fn includes(&self, session: SessionId, ino: Ino, process: &Lineage) -> bool {
        let sessions = self.0.lock();
        let of_file = sessions.get(&session).and_then(|files| files.get(&ino));
        of_file.into_iter().flatten().any(|holder| holder.includes(process))
    }

    /// Remove each holder of this file for which `is_done` is true, and pass it to `before_removal`.
    ///
    /// If the holder's lock was lost, `before_removal` marks the holder's open files, so that changes through them
    /// still fail. It runs under the mutex. So a thread that checks a change finds either the holder or the marks.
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
