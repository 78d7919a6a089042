//! The program for which a mount sends a command. Once it is killed, another one may get its lock, so the command must
//! not be sent any more.

use keelfs_base::timing::CALLER_ALIVE_TIME;
use std::time::Instant;

tokio::task_local! {
    static CALLER: Caller;
    static IS_GONE: Box<dyn Fn() -> bool + Send>;
}

#[derive(Clone, Copy)]
pub struct Caller {
    pub thread: u32,
    pub arrived: Instant,
    pub is_killed: fn(u32) -> bool,
}

impl Caller {
    /// The commands of `work` are those of this caller.
    pub fn waits_for<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, work)
    }

    /// For commands for which no thread waits: `is_gone` is asked before each try.
    pub fn until<F: Future>(is_gone: impl Fn() -> bool + Send + 'static, work: F) -> impl Future<Output = F::Output> {
        IS_GONE.scope(Box::new(is_gone), work)
    }
}

pub fn is_gone() -> bool {
    if let Ok(is_gone) = IS_GONE.try_with(|is_gone| is_gone()) {
        return is_gone;
    }
    CALLER.try_with(|caller| caller.arrived.elapsed() > CALLER_ALIVE_TIME && (caller.is_killed)(caller.thread))
        == Ok(true)
}

/// `None`: no thread waits for the command.
pub fn thread() -> Option<u32> {
    CALLER.try_with(|caller| caller.thread).ok()
}
