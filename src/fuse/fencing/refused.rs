//! The processes that have lately got an error because they have lost a lock or queued changes. The mount reports them,
//! so that somebody can restart them.

use crate::callers::process::{Process, Ticks};
use keelfs_base::limits::REPORTED_PROGRAMS_MAX;
use keelfs_fs::Harm;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A process that gets no further error for this time counts as recovered, and is no longer reported.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// The latest error of each process, by its id.
#[derive(Default)]
pub struct RefusedProcesses(Mutex<HashMap<u32, Refused>>);

#[derive(Clone, Copy)]
struct Refused {
    /// What the process has lost.
    harm: Harm,
    /// When the error happened, in the unit in which `/proc` shows the start of a process. Linux reuses process ids, so
    /// a process with this id that has started after this time is another process.
    at: Ticks,
    /// When the process counts as recovered.
    until: Instant,
}

impl RefusedProcesses {
    /// Record an error. If there are too many records, the oldest is removed: a script may start thousands of commands
    /// that fail.
    pub fn note(&self, pid: u32, harm: Harm) {
        let mut all = self.0.lock();
        all.insert(pid, Refused { harm, at: Ticks::now(), until: Instant::now() + RECOVERY_TIME });
        if all.len() > REPORTED_PROGRAMS_MAX
            && let Some(oldest) = all.iter().min_by_key(|(_, refused)| refused.until).map(|(pid, _)| *pid)
        {
            all.remove(&oldest);
        }
    }

    /// The processes that still run, and have not recovered. This reads `/proc`, which blocks while one of the
    /// processes is in `execve`.
    pub fn processes(&self) -> Vec<(Process, Harm)> {
        self.0.lock().retain(|_, refused| refused.until > Instant::now());

        // Work on a copy, so that the mutex is free while `/proc` blocks.
        let all = self.0.lock().clone();
        let mut running = Vec::new();
        for (pid, refused) in all {
            if let Some(process) = Process::still_running(pid, refused.at) {
                running.push((process, refused.harm));
            }
        }
        running
    }
}
