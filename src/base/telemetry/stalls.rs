//! Finds work that blocks the thread on which all tasks of a node or a mount run. Such work also delays heartbeats.
//!
//! A late wake-up of [`measure`] alone proves no defect in keelfs, because a busy machine causes it too. So a warning
//! is logged in only two cases:
//!
//! * The thread has used much processor time while `measure` was waiting to run.
//! * The thread is about to wait for a disk ([`before_disk`]).
//!
//! The tests search the log messages for these warnings.

use crate::timing::LEASE_TIME;
use rustix::time::{ClockId, clock_gettime};
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The words with which both warnings begin.
pub const REPORT: &str = "the thread of all tasks";
const INTERVAL: Duration = Duration::from_millis(100);
/// The most processor time that the thread may use while another task is waiting to run. It is well below the time of a
/// lease, because a lease can run out while the task that extends it is waiting.
const COMPUTED_MAX: Duration = LEASE_TIME.checked_div(2).unwrap();

static LONGEST_MICROS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static RUNS_TASKS: Cell<bool> = const { Cell::new(false) };
}

/// The thread that runs the tasks can change: tokio's `block_in_place` hands them to another thread.
pub fn set_runs_tasks(runs_tasks: bool) {
    RUNS_TASKS.set(runs_tasks);
}

/// Call this before anything that may wait for a disk. In a debug build, it logs a warning if the current thread runs
/// the tasks.
pub fn before_disk() {
    if cfg!(debug_assertions) && RUNS_TASKS.get() {
        tracing::warn!("{REPORT} waits for the disk:\n{}", Backtrace::force_capture());
    }
}

/// Measure, for ever, how long a task that is due must wait for the thread.
pub async fn measure() {
    loop {
        // The tasks may have moved to another thread since the last round.
        set_runs_tasks(true);
        let due = Instant::now() + INTERVAL;
        let thread_before = std::thread::current().id();
        let computed_before = processor_time();
        tokio::time::sleep_until(due.into()).await;

        let late = due.elapsed();
        LONGEST_MICROS.fetch_max(late.as_micros() as u64, Relaxed);

        // During the sleep, the thread can have used at most `INTERVAL` of processor time. It has used the rest while
        // this task was waiting.
        let computed_while_due = processor_time().saturating_sub(computed_before + INTERVAL);
        // Each thread has its own processor time.
        if computed_while_due > COMPUTED_MAX && thread_before == std::thread::current().id() {
            tracing::warn!("{REPORT} has computed for {computed_while_due:.0?} without a break");
        }
    }
}

fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The longest time for which a task had to wait for the thread.
pub fn longest() -> Duration {
    Duration::from_micros(LONGEST_MICROS.load(Relaxed))
}
