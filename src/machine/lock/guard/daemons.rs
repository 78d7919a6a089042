//! Decides which descendants of the guard belong to the command of `keelfs lock`.
//!
//! The [*guard*](super) is the process that starts the user's command, and waits for all processes of the command. If
//! the lock is lost, the guard kills them. The process that the guard itself has started is the *first process*.
//!
//! A process whose parent has ended, an *orphan*, becomes a child of the guard. Usually it still belongs to the
//! command. But an orphan in another process session than the guard's (see setsid(2)) is a *daemon*: it has detached on
//! purpose, so the guard neither waits for it nor kills it. The guard records daemons by their *sids*, the ids of their
//! process sessions.
//!
//! A program can also look like a daemon by accident: a script runs it in a new process session and waits for it, and
//! then a signal ends the script. That program still belongs to the command. So when the command gets a signal, or a
//! signal ends the first process, the guard stores the sids of the command's processes in `kept_sids`. An orphan with
//! such a *kept* sid does not become a daemon.
//!
//! The guard searches for daemons once a second. An orphan that looks like a daemon is at first only a *candidate*.

use super::state::Guard;
use crate::lock::processes::{Process, descendants, own_pid, own_sid, sid_of};
use std::collections::BTreeSet;

impl Guard {
    /// The processes of the command: all descendants of the guard, except daemons and their descendants.
    pub(super) fn command_processes(&self) -> Vec<Process> {
        descendants(|pid| !self.daemon_sids.contains(&sid_of(pid)))
    }

    /// The command's processes that are children of the guard. Call this only when the first process has ended: that
    /// process is a child of the guard too, but no orphan.
    pub(super) fn orphans(&self) -> Vec<i32> {
        let processes = self.command_processes();
        processes.iter().filter(|process| process.parent == own_pid()).map(|process| process.pid).collect()
    }

    /// Keeps the present processes of the command from becoming daemons.
    pub(super) fn keep_sids(&mut self) {
        self.kept_sids = self.command_processes().iter().map(|process| process.sid).collect();
    }

    /// The processes for which the guard waits: those of the command, except the orphans that look like daemons. The
    /// descendants of such an orphan are left out too.
    pub(super) fn awaited(&self) -> Vec<Process> {
        descendants(|pid| {
            let sid = sid_of(pid);
            let has_sid_of_command = sid == own_sid() || self.kept_sids.contains(&sid);
            // Once the lock is lost, no orphan becomes a daemon.
            let cannot_be_daemon = self.is_lost || pid == self.first_process || has_sid_of_command;
            // A process whose parent still runs has not detached, even if it is in another process session.
            let is_no_orphan = || Process::read(pid).is_some_and(|process| process.parent != own_pid());
            !self.daemon_sids.contains(&sid) && (cannot_be_daemon || is_no_orphan())
        })
    }

    /// One search for daemons. A process session in which the guard awaits no process is a candidate. A candidate that
    /// two searches in a row have found is a daemon.
    ///
    /// One search is not enough, because a signal may end a script before the guard learns of that signal. The script's
    /// program is then an orphan whose sid is not kept yet.
    pub(super) fn find_daemons(&mut self) {
        // If the first process is the guard's only child, there is no orphan. That saves reading all of `/proc`.
        let children = std::fs::read_to_string("/proc/thread-self/children");
        if children.is_ok_and(|children| children.trim().parse() == Ok(self.first_process)) {
            self.daemon_sids.clear();
            self.candidate_sids.clear();
            return;
        }

        let sids = |processes: Vec<Process>| processes.iter().map(|process| process.sid).collect::<BTreeSet<i32>>();
        let all_sids = sids(descendants(|_| true));
        let awaited_sids = sids(self.awaited());
        let candidates = &all_sids - &awaited_sids;
        self.daemon_sids = candidates.intersection(&self.candidate_sids).copied().collect();
        self.candidate_sids = candidates;
    }
}
