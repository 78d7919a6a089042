//! What the guard of `keelfs lock` knows about the user's command.
//!
//! The *holder* is `keelfs lock`, the guard's parent. An *orphan* is a process of the command whose parent has ended. A
//! *sid* is the id of a process session, and [`daemons`](super::daemons) explains the three sets of sids.

use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs::File;

/// What the guard knows about its command.
#[derive(Default)]
pub(super) struct Guard {
    pub(super) holder_pid: i32,
    pub(super) holders_group: i32,
    /// The pid of the command's first process, which the guard has started.
    pub(super) first_process: i32,
    /// The exit code of the first process, as a shell reports it. `None`: that process still runs.
    pub(super) exit_code: Option<i32>,
    pub(super) daemon_sids: BTreeSet<i32>,
    /// The sids that looked like those of daemons in the latest search. They count as such if the next search agrees.
    pub(super) candidate_sids: BTreeSet<i32>,
    /// The sids that the command's processes had when the command last got a signal, or was ended by one. Orphans with
    /// these sids do not become daemons.
    pub(super) kept_sids: BTreeSet<i32>,
    /// The lock is lost. From then on, no orphan becomes a daemon.
    pub(super) is_lost: bool,
    /// Each round of [`Guard::run`] sends `SIGKILL` to all processes of the command.
    pub(super) is_killing: bool,
    pub(super) end_request: Option<EndRequest>,
    /// The controlling terminal, if there is one.
    pub(super) terminal: Option<File>,
    /// The process group to which the guard has given the terminal, in place of the holder's group.
    pub(super) group_given_terminal: Option<i32>,
    /// The terminal has stopped the holder's group, as by Ctrl-Z. Some programs then stop themselves with `SIGSTOP`.
    pub(super) was_suspended: bool,
}

/// A signal that has asked the command to end. Each orphan of the command must get it too, but only once.
pub(super) struct EndRequest {
    pub(super) signal: Signal,
    /// The processes that have got the signal.
    pub(super) told: BTreeSet<i32>,
}
