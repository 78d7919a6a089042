//! Finds work that blocks the thread on which all tasks of a node or a mount run. Such work also delays heartbeats.
//!
//! The task [`measure`] sleeps for 100 ms at a time, and records how late it wakes up. A late wake-up alone proves no
//! defect in keelfs, because a busy machine causes it too. So a warning is logged in only two cases:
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

/// The longest delay that [`measure`] has seen, in microseconds.
static LONGEST_MICROS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Whether this thread is the one that runs the tasks.
    static RUNS_TASKS: Cell<bool> = const { Cell::new(false) };
}

/// Declare whether the current thread runs the tasks. That can change: before a thread begins slow work with tokio's
/// `block_in_place`, it hands the tasks to another thread.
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
        // The tasks may have moved to another thread since the last round. The thread that runs this task has them now.
        set_runs_tasks(true);
        let due = Instant::now() + INTERVAL;
        let thread_before = std::thread::current().id();
        let computed_before = processor_time();
        tokio::time::sleep_until(due.into()).await;

        let late = due.elapsed();
        LONGEST_MICROS.fetch_max(late.as_micros() as u64, Relaxed);

        // Since `computed_before` was read, this task has slept for `INTERVAL`, and has then waited for the thread.
        // During the sleep, the thread can have used at most `INTERVAL` of processor time. It has used the rest while
        // this task was waiting.
        let computed_while_due = processor_time().saturating_sub(computed_before + INTERVAL);
        // Each thread has its own processor time. If this task has moved to another thread, the difference is useless.
        if computed_while_due > COMPUTED_MAX && thread_before == std::thread::current().id() {
            tracing::warn!("{REPORT} has computed for {computed_while_due:.0?} without a break");
        }
    }
}

/// The processor time that this thread has used.
fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The longest time for which a task had to wait for the thread.
pub fn longest() -> Duration {
    Duration::from_micros(LONGEST_MICROS.load(Relaxed))
}
