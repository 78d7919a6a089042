//! Finds work that blocks the thread on which all tasks of a node or a mount run. Such work also delays heartbeats.
//!
//! A task sleeps for 100 ms at a time, and measures how late it wakes up. Being late is no defect in itself, because a
//! busy machine makes the task late too. So only two things are logged as defects, for which the tests search the logs:
//! the thread has used much processor time while the task waited, or the thread has called the disk.

use crate::timing::LEASE_TIME;
use rustix::time::{ClockId, clock_gettime};
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How the report of a defect begins.
pub const REPORT: &str = "the thread of all tasks";
const INTERVAL: Duration = Duration::from_millis(100);
/// The most processor time that the thread may use without a break.
const COMPUTED_MAX: Duration = LEASE_TIME.checked_div(2).unwrap();

/// See [`longest`].
static LONGEST_MICROS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Whether this thread is the one that runs the tasks.
    static RUNS_TASKS: Cell<bool> = const { Cell::new(false) };
}

/// Declare that this thread runs the tasks from now on, or with `false`, that it hands them to another thread.
pub fn set_runs_tasks(runs_tasks: bool) {
    RUNS_TASKS.set(runs_tasks);
}

/// Call this before anything that may wait for a disk. In a debug build, it logs a defect if this thread runs the
/// tasks.
pub fn before_disk() {
    if cfg!(debug_assertions) && RUNS_TASKS.get() {
        tracing::warn!("{REPORT} waits for the disk:\n{}", Backtrace::force_capture());
    }
}

/// The task that measures.
pub async fn measure() {
    loop {
        set_runs_tasks(true);
        let due = Instant::now() + INTERVAL;
        let thread = std::thread::current().id();
        let computed_before = processor_time();
        tokio::time::sleep_until(due.into()).await;

        let late = due.elapsed();
        LONGEST_MICROS.fetch_max(late.as_micros() as u64, Relaxed);

        // Processor time beyond the length of the sleep was used while this task was due. If the task has moved to
        // another thread, the two times cannot be compared.
        let held = processor_time().saturating_sub(computed_before + INTERVAL);
        if held > COMPUTED_MAX && thread == std::thread::current().id() {
            tracing::warn!("{REPORT} has computed for {held:.0?} without a break");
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
