//! Records which programs have lost a lock or unsent changes, and must therefore change nothing more.
//!
//! Locks end with the mount's session, and so do the changes that write-behind has queued. But the programs keep
//! running. For example, a partition ends the session, and a program on another machine takes the lock. The former
//! holder here would overwrite the new holder's work once the network is back. So the former holder is *fenced*: all
//! its changes fail.
//!
//! After a session has ended, the mount opens a new one. The session that is open now is the *live* one, and a lock of
//! any other session is *lost*.
//!
//! [`operations::fencing`](crate::operations::fencing) applies these records to requests.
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

/// To avoid a deadlock, a thread takes the mutex of `holders` before those of `locks` and `open_files`.
pub struct Fencing {
    proxy: Proxy,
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

    /// `None`: neither this mount nor an earlier one at its path writes behind.
    pub fn losses(&self) -> Option<&Arc<Losses>> {
        self.losses.as_ref()
    }

    pub fn open_files(&self) -> &OpenFiles {
        &self.open_files
    }

    pub fn note_open(&self, ino: Ino, handle: u64, tid: u32, flags: i32) {
        self.open_files.opened(ino, handle, tid, flags, self.proxy.live_session());
    }

    /// Call this after the lock is entered in the lock table.
    pub fn add_holder(&self, ino: Ino, requester: Requester, locker: u32) {
        let opener = match requester.owner {
            LockOwner::Flock(_) => self.open_files.opener(ino, requester.handle),
            LockOwner::Posix(_) => None,
        };
        self.holders.add(LocalHolder { ino, requester, locker, opener, since: Ticks::now() });
    }

    /// Remove the holders whose locks on this file are completely released. The holder of a lost lock may still have
    /// unwritten data, in mapped pages or in its own buffers, so its pages and open files stay fenced.
    pub fn remove_former_holders(&self, ino: Ino) {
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

    pub fn lost_holders(&self, live: SessionId) -> Vec<LocalHolder> {
        self.holders.lost(live)
    }

    pub fn lockers(&self, ino: Ino) -> Vec<u32> {
        self.holders.lockers(ino)
    }

    /// Whether this process has inherited the holder's lock with a descriptor, as a daemon does from the parent that
    /// has forked it. The refresher serves only to search the process's descriptors in `/proc`.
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

    /// The running processes that have lost a lock or changes, in the order of their ids. Blocks while one of them is
    /// in `execve`.
    pub fn hit_processes(&self) -> Vec<(Process, Harm)> {
        let holders = self.holders_of_lost_locks();
        let refused = self.refused.processes();
        let writers = self.losses.as_ref().map(|losses| losses.hit_processes()).unwrap_or_default();

        // A process is reported with one harm. Each loop takes precedence over the preceding ones.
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

    /// Processes that have only inherited a lock are missing: the mount learns of them only when it refuses one of
    /// their calls.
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
