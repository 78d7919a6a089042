//! Decides which descendants of the guard belong to the command, and which are daemons.
//!
//! A program can look like a daemon by accident: a script runs it in a new process session and waits for it, and then a
//! signal ends the script. That program still belongs to the command. So when the command gets a signal, or a signal
//! ends the first process, the guard *keeps* the sids of the command's processes. An orphan with a kept sid does not
//! become a daemon.

use super::state::Guard;
use crate::lock::processes::{Process, descendants, own_pid, own_sid, sid_of};
use std::collections::BTreeSet;

impl Guard {
    pub(super) fn command_processes(&self) -> Vec<Process> {
        descendants(|pid| !self.daemon_sids.contains(&sid_of(pid)))
    }

    /// Call this only when the first process has ended: that process is a child of the guard too, but no orphan.
    pub(super) fn orphans(&self) -> Vec<i32> {
        let processes = self.command_processes();
        processes.iter().filter(|process| process.parent == own_pid()).map(|process| process.pid).collect()
    }

    pub(super) fn keep_sids(&mut self) {
        self.kept_sids = self.command_processes().iter().map(|process| process.sid).collect();
    }

    /// The processes of the command, except the orphans that look like daemons, and their descendants.
    pub(super) fn awaited(&self) -> Vec<Process> {
        descendants(|pid| {
            let sid = sid_of(pid);
            let has_sid_of_command = sid == own_sid() || self.kept_sids.contains(&sid);
            let cannot_be_daemon = self.is_lost || pid == self.first_process || has_sid_of_command;
            // A process whose parent still runs has not detached, even if it is in another process session.
            let is_no_orphan = || Process::read(pid).is_some_and(|process| process.parent != own_pid());
            !self.daemon_sids.contains(&sid) && (cannot_be_daemon || is_no_orphan())
        })
    }

    /// A process session in which the guard awaits no process is a *candidate*. A candidate that two searches in a row
    /// have found is a daemon.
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
