//! What the guard of `keelfs lock` knows about the user's command.
//!
//! `keelfs lock`, the *holder*, starts the [*guard*](super), which starts the command. The guard waits for all
//! processes of the command, and kills them if the lock is lost. That includes each *orphan*, a process whose parent
//! has ended. The exception is a *daemon*: an orphan that has detached on purpose, into a process session of its own.
//! So the guard knows daemons by their *sid*, the id of that session. [`daemons`](super::daemons) has the rules.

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
    /// The sids of the daemons, for which the guard searches periodically. It neither awaits nor kills these processes.
    pub(super) daemon_sids: BTreeSet<i32>,
    /// The sids that looked like those of daemons in the latest search. They count as such if the next search agrees.
    pub(super) candidate_sids: BTreeSet<i32>,
    /// The sids that the command's processes had when the command last got a signal, or was ended by one. Orphans with
    /// these sids do not become daemons: the signal may have ended their parents, so they have not detached on purpose.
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
