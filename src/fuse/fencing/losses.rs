//! Which programs may have lost changes that this mount had queued.
//!
//! With write-behind, a change returns before the cluster has it. If the mount's session then ends, the change is lost,
//! and its program must get errors instead of building on it.
//!
//! It is not enough to fail the descriptors through which the lost changes were made. Take the shell command
//! `cp a DIR/b && keelfs sync DIR && rm a`:
//!
//! 1. `cp` queues its changes, and exits with success.
//! 2. The session ends, and `b` is lost.
//! 3. `keelfs sync` starts. It is a new process, and never opens `b`. If it succeeded, `rm` would delete the only copy.
//!
//! So the rules are about whole [programs](crate::callers::program), such as that shell with all its commands. A
//! program is identified by the *SIDs* of its processes, the ids that setsid(2) assigns. Below, "older" means that the
//! program or the open file existed at the time of the loss:
//!
//! | the caller | fails with `EIO` |
//! |---|---|
//! | a *writer*: an older program that had changes in the queue | every change and every sync |
//! | an older service or container in another cgroup than all writers | a sync of an inode with lost changes |
//! | any other older program, as it may sync for a writer | a sync of such an inode, or of any directory |
//! | a worker of the kernel, as for a loop device | changes and syncs through an older open file with lost changes |
//!
//! A mount that is killed cannot say what it has lost. So each mount keeps its writers and losses in a small local
//! file, its [marker](super::queue_marker), and reads the markers of the *earlier mounts* at its path. An earlier mount
//! may even still run and send its queue, after a lazy unmount.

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

/// Reading a thread's program from `/proc` takes longer than queueing a change. So the result is reused for this time.
const FRESH_TIME: Duration = Duration::from_secs(1);
/// How long a thread's program stays in memory. `has_lost` reads the program before a change. `note_queued` needs it
/// again when the change enters the queue, perhaps long after [`FRESH_TIME`], and cannot wait for `/proc`.
const KEPT_TIME: Duration = Duration::from_secs(30);
/// The time limit for reading `/proc`. A read blocks while the process concerned is in `execve`, and that `execve` may
/// wait for the very request that reads. Only the limit ends such a deadlock.
pub const IDENTIFY_TIME: Duration = Duration::from_secs(10);
/// How often a waiting sync checks whether an earlier mount has sent its queue.
const EARLIER_POLL: Duration = Duration::from_millis(10);

/// The key under which a program is remembered: either all threads with one SID, or a single thread.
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
    /// The markers of the earlier mounts that were still running at the last check.
    earlier: Mutex<Vec<ForeignMarker>>,
    /// The programs of recent callers.
    programs: Mutex<Expiring<CallerKey, KnownProgram>>,
    queued: Mutex<QueuedWriters>,
    /// What the mount knows of the inodes in the kernel's cache.
    inodes: Arc<KernelInodes>,
    /// The processes that have got an error, which the mount reports.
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
        // Ignore the mounts of other clusters, unless this cluster was recovered from theirs.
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
        losses.import_earlier_markers();
        Some(Arc::new(losses))
    }

    /// Read the markers of the earlier mounts, and add their losses to this mount's record. Returns the writers with
    /// queued changes, for each earlier mount that still runs.
    fn import_earlier_markers(&self) -> Vec<Writers> {
        let mut still_queued = Vec::new();
        self.earlier.lock().retain(|marker| {
            // A mount holds a lock on its marker while it runs. Test the lock before reading: if the mount has ended,
            // the text is then its final one.
            let is_running = marker.is_locked();
            let mut record = self.record.lock();
            let writers = marker.read().map(|text| record.inherit(&text)).unwrap_or_default();
            if is_running {
                still_queued.push(writers);
            } else {
                // That mount has ended, so whatever it still had in its queue is lost. This mount's marker must have
                // the loss before the old marker is removed.
                record.add_kill(writers);
                self.marker.write(&*record);
                marker.remove();
            }
            is_running
        });
        still_queued
    }

    /// Wait until no earlier mount has changes of this thread's program in its queue.
    async fn await_earlier(&self, thread: u32) {
        if self.earlier.lock().is_empty() {
            return;
        }
        let program = self.program_of(thread).await;
        let includes_program = |writers: &Writers| program.sids().any(|sid| writers.includes(sid));
        loop {
            let still_queued = self.import_earlier_markers();
            if !still_queued.iter().any(includes_program) {
                return;
            }
            tokio::time::sleep(EARLIER_POLL).await;
        }
    }

    /// Whether a sync by this thread must fail because it may be meant for lost changes of another program: the second
    /// and third rule of the module's table. This first waits until the earlier mounts have sent or lost the changes of
    /// the thread's own program. That wait has no time limit, so the caller must set one.
    pub async fn fails_sync(&self, thread: u32, ino: Ino, is_directory: bool) -> bool {
        self.await_earlier(thread).await;
        self.refuses(thread, |loss, program| loss.fails_sync(program, ino, is_directory)).await
    }

    /// Whether a change or sync must fail by the rule for workers of the kernel: the thread is such a worker, and it
    /// uses a file that was opened before changes of the inode were lost. `opened` returns when the file was opened.
    pub async fn fails_worker(&self, thread: u32, ino: Ino, opened: impl Fn() -> Option<Ticks>) -> bool {
        let is_older = |loss: &Loss| loss.has_lost_changes_of(ino) && opened().is_some_and(|opened| opened <= loss.at);
        let has_older_handle = self.record.lock().losses.iter().any(is_older);
        has_older_handle && self.program_of(thread).await.is_kernel_worker()
    }

    /// Whether any loss `concerns` the program of this thread. If so, the refusal is recorded and logged.
    async fn refuses(&self, thread: u32, concerns: impl Fn(&Loss, &Program) -> bool) -> bool {
        let program = self.program_of(thread).await;
        // An earlier mount may have ended or lost changes since the last check.
        self.import_earlier_markers();
        let is_concerned = self.record.lock().losses.iter().any(|loss| concerns(loss, &program));
        if !is_concerned {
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

    /// The running processes that stand for the programs with lost changes, as [`running_writers`] chooses them. A
    /// process may be listed several times. This reads `/proc`, and so may block.
    pub fn hit_processes(&self) -> Vec<Process> {
        self.import_earlier_markers();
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

    /// Mark a loss in the record, so that its writers are not searched for again. `loss` is a copy of that loss.
    fn note_writers_ended(&self, loss: &Loss) {
        for known in &mut self.record.lock().losses {
            if known.at == loss.at && known.writers == loss.writers {
                known.have_writers_ended = true;
            }
        }
    }

    /// The program of this thread, if it is remembered. It may be under both kinds of key; the newer reading counts.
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
        // A thread's program is found through the *leader* of its SID, the process that has called `setsid`. So while
        // the leader runs, the result holds for all threads with the SID. Once the leader has ended, the program is
        // found through the thread's own ancestors, so the result holds only for this thread.
        let key = match program.sid_with_leader() {
            Some(sid) => CallerKey { sid, thread: None },
            None => CallerKey { sid: proc::sid_of(thread), thread: Some(thread) },
        };
        let program = Arc::new(program);
        let now = Instant::now();
        self.programs.lock().insert(key, KnownProgram { program: program.clone(), read_at: now }, now + KEPT_TIME);
        program
    }

    /// Copy the present writers to the record, and the record to the marker.
    fn store_writers(&self, queued: &QueuedWriters) {
        let mut record = self.record.lock();
        record.writers = Writers::of(queued.writers.values().map(|writer| &*writer.program));
        self.marker.write(&*record);
    }
}

/// For each running process of the loss's writers, the process with which its program began. If that first process has
/// exited, the running process stands in for it. This reads `/proc`, and so may block.
fn running_writers(loss: &Loss) -> Vec<Process> {
    // `sid_of` returns 0 if it cannot find out the SID, so 0 identifies no writer.
    let is_writer_sid = |sid| sid != 0 && loss.writers.sids.contains(&sid);
    let members = proc::processes().filter(|pid| is_writer_sid(proc::sid_of(*pid))).filter_map(Process::read);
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

/// The proxy reports here what happens to its queue, and asks before each change whether the caller has lost changes.
impl Programs for Losses {
    fn note_queued(&self, thread: u32) {
        // `has_lost` has read the program before the change. If it is not remembered, the writer is unidentified.
        let program = self.known_program(thread).map(|known| known.program).unwrap_or_default();
        // The first of a program's SIDs is the caller's own.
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

    /// All changes are durable except the `latest` ones. Programs without one of those changes are no longer writers.
    fn note_durable_except(&self, latest: usize) {
        let mut queued = self.queued.lock();
        let writers_before = queued.writers.len();
        let last_durable = queued.changes.saturating_sub(latest);
        queued.writers.retain(|_, writer| writer.last_change > last_durable);
        if queued.writers.len() < writers_before {
            self.store_writers(&queued);
        }
    }

    /// The queue was given up, with changes of the inodes `changed`. `borrowed` are all inodes that were delegated to
    /// this mount.
    fn note_lost(&self, changed: &[Ino], borrowed: &[Ino]) {
        // The mount normally never gives the kernel older attributes than before. But without the lost changes, the
        // cluster's attributes of these inodes may be older, and the kernel must get them.
        for ino in borrowed {
            self.inodes.with(*ino, |inode| inode.note_lost_changes());
        }

        self.queued.lock().writers.clear();
        let mut record = self.record.lock();
        let writers = std::mem::take(&mut record.writers);
        record.add(Loss::new(Ticks::now(), writers, Some(changed.iter().copied().collect())));
        self.marker.write(&*record);
    }

    /// The mount ends with an empty queue. Its marker stays only if it has losses, which the next mount must know.
    fn note_closed(&self) {
        if self.record.lock().losses.is_empty() {
            self.marker.remove();
        }
    }

    /// Whether the thread's program is a writer of any loss: the first rule of the module's table.
    fn has_lost(&self, thread: u32) -> BoxFuture<'_, bool> {
        Box::pin(self.refuses(thread, Loss::may_have_hit))
    }
}
