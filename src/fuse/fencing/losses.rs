//! Which programs may have lost changes that this mount had queued.
//!
//! With write-behind, a change returns before the cluster has it. If the mount's session then ends, the change is lost,
//! and its program must get errors instead of building on it.
//!
//! It is not enough to fail the open descriptors. In `cp a b && keelfs sync DIR && rm a`, `sync` may begin after the
//! loss, and opens nothing that has changed. So the rules are about [programs](crate::callers::program), which include
//! the shell. Below, "older" means that the program or handle existed at the time of the loss:
//!
//! | the caller | fails with `EIO` |
//! |---|---|
//! | an older program that had changes in the queue | every change and every sync |
//! | an older service or container in another cgroup | a sync of an inode with lost changes |
//! | any other older program, which may sync on behalf of the first | the same, and a sync of any directory |
//! | a worker of the kernel, as for a loop device | changes and syncs through an older handle of a file with lost changes |
//!
//! A mount that is killed cannot say what it has lost. So it keeps a [marker](super::queue_marker) for its successor.

use super::loss_record::{Loss, LossRecord, Writers};
use super::queue_marker::{ForeignMarker, QueueMarker};
use super::refused::RefusedProcesses;
use crate::callers::process::{Process, Ticks};
use crate::callers::program::Program;
use crate::kernel_cache::expiring::Expiring;
use crate::kernel_cache::inodes::KernelInodes;
use futures_util::future::BoxFuture;
use keelfs_base::proc;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::{Harm, Ino};
use keelfs_proxy::{Client, Programs};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this time, the program of a thread is read again. Reading it takes longer than a queued change.
const FRESH_TIME: Duration = Duration::from_secs(1);
/// How long the program of a thread is remembered, for a change that waits to be queued.
const KEPT_TIME: Duration = Duration::from_secs(30);
/// How long `/proc` may take. A process in `execve` blocks it, and may itself wait for the request that asks.
pub const IDENTIFY_TIME: Duration = Duration::from_secs(10);
/// How often a sync looks whether an earlier mount has sent its queue.
const EARLIER_POLL: Duration = Duration::from_millis(10);

/// The callers that belong to one remembered program.
#[derive(PartialEq, Eq, Hash)]
struct CallerKey {
    sid: u32,
    /// `None`: the program is the same for all threads with that SID.
    thread: Option<u32>,
}

#[derive(Clone)]
struct KnownProgram {
    program: Arc<Program>,
    read_at: Instant,
}

/// Records who has queued changes and who has lost some, and decides whose changes and syncs fail.
pub struct Losses {
    record: Mutex<LossRecord>,
    marker: QueueMarker,
    /// The earlier mounts at this path that may still run, after a lazy unmount.
    earlier: Mutex<Vec<ForeignMarker>>,
    /// The programs of recent callers.
    programs: Mutex<Expiring<CallerKey, KnownProgram>>,
    queued: Mutex<QueuedWriters>,
    inodes: Arc<KernelInodes>,
    refused: Arc<RefusedProcesses>,
    warnings: Repeated,
}

/// The programs with changes in the queue.
#[derive(Default)]
struct QueuedWriters {
    /// How many changes were ever queued.
    changes: usize,
    /// By the caller's SID. `None`: the caller cannot be identified.
    writers: HashMap<Option<u32>, QueuedWriter>,
}

struct QueuedWriter {
    program: Arc<Program>,
    /// The value of [`QueuedWriters::changes`] after the program's latest change.
    last_change: usize,
}

impl Losses {
    /// The losses of a mount of these nodes at this path, including those of earlier mounts there. `None`: no loss is
    /// possible, because the mount does not write behind, and no earlier mount has left a marker.
    pub fn new(
        nodes: &Client,
        path: &Path,
        writes_behind: bool,
        inodes: Arc<KernelInodes>,
        refused: Arc<RefusedProcesses>,
    ) -> Option<Arc<Losses>> {
        let mut earlier = ForeignMarker::all(path);
        earlier.retain(|marker| marker.cluster().is_some_and(|cluster| nodes.continues(cluster)));
        if earlier.is_empty() && !writes_behind {
            return None;
        }
        let losses = Losses {
            record: Mutex::default(),
            marker: QueueMarker::create(nodes.cluster().as_u128(), path),
            earlier: Mutex::new(earlier),
            programs: Mutex::default(),
            queued: Mutex::default(),
            inodes,
            refused,
            warnings: Repeated::default(),
        };
        losses.follow_earlier();
        Some(Arc::new(losses))
    }

    /// Take over what earlier mounts have lost. Returns who has changes in the queues of those that still run.
    fn follow_earlier(&self) -> Vec<Writers> {
        let mut queued = Vec::new();
        self.earlier.lock().retain(|marker| {
            let is_running = marker.is_locked();
            let mut record = self.record.lock();
            let writers = marker.read().map(|text| record.inherit(&text)).unwrap_or_default();
            if is_running {
                queued.push(writers);
            } else {
                record.add_kill(writers);
                self.marker.write(&*record);
                marker.remove();
            }
            is_running
        });
        queued
    }

    /// Wait until no earlier mount has changes of this thread's program in its queue.
    async fn await_earlier(&self, thread: u32) {
        if self.earlier.lock().is_empty() {
            return;
        }
        let program = self.program_of(thread).await;
        let includes_program = |writers: &Writers| program.sids().any(|sid| writers.includes(sid));
        while self.follow_earlier().iter().any(includes_program) {
            tokio::time::sleep(EARLIER_POLL).await;
        }
    }

    /// Whether a sync by this thread must fail, even if its own program has lost nothing. The caller limits the wait.
    pub async fn fails_sync(&self, thread: u32, ino: Ino, is_directory: bool) -> bool {
        self.await_earlier(thread).await;
        self.refuses(thread, |loss, program| loss.fails_sync(program, ino, is_directory)).await
    }

    /// Whether this thread is a worker of the kernel, and its handle was `opened` before changes of the inode were
    /// lost.
    pub async fn fails_worker(&self, thread: u32, ino: Ino, opened: impl Fn() -> Option<Ticks>) -> bool {
        let is_older = |loss: &Loss| loss.has_changed(ino) && opened().is_some_and(|opened| opened <= loss.at);
        let has_older_handle = self.record.lock().losses.iter().any(is_older);
        has_older_handle && self.program_of(thread).await.is_kernel_worker()
    }

    /// Whether any loss `concerns` the program of this thread. If so, the refusal is recorded and logged.
    async fn refuses(&self, thread: u32, concerns: impl Fn(&Loss, &Program) -> bool) -> bool {
        let program = self.program_of(thread).await;
        self.follow_earlier();
        if !self.record.lock().losses.iter().any(|loss| concerns(loss, &program)) {
            return false;
        }
        let why = match program.first_process() {
            Some(first) => {
                self.refused.note(first.pid, Harm::LostChanges);
                "it or its shell began before changes were lost; restart the service, or log in again"
            }
            None => {
                "changes were lost, and /proc does not show whose process it is; run `keelfs umount`, and mount again"
            }
        };
        self.warnings.warn("refused", format!("process {thread} gets EIO, because {why}"));
        true
    }

    /// The first process of each program that has lost changes, and still runs. Blocks as [`Process::read`] does.
    pub fn hit_processes(&self) -> Vec<Process> {
        self.follow_earlier();
        let losses: Vec<Loss> =
            self.record.lock().losses.iter().filter(|loss| !loss.have_writers_ended).cloned().collect();
        let mut hit = Vec::new();
        for loss in losses {
            let writers = running_writers(&loss);
            if writers.is_empty() {
                self.note_writers_ended(&loss);
            }
            hit.extend(writers);
        }
        hit
    }

    fn note_writers_ended(&self, loss: &Loss) {
        for known in &mut self.record.lock().losses {
            if known.at == loss.at && known.writers == loss.writers {
                known.have_writers_ended = true;
            }
        }
    }

    /// The program of this thread, as it was last read.
    fn known_program(&self, thread: u32) -> Option<KnownProgram> {
        let sid = proc::sid_of(thread);
        let programs = self.programs.lock();
        let of_sid = programs.get(&CallerKey { sid, thread: None });
        let of_thread = programs.get(&CallerKey { sid, thread: Some(thread) });
        [of_sid, of_thread].into_iter().flatten().max_by_key(|known| known.read_at).cloned()
    }

    /// The program of this thread. If `/proc` takes too long, the caller counts as unidentified.
    async fn program_of(&self, thread: u32) -> Arc<Program> {
        if let Some(known) = self.known_program(thread)
            && known.read_at.elapsed() < FRESH_TIME
        {
            return known.program;
        }

        let reading = tokio::task::spawn_blocking(move || Program::of_thread(thread));
        let Ok(Ok(program)) = tokio::time::timeout(IDENTIFY_TIME, reading).await else { return Arc::default() };
        let key = match program.sid_with_leader() {
            Some(sid) => CallerKey { sid, thread: None },
            None => CallerKey { sid: proc::sid_of(thread), thread: Some(thread) },
        };
        let program = Arc::new(program);
        let now = Instant::now();
        self.programs.lock().insert(key, KnownProgram { program: program.clone(), read_at: now }, now + KEPT_TIME);
        program
    }

    fn store_writers(&self, queued: &QueuedWriters) {
        let mut record = self.record.lock();
        record.writers = Writers::of(queued.writers.values().map(|writer| &*writer.program));
        self.marker.write(&*record);
    }
}

/// The first process of each program that the loss names. Blocks as [`Process::read`] does.
fn running_writers(loss: &Loss) -> Vec<Process> {
    // The SID 0 stands for unknown ones.
    let is_named = |sid| sid != 0 && loss.writers.sids.contains(&sid);
    let members = proc::processes().filter(|pid| is_named(proc::sid_of(*pid))).filter_map(Process::read);
    let mut writers = Vec::new();
    for member in members.filter(|member| !member.is_zombie) {
        let program = Program::of_thread(member.pid);
        if let Some(first) = program.first_process()
            && loss.may_have_hit(&program)
        {
            writers.push(if first.is_zombie { member } else { first.clone() });
        }
    }
    writers
}

impl Programs for Losses {
    fn note_queued(&self, thread: u32) {
        let program = self.known_program(thread).map(|known| known.program).unwrap_or_default();
        let sid = program.sids().next();
        let mut queued = self.queued.lock();
        queued.changes += 1;
        let last_change = queued.changes;
        if let Some(writer) = queued.writers.get_mut(&sid) {
            writer.last_change = last_change;
        } else {
            queued.writers.insert(sid, QueuedWriter { program, last_change });
            self.store_writers(&queued);
        }
    }

    fn note_durable(&self) {
        self.note_durable_except(0);
    }

    fn note_durable_except(&self, latest: usize) {
        let mut queued = self.queued.lock();
        let writers_before = queued.writers.len();
        let last_durable = queued.changes.saturating_sub(latest);
        queued.writers.retain(|_, writer| writer.last_change > last_durable);
        if queued.writers.len() < writers_before {
            self.store_writers(&queued);
        }
    }

    fn note_lost(&self, changed: &[Ino], borrowed: &[Ino]) {
        for ino in borrowed {
            self.inodes.with(*ino, |inode| inode.note_lost_changes());
        }
        self.queued.lock().writers.clear();
        let mut record = self.record.lock();
        let writers = std::mem::take(&mut record.writers);
        record.add(Loss::new(Ticks::now(), writers, Some(changed.iter().copied().collect())));
        self.marker.write(&*record);
    }

    fn note_closed(&self) {
        if self.record.lock().losses.is_empty() {
            self.marker.remove();
        }
    }

    fn has_lost(&self, thread: u32) -> BoxFuture<'_, bool> {
        Box::pin(self.refuses(thread, Loss::may_have_hit))
    }
}
