//! A lock request, the outcomes of an attempt to fulfil it, and the durations that several steps share.

use keelfs_fs::{Command, Ino, LockMode, LockOwner, LockRange};
use std::time::Duration;

/// How long a wait for a lock may go on without noticing a signal.
pub(super) const SIGNAL_INTERVAL: Duration = Duration::from_millis(200);
/// The pause between two attempts to get a lock, and between two checks whether a wait on a claimed file has ended.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(5);
/// Time limit of one attempt to release locks or to queue for one.
pub(super) const ATTEMPT_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub struct LockRequest {
    pub ino: Ino,
    pub handle: u64,
    pub owner: LockOwner,
    pub range: LockRange,
    pub mode: LockMode,
    pub pid: u32,
    pub wait: bool,
    /// The mount keeps the lock itself, under its claim of the file. Each attempt sets this anew.
    pub is_claimed: bool,
}

impl LockRequest {
    pub(super) fn command(&self) -> Command {
        let LockRequest { ino, owner, range, mode, pid, wait, .. } = *self;
        Command::Lock { ino, owner, range, mode, pid, wait }
    }

    pub(super) fn cancel(&self) -> Command {
        let LockRequest { ino, owner, range, .. } = *self;
        Command::CancelLock { ino, owner, range }
    }
}

pub(super) enum AttemptOutcome {
    Held,
    /// Cancelled because of a signal. No lock was granted.
    Interrupted,
    /// The lock is neither held nor queued.
    Retry,
}
