//! Finds the program of a calling thread in `/proc`, and remembers it for the thread's next changes.
//!
//! With write-behind, a change returns while it is still in the mount's queue. If the queue is lost, the mount
//! [refuses the programs](super) that had changes in it. A request names only its thread, so the mount must look up the
//! thread's [*program*](crate::callers::program): a whole login, service or container. A program is identified by the
//! *SIDs* of its processes, the ids that setsid(2) assigns.

use super::records::{CallerKey, KnownProgram, Losses};
use crate::callers::program::Program;
use keelfs_base::proc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Reading a thread's program from `/proc` takes longer than queueing a change. So the result is reused for this time.
const FRESH_TIME: Duration = Duration::from_secs(1);
/// How long a thread's program stays in memory. Each change needs the program twice: for the check whether the program
/// has lost changes, and again when the change enters the queue. The second use may come long after [`FRESH_TIME`], and
/// cannot wait for `/proc`.
const KEPT_TIME: Duration = Duration::from_secs(30);
/// The time limit for reading `/proc`. A read blocks while the process concerned is in `execve`, and that `execve` may
/// wait for the very request that reads. Only the limit ends such a deadlock.
pub const IDENTIFY_TIME: Duration = Duration::from_secs(10);

impl Losses {
    /// The program of this thread, if it is remembered: for all threads with its SID, or for this thread alone. If both
    /// records exist, the newer one counts.
    pub(super) fn known_program(&self, thread: u32) -> Option<KnownProgram> {
        let sid = proc::sid_of(thread);
        let programs = self.programs.lock();
        let of_sid = programs.get(&CallerKey::AllThreads { sid });
        let of_thread = programs.get(&CallerKey::OneThread { sid, thread });
        [of_sid, of_thread].into_iter().flatten().max_by_key(|known| known.read_at).cloned()
    }

    /// The program of this thread. If `/proc` takes too long, the caller counts as unidentified.
    pub(super) async fn program_of(&self, thread: u32) -> Arc<Program> {
        if let Some(known) = self.known_program(thread)
            && known.read_at.elapsed() < FRESH_TIME
        {
            return known.program;
        }

        let reading = tokio::task::spawn_blocking(move || Program::of_thread(thread));
        let Ok(Ok(program)) = tokio::time::timeout(IDENTIFY_TIME, reading).await else { return Arc::default() };
        let key = key_for(&program, thread);
        let program = Arc::new(program);
        let now = Instant::now();
        self.programs.lock().insert(key, KnownProgram { program: program.clone(), read_at: now }, now + KEPT_TIME);
        program
    }
}

/// The key under which this thread's program is remembered. It stands for all threads that must have the same program.
fn key_for(program: &Program, thread: u32) -> CallerKey {
    match program.sid_with_leader() {
        // The program was found through the *leader* of the SID, the process that has called `setsid`.
        Some(sid) => CallerKey::AllThreads { sid },
        // The leader has ended, so the program was found through the thread's own ancestors.
        None => CallerKey::OneThread { sid: proc::sid_of(thread), thread },
    }
}
