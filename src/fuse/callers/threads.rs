//! Whether a thread has left a short section of the kernel in which it cannot sleep.
//!
//! The kernel does not report that. But `/proc` shows whether the thread has slept or run since.

use super::proc;
use std::time::Duration;

/// Such a section takes microseconds. But the kernel counts processor time in ticks of up to 4 ms.
const RUN_TIME: Duration = Duration::from_millis(5);

/// A thread that runs, or waits for a processor.
pub struct Awake {
    tid: u32,
    sleeps: u64,
    /// Zero: the kernel does not count it.
    pub run_time: Duration,
}

impl Awake {
    /// `None`: the thread sleeps, has ended, or is hidden from this process.
    pub fn of(tid: u32) -> Option<Awake> {
        let status = proc::status(tid)?;
        let field = |key| proc::field(&status, key);
        if !field("State:")?.starts_with('R') {
            return None;
        }
        let sleeps = field("voluntary_ctxt_switches:")?.parse().ok()?;
        Some(Awake { tid, sleeps, run_time: run_time(tid) })
    }

    /// Whether the thread has neither slept nor run since this value was read.
    pub fn is_stalled(&self) -> bool {
        Awake::of(self.tid).is_some_and(|now| now.sleeps == self.sleeps && now.run_time < self.run_time + RUN_TIME)
    }
}

/// Whether `/proc` shows the progress of this thread.
pub fn is_visible(tid: u32) -> bool {
    !run_time(tid).is_zero()
}

fn run_time(tid: u32) -> Duration {
    let counts = proc::read(tid, "schedstat").unwrap_or_default();
    Duration::from_nanos(counts.split(' ').next().and_then(|time| time.parse().ok()).unwrap_or(0))
}
