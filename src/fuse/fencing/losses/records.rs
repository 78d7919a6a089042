//! What a mount records in order to refuse the programs that have lost changes.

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
    /// The program was found through the leader of the SID.
    AllThreads { sid: u32 },
    /// The leader has ended, so the program was found through this thread's own ancestors.
    OneThread { sid: u32, thread: u32 },
}

#[derive(Clone)]
pub(super) struct KnownProgram {
    pub(super) program: Arc<Program>,
    pub(super) read_at: Instant,
}

pub struct Losses {
    pub(super) record: Mutex<LossRecord>,
    /// Has a copy of `record`.
    pub(super) marker: QueueMarker,
    /// The markers of the earlier mounts that were still running at the last check.
    pub(super) earlier: Mutex<Vec<ForeignMarker>>,
    pub(super) programs: Mutex<Expiring<CallerKey, KnownProgram>>,
    /// `record` has a copy of these writers.
    pub(super) queued: Mutex<QueuedWriters>,
    pub(super) inodes: Arc<KernelInodes>,
    pub(super) refused: Arc<RefusedProcesses>,
    pub(super) warnings: Repeated,
}

#[derive(Default)]
pub(super) struct QueuedWriters {
    /// How many changes were ever queued.
    pub(super) changes: usize,
    pub(super) writers: HashMap<WriterKey, QueuedWriter>,
}

#[derive(PartialEq, Eq, Hash)]
pub(super) enum WriterKey {
    Sid(u32),
    Unidentified,
}

pub(super) struct QueuedWriter {
    pub(super) program: Arc<Program>,
    /// The value of [`QueuedWriters::changes`] after the program's latest change.
    pub(super) last_change: usize,
}
