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
//! The signal may end the script before the guard learns of that signal, and so before the sids are kept. Therefore an
//! orphan does not become a daemon at once. The guard searches once a second, and *confirms* an orphan as a daemon only
//! when two searches in a row have found it.

use super::state::Guard;
use crate::machine::lock::processes::{Process, descendants, own_pid, own_sid, sid_of};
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

    /// The processes for which the guard waits: all its descendants, with two exceptions. The descendants of an
    /// excepted process are left out too.
    ///
    /// * A confirmed daemon.
    /// * An orphan in another process session that is not confirmed yet, unless its sid is kept or the lock is lost.
    pub(super) fn awaited(&self) -> Vec<Process> {
        descendants(|pid| {
            let sid = sid_of(pid);
            let cannot_be_daemon =
                self.is_lost || pid == self.first_process || sid == own_sid() || self.kept_sids.contains(&sid);
            // A process in another session whose parent still runs has not detached, so it passes this test. If that
            // parent is not awaited, `descendants` leaves out the process together with the parent.
            let is_no_orphan = || Process::read(pid).is_some_and(|process| process.parent != own_pid());
            !self.daemon_sids.contains(&sid) && (cannot_be_daemon || is_no_orphan())
        })
    }

    /// Finds the process sessions without an awaited process. Those that are found twice in a row belong to daemons.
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
