//! Finds work that holds the thread which runs all tasks of a node or a mount, and so its heartbeats.
//!
//! A task measures how late it wakes up. A busy machine makes it late too. So only two things are reported as defects,
//! for which the tests search the logs: processor time that the thread has used meanwhile, and a call to the disk.

use crate::timing::LEASE_TIME;
use rustix::time::{ClockId, clock_gettime};
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How the report of a defect begins.
pub const REPORT: &str = "the thread of all tasks";
const INTERVAL: Duration = Duration::from_millis(100);
const COMPUTED_MAX: Duration = LEASE_TIME.checked_div(2).unwrap();

static LONGEST_MICROS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static RUNS_TASKS: Cell<bool> = const { Cell::new(false) };
}

/// This thread runs the tasks from now on, or hands them to another one.
pub fn set_runs_tasks(runs_tasks: bool) {
    RUNS_TASKS.set(runs_tasks);
}

/// Call this before anything that may wait for a disk.
pub fn before_disk() {
    if cfg!(debug_assertions) && RUNS_TASKS.get() {
        tracing::warn!("{REPORT} waits for the disk:\n{}", Backtrace::force_capture());
    }
}

/// The task that measures.
pub async fn measure() {
    let computed = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    loop {
        set_runs_tasks(true);
        let (due, thread, before) = (Instant::now() + INTERVAL, std::thread::current().id(), computed());
        tokio::time::sleep_until(due.into()).await;
        let late = due.elapsed();
        LONGEST_MICROS.fetch_max(late.as_micros() as u64, Relaxed);
        let held = computed().saturating_sub(before + INTERVAL);
        if held > COMPUTED_MAX && thread == std::thread::current().id() {
            tracing::warn!("{REPORT} has computed for {held:.0?} without a break");
        }
    }
}

/// The longest time for which a task had to wait for the thread.
pub fn longest() -> Duration {
    Duration::from_micros(LONGEST_MICROS.load(Relaxed))
}
