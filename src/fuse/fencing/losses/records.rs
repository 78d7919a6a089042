//! What a mount records in order to refuse the programs that have lost changes.
//!
//! With write-behind, a change returns while it is still in the mount's queue. The programs with queued changes are the
//! *writers*. If the queue never reaches the cluster, that is a *loss*, and its writers [must get errors](super).
//!
//! The errors go to a whole [*program*](crate::callers::program): a login, a service or a container. A program is
//! identified by the *SIDs* of its processes, the ids that setsid(2) assigns.
//!
//! The mount knows only the thread that has made a request, the *caller*, and looks its program up in `/proc`. That is
//! slow, so the mount remembers the result.

use crate::callers::program::Program;
use crate::fencing::loss_record::LossRecord;
use crate::fencing::queue_marker::{ForeignMarker, QueueMarker};
use crate::fencing::refused::RefusedProcesses;
use crate::kernel_cache::expiring::Expiring;
use crate::kernel_cache::inodes::KernelInodes;
use keelfs_base::telemetry::repeated::Repeated;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// The callers for which a program is remembered.
#[derive(PartialEq, Eq, Hash)]
pub(super) enum CallerKey {
    /// The program was found through the process that has called `setsid`, so it is the same for the whole SID.
    AllThreads { sid: u32 },
    /// That process has ended, so the program was found through this thread's own ancestors.
    OneThread { sid: u32, thread: u32 },
}

/// A caller's program, and when it was read from `/proc`.
#[derive(Clone)]
pub(super) struct KnownProgram {
    pub(super) program: Arc<Program>,
    pub(super) read_at: Instant,
}

/// Records who has queued changes and who has lost some, and decides whose changes and syncs fail.
pub struct Losses {
    /// The losses so far, and the present writers.
    pub(super) record: Mutex<LossRecord>,
    /// A local file with a copy of `record`. The next mount at this path reads it, in case this mount was killed.
    pub(super) marker: QueueMarker,
    /// The markers of earlier mounts at this path that were still running at the last check, as after a lazy unmount.
    pub(super) earlier: Mutex<Vec<ForeignMarker>>,
    /// The programs of recent callers.
    pub(super) programs: Mutex<Expiring<CallerKey, KnownProgram>>,
    /// The present writers, each with its latest change. `record` has a copy of the writers without the changes.
    pub(super) queued: Mutex<QueuedWriters>,
    /// What the mount knows of the inodes in the kernel's cache.
    pub(super) inodes: Arc<KernelInodes>,
    /// The processes that have got an error, which the mount reports.
    pub(super) refused: Arc<RefusedProcesses>,
    pub(super) warnings: Repeated,
}

/// The programs with changes in the queue.
#[derive(Default)]
pub(super) struct QueuedWriters {
    /// How many changes were ever queued.
    pub(super) changes: usize,
    pub(super) writers: HashMap<WriterKey, QueuedWriter>,
}

#[derive(PartialEq, Eq, Hash)]
pub(super) enum WriterKey {
    /// The SID of the caller that has queued a change.
    Sid(u32),
    Unidentified,
}

pub(super) struct QueuedWriter {
    pub(super) program: Arc<Program>,
    /// The value of [`QueuedWriters::changes`] after the program's latest change.
    pub(super) last_change: usize,
}
