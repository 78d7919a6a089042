//! The [grants](super::grants) of a mount, with the kernel's clock and its threads.

use super::grants::{NameGrants, Stage};
use crate::callers::proc;
use crate::callers::threads::{Awake, Progress};
use crate::kernel_cache::times::LATE_TIME;
use keelfs_base::timing::STALLED_THREAD_TIME;
use keelfs_fs::{Attributes, Ino, Name, Object};
use parking_lot::{Mutex, MutexGuard};
use rustix::time::{ClockId, clock_getres, clock_gettime};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the kernel may cache a name. It rounds this up to ticks, which usually take 4 ms.
pub const NAME_TIME: Duration = Duration::from_micros(3900);
/// If two waits fall within this time, the mount caches no names for this time. So waits take at most a few percent of
/// a program's time.
const PAUSE_TIME: Duration = Duration::from_secs(1);
/// How often the mount looks for threads that have processed their reply without another request.
const SWEEP_INTERVAL: Duration = Duration::from_millis(50);
const POLL_PAUSE: Duration = Duration::from_millis(1);

pub struct CachedNames(Mutex<NamesState>);

struct NamesState {
    grants: NameGrants,
    /// The grants for which the next confirmation of changes must wait.
    touched: Vec<u64>,
    last_wait: Option<Duration>,
    paused_until: Duration,
    next_sweep: Duration,
}

/// Drop this only after the reply was sent. Until then its thread sleeps, which would pass for having processed it.
pub struct UnsentNameGrant {
    names: Arc<CachedNames>,
    number: u64,
}

impl CachedNames {
    /// `None`: this process cannot observe its callers.
    pub fn new() -> Option<Arc<CachedNames>> {
        let tick = Duration::try_from(clock_getres(ClockId::MonotonicCoarse)).ok()?;
        // A name is still valid during the tick in which its time ends (`fuse_dentry_revalidate`).
        let ticks = NAME_TIME.as_nanos().div_ceil(tick.as_nanos().max(1)) as u32 + 1;
        let grants = NameGrants::new(tick * ticks);
        let state = NamesState {
            grants,
            touched: Vec::new(),
            last_wait: None,
            paused_until: Duration::ZERO,
            next_sweep: Duration::ZERO,
        };
        proc::is_own().then(|| Arc::new(CachedNames(Mutex::new(state))))
    }

    /// Record that this thread is about to get a name that the kernel may cache. `None`: the kernel may not.
    pub fn grant(
        self: &Arc<Self>,
        parent: Attributes,
        name: &Name,
        directory: Ino,
        tid: u32,
    ) -> Option<UnsentNameGrant> {
        let is_paused = now() < self.0.lock().paused_until;
        if is_paused {
            return None;
        }
        let caller = Progress::of(tid)?;
        self.sweep();
        let number = self.current().grants.add(parent, name.clone(), directory, caller)?;
        Some(UnsentNameGrant { names: self.clone(), number })
    }

    /// This thread waits for the reply to a new request.
    pub fn note_request(&self, tid: u32) {
        self.0.lock().grants.note_request(tid, now());
    }

    /// These objects are about to change. `None`: any, and the lease may have ended.
    pub fn touch(&self, objects: Option<&[Object]>) {
        let NamesState { grants, touched, .. } = &mut *self.current();
        touched.retain(|number| grants.stage(*number).is_some());
        touched.extend(grants.touch(objects));
    }

    /// Wait until the names that were touched since the last call have expired, unless a thread stalls.
    pub async fn touched_expired(self: Arc<Self>) {
        let mut numbers = std::mem::take(&mut self.0.lock().touched);
        numbers.retain(|number| self.stage(*number).is_some());
        // After a timeout, the paths through these names wait instead.
        let _ = timeout(STALLED_THREAD_TIME, self.all_expired(numbers)).await;
    }

    /// Wait until the kernel uses no outdated name in this parent.
    pub async fn outdated_expired(&self, parent: &Attributes, has_lease: bool) {
        let numbers = self.current().grants.outdated(parent, has_lease);
        self.all_expired(numbers).await;
    }

    /// Wait until the kernel uses no name of this directory without asking.
    pub async fn directory_expired(&self, directory: Ino) {
        let numbers = self.current().grants.of_directory(directory);
        self.all_expired(numbers).await;
    }

    /// Wait until the names of these grants have expired.
    async fn all_expired(&self, numbers: Vec<u64>) {
        if !numbers.is_empty() {
            self.note_wait();
        }
        for number in numbers {
            // Boxed: most requests do not need this future.
            Box::pin(self.expired(number)).await;
        }
    }

    fn note_wait(&self) {
        let mut state = self.0.lock();
        if state.last_wait.is_some_and(|last| now() < last + PAUSE_TIME) {
            state.paused_until = now() + PAUSE_TIME;
        }
        state.last_wait = Some(now());
    }

    async fn expired(&self, number: u64) {
        let mut awake = None;
        while let Some(stage) = self.stage(number) {
            if let Stage::Sent { caller } = stage {
                awake = awake.or_else(|| Awake::of(caller.tid));
                if !awake.as_ref().is_some_and(Awake::may_be_stalled) || caller.has_processed_reply(LATE_TIME) {
                    self.0.lock().grants.note_processed(number, now());
                }
            }
            sleep(POLL_PAUSE).await;
        }
    }

    fn stage(&self, number: u64) -> Option<Stage> {
        self.current().grants.stage(number)
    }

    fn sweep(&self) {
        let mut state = self.0.lock();
        if now() < state.next_sweep {
            return;
        }
        state.next_sweep = now() + SWEEP_INTERVAL;
        let unprocessed = state.grants.unprocessed();
        drop(state);
        for (number, caller) in unprocessed {
            if caller.has_processed_reply(LATE_TIME) {
                self.0.lock().grants.note_processed(number, now());
            }
        }
    }

    /// The state without the names that have expired. Ticks can be late, and only the coarse clock follows them.
    fn current(&self) -> MutexGuard<'_, NamesState> {
        let mut state = self.0.lock();
        state.grants.expire(read_clock(ClockId::MonotonicCoarse));
        state
    }
}

impl UnsentNameGrant {
    pub fn withdraw(self) {
        self.names.0.lock().grants.withdraw(self.number);
    }
}

impl Drop for UnsentNameGrant {
    fn drop(&mut self) {
        self.names.0.lock().grants.note_sent(self.number);
    }
}

fn now() -> Duration {
    read_clock(ClockId::Monotonic)
}

fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}
