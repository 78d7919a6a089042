//! Which programs may have lost changes that this mount had queued.
//!
//! A rule by descriptors is not enough: in `cp a b && sync DIR && rm a`, `sync` begins after the loss, and opens nothing
//! that has changed. So a program is a [job](Lineage::job), which includes the shell. If a job began before a loss:
//!
//! | the job | fails with `EIO` |
//! |---|---|
//! | has a process session that had changes in the queue | every change and every sync |
//! | any other, which may sync on behalf of that session | a sync of a directory, or of a file with lost changes |
//!
//! A mount that is killed cannot say what it has lost. So it keeps a [note](super::queue_note) for its successor.

use super::queue_note::{ForeignNote, QueueNote};
use crate::abi::lineage::{Lineage, Process, Ticks, calling_sessions, session_of};
use crate::kernel_cache::expiring::Expiring;
use crate::kernel_cache::inodes::KernelInodes;
use futures_util::future::BoxFuture;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::Ino;
use keelfs_volume::Programs;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Beyond so many losses, the oldest ones are merged.
const LOSSES_MAX: usize = 16;
/// Beyond so many process sessions with changes, all sessions count as having some.
const WRITERS_MAX: usize = 256;
/// How long the job of a thread is remembered. Finding it takes longer than a queued change.
const JOB_TIME: Duration = Duration::from_secs(1);
/// How often a sync looks whether an earlier mount has sent its queue.
const EARLIER_POLL: Duration = Duration::from_millis(10);

type Job = Arc<[Process]>;

pub struct Losses {
    known: Mutex<Known>,
    note: QueueNote,
    /// The earlier mounts at this path that may still run, after a lazy unmount.
    earlier: Mutex<Vec<ForeignNote>>,
    /// By thread and process session.
    jobs: Mutex<Expiring<(u32, u32), Job>>,
    inodes: Arc<KernelInodes>,
    warnings: Repeated,
}

/// The content of a note. The next mount may be of a later release.
#[derive(Default, Serialize, Deserialize)]
struct Known {
    /// Oldest first.
    losses: Vec<Loss>,
    /// Who has queued changes since the queue was last empty.
    writers: Writers,
}

#[derive(Serialize, Deserialize)]
struct Loss {
    at: Ticks,
    writers: Writers,
    /// The inodes with lost changes. `None`: any.
    #[serde(skip)]
    inodes: Option<BTreeSet<Ino>>,
}

/// A set of process sessions.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Writers {
    sessions: BTreeSet<u32>,
    includes_all: bool,
}

impl Writers {
    fn is_empty(&self) -> bool {
        self.sessions.is_empty() && !self.includes_all
    }

    fn includes(&self, session: u32) -> bool {
        self.includes_all || self.sessions.contains(&session)
    }

    fn add(&mut self, session: u32) {
        if self.sessions.len() < WRITERS_MAX {
            self.sessions.insert(session);
        } else {
            self.includes_all = true;
        }
    }
}

impl Known {
    fn add(&mut self, loss: Loss) {
        self.losses.push(loss);
        self.losses.sort_by_key(|loss| loss.at);
        if self.losses.len() > LOSSES_MAX {
            let oldest = self.losses.remove(0).writers;
            let merged = &mut self.losses[0];
            merged.inodes = None;
            merged.writers.includes_all |= oldest.includes_all;
            oldest.sessions.into_iter().for_each(|session| merged.writers.add(session));
        }
    }

    /// Take over the losses in the note of an earlier mount. Returns who has changes in its queue.
    fn inherit(&mut self, note: &str) -> Writers {
        let damaged = |_| Known { losses: Vec::new(), writers: Writers { includes_all: true, ..Writers::default() } };
        let Known { mut losses, writers } = serde_json::from_str(note).unwrap_or_else(damaged);
        losses.retain(|new| !self.losses.iter().any(|old| old.at == new.at && old.writers == new.writers));
        losses.into_iter().for_each(|loss| self.add(loss));
        writers
    }

    /// An earlier mount has ended, while these had changes in its queue.
    fn add_kill(&mut self, writers: Writers) {
        if !writers.is_empty() {
            tracing::error!(
                "the previous mount here was killed, and may have lost its last changes; restart the programs that have \
                 made them, and repeat their work"
            );
            // Programs that have started since may already wait for this mount.
            let at = Process::read(std::process::id()).map_or_else(Ticks::now, |own| own.started);
            self.add(Loss { at, writers, inodes: None });
        }
    }
}

impl Losses {
    /// For the mount of this cluster at this path, with the losses of earlier mounts there. `None`: no loss is possible.
    pub fn new(cluster: u128, path: &Path, writes_behind: bool, inodes: Arc<KernelInodes>) -> Option<Arc<Losses>> {
        let earlier = ForeignNote::all(path, Some(cluster));
        if earlier.is_empty() && !writes_behind {
            return None;
        }
        let losses = Losses {
            known: Mutex::default(),
            note: QueueNote::create(cluster, path),
            earlier: Mutex::new(earlier),
            jobs: Mutex::default(),
            inodes,
            warnings: Repeated::default(),
        };
        losses.follow_earlier();
        Some(Arc::new(losses))
    }

    /// Take over what earlier mounts have lost. Returns who has changes in the queues of those that still run.
    fn follow_earlier(&self) -> Vec<Writers> {
        let mut queued = Vec::new();
        self.earlier.lock().retain(|note| {
            let is_running = note.is_locked();
            let mut known = self.known.lock();
            let writers = note.read().map(|text| known.inherit(&text)).unwrap_or_default();
            if is_running {
                queued.push(writers);
            } else {
                known.add_kill(writers);
                self.note.write(&*known);
                note.remove();
            }
            is_running
        });
        queued
    }

    /// Wait until no earlier mount has changes of this thread's job in its queue.
    async fn await_earlier(&self, thread: u32) {
        if self.earlier.lock().is_empty() {
            return;
        }
        let job = self.job_of(thread).await.unwrap_or_default();
        let includes_job = |writers: &Writers| job.iter().any(|process| writers.includes(process.session));
        while self.follow_earlier().iter().any(includes_job) {
            tokio::time::sleep(EARLIER_POLL).await;
        }
    }

    /// Whether a sync by this thread must fail, even if its own job has lost nothing. `None`: that of a directory.
    /// The caller limits the wait.
    pub async fn fails_sync(&self, thread: u32, file: Option<Ino>) -> bool {
        self.await_earlier(thread).await;
        let has_changed = |loss: &Loss, _: &Process| match (&loss.inodes, file) {
            (Some(inodes), Some(file)) => inodes.contains(&file),
            _ => true,
        };
        self.concerns(thread, has_changed).await
    }

    /// Whether a process of this thread's job began before a loss that `matters` to it.
    async fn concerns(&self, thread: u32, matters: impl Fn(&Loss, &Process) -> bool) -> bool {
        self.follow_earlier();
        if self.known.lock().losses.is_empty() {
            return false;
        }
        let Some(job) = self.job_of(thread).await else { return true };
        let concerns_job = |loss: &Loss| job.iter().any(|process| process.started <= loss.at && matters(loss, process));
        let is_concerned = self.known.lock().losses.iter().any(concerns_job);
        if is_concerned {
            let message = format!(
                "process {thread} gets EIO, because it or its shell began before changes were lost; restart the service, \
                 or log in again"
            );
            self.warnings.warn("refused", message);
        }
        is_concerned
    }

    /// `None`: the mount is ending.
    async fn job_of(&self, thread: u32) -> Option<Job> {
        let key = (thread, session_of(thread));
        if let Some(job) = self.jobs.lock().get(&key) {
            return Some(job.clone());
        }
        let job: Job = tokio::task::spawn_blocking(move || Lineage::read(thread).job()).await.ok()?.into();
        self.jobs.lock().insert(key, job.clone(), Instant::now() + JOB_TIME);
        Some(job)
    }
}

impl Programs for Losses {
    fn note_queued(&self, thread: u32) {
        let session = session_of(thread);
        let mut known = self.known.lock();
        if !known.writers.includes(session) {
            calling_sessions(session).for_each(|session| known.writers.add(session));
            self.note.write(&*known);
        }
    }

    fn note_durable(&self) {
        let mut known = self.known.lock();
        if !known.writers.is_empty() {
            known.writers = Writers::default();
            self.note.write(&*known);
        }
    }

    fn note_lost(&self, changed: &[Ino], borrowed: &[Ino]) {
        for ino in borrowed {
            self.inodes.with(*ino, |inode| inode.note_lost_changes());
        }
        let mut known = self.known.lock();
        let writers = std::mem::take(&mut known.writers);
        known.add(Loss { at: Ticks::now(), writers, inodes: Some(changed.iter().copied().collect()) });
        self.note.write(&*known);
    }

    fn note_closed(&self) {
        if self.known.lock().losses.is_empty() {
            self.note.remove();
        }
    }

    fn has_lost(&self, thread: u32) -> BoxFuture<'_, bool> {
        Box::pin(self.concerns(thread, |loss, process| loss.writers.includes(process.session)))
    }
}
