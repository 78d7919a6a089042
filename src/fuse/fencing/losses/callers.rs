//! Finds the program of a caller in `/proc`, and remembers it for the caller's next changes.

use super::records::{CallerKey, KnownProgram, Losses};
use crate::callers::program::Program;
use keelfs_base::proc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Reading a program from `/proc` takes longer than queueing a change, so the result is reused for this time.
const FRESH_TIME: Duration = Duration::from_secs(1);
/// Each change needs the program again when it enters the queue. That may be long after [`FRESH_TIME`], and cannot wait
/// for `/proc`.
const KEPT_TIME: Duration = Duration::from_secs(30);
/// A read of `/proc` blocks while the process is in `execve`, which may wait for the very request that reads. Only this
/// limit ends such a deadlock.
pub const IDENTIFY_TIME: Duration = Duration::from_secs(10);

impl Losses {
    pub(super) fn known_program(&self, thread: u32) -> Option<KnownProgram> {
        let sid = proc::sid_of(thread);
        let programs = self.programs.lock();
        let of_sid = programs.get(&CallerKey::AllThreads { sid });
        let of_thread = programs.get(&CallerKey::OneThread { sid, thread });
        [of_sid, of_thread].into_iter().flatten().max_by_key(|known| known.read_at).cloned()
    }

    /// If `/proc` takes too long, the caller counts as unidentified.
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

fn key_for(program: &Program, thread: u32) -> CallerKey {
    match program.sid_with_leader() {
        Some(sid) => CallerKey::AllThreads { sid },
        None => CallerKey::OneThread { sid: proc::sid_of(thread), thread },
    }
}
