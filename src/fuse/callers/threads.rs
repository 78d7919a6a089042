//! Whether a thread has left a short section of the kernel in which it cannot sleep.
//!
//! The kernel does not report that. But `/proc` shows whether the thread has slept or run since.

use super::proc;
use procfs_core::process::Schedstat;
use std::time::Duration;

/// Such a section takes microseconds. This is also the least that a limit of processor time grants in each period.
const SECTION_TIME: Duration = Duration::from_millis(1);
/// While a thread runs, the kernel counts its time only in ticks of up to 4 ms.
const RUN_TIME: Duration = SECTION_TIME.saturating_add(Duration::from_millis(4));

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
        Some(Awake { tid, sleeps, run_time: Progress::of(tid).unwrap_or_default().run_time })
    }

    /// Whether the thread has neither slept nor run since this value was read.
    pub fn is_stalled(&self) -> bool {
        Awake::of(self.tid).is_some_and(|now| now.sleeps == self.sleeps && now.run_time < self.run_time + RUN_TIME)
    }
}

/// How much a thread has run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub tid: u32,
    run_time: Duration,
    /// How often the thread has got a processor.
    turns: u64,
}

impl Progress {
    /// `None`: the thread has ended, or `/proc` does not show its progress.
    pub fn of(tid: u32) -> Option<Progress> {
        let counts: Schedstat = proc::parse(tid, "schedstat")?;
        let run_time = Duration::from_nanos(counts.sum_exec_runtime);
        (!run_time.is_zero()).then_some(Progress { tid, run_time, turns: counts.pcount })
    }

    /// This value was read while the thread waited for a reply, which has been sent since. Returns whether the thread has
    /// processed that reply.
    pub fn has_processed_reply(self) -> bool {
        Progress::of(self.tid).is_some_and(|now| now.has_run_since(self)) || Awake::of(self.tid).is_none()
    }

    fn has_run_since(self, waiting: Progress) -> bool {
        // The time of a thread that waits is exact. But without a new turn, the thread may not have begun to wait yet.
        let needed = if self.turns > waiting.turns { SECTION_TIME } else { RUN_TIME };
        self.run_time >= waiting.run_time + needed
    }
}

#[cfg(test)]
impl Progress {
    pub fn of_model(tid: u32) -> Progress {
        Progress { tid, ..Progress::default() }
    }
}
