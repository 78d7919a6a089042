//! Records which programs have lost a lock or unsent changes, and must therefore change nothing more.
//!
//! Locks end with the mount's session, and so do the changes that write-behind has queued in memory. But the programs
//! keep running. For example, a partition ends the session, and a program on another machine takes the lock. The former
//! holder here does not know that, and would overwrite the new holder's work once the network is back. So the mount
//! *fences* the former holder: all its changes fail.
//!
//! After a session has ended, the mount opens a new one. The session that is open now is the *live* one, and a lock of
//! any other session is *lost*.
//!
//! This module keeps the records. [`operations::fencing`](crate::operations::fencing) applies them to requests.
//!
//! | module | records |
//! |---|---|
//! | `holders` | the processes that rely on each lock |
//! | `open_files` | who has opened or mapped each file |
//! | `losses` `loss_record` `queue_marker` | the programs whose queued changes were lost, also by an earlier mount |
//! | `refused` | the processes that have lately got an error because of a loss |

pub mod holders;
mod loss_record;
pub mod losses;
pub mod open_files;
pub mod queue_marker;
mod refused;

use crate::callers::lineage::Lineage;
use crate::callers::process::{Process, Ticks};
use crate::kernel_cache::inodes::KernelInodes;
use crate::kernel_cache::refresher::Refresher;
use crate::locks::{LockTable, Requester};
use holders::{Holders, LocalHolder};
use keelfs_base::proc;
use keelfs_fs::{Harm, Ino, LockOwner, SessionId};
use keelfs_proxy::Proxy;
use losses::Losses;
use open_files::OpenFiles;
use refused::RefusedProcesses;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The records of one mount. To avoid a deadlock, a thread takes the mutex of `holders` before those of `locks` and
/// `open_files`.
pub struct Fencing {
    proxy: Proxy,
    /// The mount's lock table, which says which locks are held or being released.
    locks: Arc<LockTable>,
    holders: Holders,
    open_files: OpenFiles,
    losses: Option<Arc<Losses>>,
    refused: Arc<RefusedProcesses>,
}

impl Fencing {
    pub fn new(
        proxy: Proxy,
        locks: Arc<LockTable>,
        inodes: Arc<KernelInodes>,
        mount_point: &Path,
        writes_behind: bool,
    ) -> Fencing {
        let refused = Arc::new(RefusedProcesses::default());
        let losses = Losses::new(proxy.nodes(), mount_point, writes_behind, inodes, refused.clone());
        Fencing { proxy, locks, holders: Holders::default(), open_files: OpenFiles::default(), losses, refused }
    }

    /// The programs that have lost queued changes. `None`: neither this mount nor an earlier one at its path writes
    /// behind.
    pub fn losses(&self) -> Option<&Arc<Losses>> {
        self.losses.as_ref()
    }

    pub fn open_files(&self) -> &OpenFiles {
        &self.open_files
    }

    /// Record that the thread `tid` has opened a file with these `open(2)` flags. `handle` identifies the open file.
    pub fn note_open(&self, ino: Ino, handle: u64, tid: u32, flags: i32) {
        self.open_files.opened(ino, handle, tid, flags, self.proxy.live_session());
    }

    /// Record that the process `locker` has got a lock. Call this after the lock is entered in the lock table.
    pub fn add_holder(&self, ino: Ino, requester: Requester, locker: u32) {
        // A `flock` belongs to the open file, so the process that has opened the file relies on it too. A shell opens
        // the file, for example, and leaves the locking to flock(1). An `fcntl` lock belongs to the locker alone.
        let opener = match requester.owner {
            LockOwner::Flock(_) => self.open_files.opener(ino, requester.handle),
            LockOwner::Posix(_) => None,
        };
        self.holders.add(LocalHolder { ino, requester, locker, opener, since: Ticks::now() });
    }

    /// Remove the holders whose locks on this file are completely released.
    ///
    /// A holder whose lock was lost may still have unwritten data, in mapped pages or in its own buffers. So before the
    /// holder is removed, its pages and open files are marked as fenced.
    pub fn remove_former_holders(&self, ino: Ino) {
        // A lock is completely released when the lock table no longer has it, and no release on this file is still on
        // its way to the cluster.
        let is_done = |holder: &LocalHolder| !self.locks.holds(ino, holder.requester) && !self.locks.is_releasing(ino);
        self.holders.remove(ino, is_done, |holder| {
            let was_lost = holder.requester.session != self.proxy.live_session();
            if was_lost {
                self.open_files.fence_pages(&holder);
                self.open_files.fence_handles(&holder);
            }
        });
    }

    pub fn has_holders(&self) -> bool {
        !self.holders.is_empty()
    }

    /// The holders of lost locks: those in all sessions before the `live` one.
    pub fn lost_holders(&self, live: SessionId) -> Vec<LocalHolder> {
        self.holders.lost(live)
    }

    /// The processes that have asked for the locks on this file, in any session.
    pub fn lockers(&self, ino: Ino) -> Vec<u32> {
        self.holders.lockers(ino)
    }

    /// Whether the process of this `lineage` has inherited the holder's lock with a descriptor, as a daemon does from
    /// the parent that has forked it. Three things must be true:
    ///
    /// * The lock is still held, although the holder's processes, the locker and any opener of the file, have ended.
    /// * The process has no newer lock on the file, in the `live` session.
    /// * The process has the file open. [`Refresher::find`] looks that up among the process's descriptors in `/proc`;
    ///   the refresher has no other role here. If the mount has no refresher, the answer is no.
    pub fn has_inherited_lock(
        &self,
        lineage: &Lineage,
        holder: &LocalHolder,
        live: SessionId,
        refresher: Option<&Refresher>,
    ) -> bool {
        let Some(refresher) = refresher else { return false };
        let Some(process) = lineage.process() else { return false };
        let has_outlived_holder = self.locks.holds(holder.ino, holder.requester) && holder.running().next().is_none();
        if !has_outlived_holder {
            return false;
        }
        let has_newer_lock = self.holders.includes(live, holder.ino, lineage);
        !has_newer_lock && refresher.find(process.pid, holder.ino).is_some()
    }

    /// Record that this thread gets an error because of a loss, so that the mount reports its process.
    pub fn note_harm(&self, tid: u32, harm: Harm) {
        if let Some(pid) = proc::process_of(tid) {
            self.refused.note(pid, harm);
        }
    }

    /// The running processes that a loss has *hit*: they have lost a lock or changes. They come in the order of their
    /// ids. This reads `/proc`, which blocks while one of the processes is in `execve`.
    pub fn hit_processes(&self) -> Vec<(Process, Harm)> {
        let holders = self.holders_of_lost_locks();
        let refused = self.refused.processes();
        let writers = self.losses.as_ref().map(|losses| losses.hit_processes()).unwrap_or_default();

        // A process may be in several lists, but is reported with one harm. Each loop overrides the preceding ones, so
        // lost changes take precedence over a lost lock, and both over the harm recorded with an error.
        let mut by_id = BTreeMap::new();
        for (process, harm) in refused {
            by_id.insert(process.pid, (process, harm));
        }
        for process in holders {
            by_id.insert(process.pid, (process, Harm::LostLock));
        }
        for process in writers {
            by_id.insert(process.pid, (process, Harm::LostChanges));
        }
        by_id.into_values().collect()
    }

    /// The running processes that have mapped fenced pages, or that still hold a lost lock. Processes that have only
    /// inherited a lock are missing: the mount learns of them only when it refuses one of their calls.
    fn holders_of_lost_locks(&self) -> Vec<Process> {
        let mappers = self.open_files.fenced_mappers();
        let mut found: Vec<Process> =
            mappers.iter().filter_map(|mapper| Process::still_running(mapper.pid, mapper.started)).collect();

        let mut lost = self.holders.lost(self.proxy.live_session());
        lost.retain(|holder| self.locks.holds(holder.ino, holder.requester));
        found.extend(lost.iter().flat_map(LocalHolder::running));
        found
    }
}
