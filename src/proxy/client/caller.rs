//! The program for which a mount sends a command.
//!
//! A command must not be sent again after its program was killed. Otherwise this could happen:
//!
//! 1. Program A holds a lock, and writes. The write reaches no node, so the client keeps trying.
//! 2. A is killed. Program B gets the lock, and writes.
//! 3. The client's next try succeeds, and A's write overwrites B's data.
//!
//! So the front end names the caller in a task-local variable. Before each try, the client checks that this caller is
//! alive.

use keelfs_base::timing::CALLER_ALIVE_TIME;
use std::time::Instant;

tokio::task_local! {
    static CALLER: Caller;
    /// If both are set, this test decides.
    static IS_GONE: Box<dyn Fn() -> bool + Send>;
}

/// The thread that waits for the commands of one request of the kernel.
#[derive(Clone, Copy)]
pub struct Caller {
    pub thread: u32,
    /// When the request arrived at the front end.
    pub arrived: Instant,
    pub is_killed: fn(u32) -> bool,
}

impl Caller {
    /// Run `work`, whose commands are sent on behalf of this caller.
    pub fn waits_for<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, work)
    }

    /// Run `work`, whose commands have no waiting thread, as when the pages of a mapped file are written back. They are
    /// sent only until `is_gone` returns `true`.
    pub fn until<F: Future>(is_gone: impl Fn() -> bool + Send + 'static, work: F) -> impl Future<Output = F::Output> {
        IS_GONE.scope(Box::new(is_gone), work)
    }

    fn was_killed(&self) -> bool {
        // Asking the kernel takes time, so the caller of a recent request counts as alive.
        self.arrived.elapsed() > CALLER_ALIVE_TIME && (self.is_killed)(self.thread)
    }
}

/// Whether the commands of the current task must no longer be sent.
pub fn is_gone() -> bool {
    if let Ok(is_gone) = IS_GONE.try_with(|is_gone| is_gone()) {
        return is_gone;
    }
    CALLER.try_with(Caller::was_killed).unwrap_or(false)
}

/// The thread that waits for the commands of the current task.
pub fn thread() -> Option<u32> {
    CALLER.try_with(|caller| caller.thread).ok()
}
