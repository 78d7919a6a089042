//! What the guard knows about its command. [`daemons`](super::daemons) explains the sets of sids.

use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs::File;

#[derive(Default)]
pub(super) struct Guard {
    pub(super) holder_pid: i32,
    pub(super) holders_group: i32,
    pub(super) first_process: i32,
    /// That of the first process, as a shell reports it. `None`: that process still runs.
    pub(super) exit_code: Option<i32>,
    pub(super) daemon_sids: BTreeSet<i32>,
    pub(super) candidate_sids: BTreeSet<i32>,
    pub(super) kept_sids: BTreeSet<i32>,
    /// Once the lock is lost, no orphan becomes a daemon.
    pub(super) is_lost: bool,
    /// Each round of [`Guard::run`] sends `SIGKILL` to all processes of the command.
    pub(super) is_killing: bool,
    pub(super) end_request: Option<EndRequest>,
    pub(super) terminal: Option<File>,
    pub(super) group_given_terminal: Option<i32>,
    /// The terminal has stopped the holder's group, as by Ctrl-Z. Some programs then stop themselves with `SIGSTOP`, so
    /// the guard must not take that signal for a deliberate `kill -STOP`.
    pub(super) was_suspended: bool,
}

/// A signal that has asked the command to end. Each orphan of the command must get it too, but only once.
pub(super) struct EndRequest {
    pub(super) signal: Signal,
    /// The processes that have got the signal.
    pub(super) told: BTreeSet<i32>,
}
