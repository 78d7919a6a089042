//! The processes that have lately got an error because of a lost lock or lost changes. The mount reports them, so that
//! somebody can restart them.

use crate::callers::process::{Process, Ticks};
use keelfs_base::limits::REPORTED_PROGRAMS_MAX;
use keelfs_fs::Harm;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A process that gets no further error for this time is no longer reported.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// The latest error of each process, by its id.
#[derive(Default)]
pub struct RefusedProcesses(Mutex<HashMap<u32, Refused>>);

#[derive(Clone, Copy)]
struct Refused {
    harm: Harm,
    /// When the error happened. A process that has started later has only reused the id.
    at: Ticks,
    until: Instant,
}

impl RefusedProcesses {
    /// The records are limited, because a script may start thousands of commands that fail.
    pub fn note(&self, pid: u32, harm: Harm) {
        let mut all = self.0.lock();
        all.insert(pid, Refused { harm, at: Ticks::now(), until: Instant::now() + RECOVERY_TIME });
        if all.len() > REPORTED_PROGRAMS_MAX
            && let Some(oldest) = all.iter().min_by_key(|(_, refused)| refused.until).map(|(pid, _)| *pid)
        {
            all.remove(&oldest);
        }
    }

    /// Blocks while one of the processes is in `execve`.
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
