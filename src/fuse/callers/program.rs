//! The program to which a caller belongs. When queued changes are lost, the mount refuses whole programs, so that the
//! next command of a script does not build on the lost changes of the last one.
//!
//! A *program* is all processes with one SID, such as a login, a service or a container. It also includes its
//! *helpers*, which run under a SID of their own:
//!
//! * processes that it has started by `fork` without `exec`, in its own cgroup, as PostgreSQL does for each connection;
//! * processes that it has started through `su` or `sudo`.
//!
//! One process stands for each SID, its *head*. That is the SID's *leader*, whose process id equals the SID. If the
//! leader has ended, it is the oldest ancestor that has the SID.
//!
//! Decision: a cgroup is not a program. `cron.service` and many containers start independent programs for months, and a
//! loss would refuse all the later ones. The mount uses the cgroup only to spare a service that has nothing to do with
//! the programs that have lost changes.

use super::UNKNOWN_THREAD;
use super::process::{GENERATIONS_MAX, Process, Ticks};
use keelfs_base::cgroup;
use xxhash_rust::xxh3::xxh3_64;

/// These tools may run a command under a new SID, while the program that has called them waits for the command.
const USER_SWITCHERS: [&str; 3] = ["su", "sudo", "runuser"];

/// The default value stands for a caller that cannot be identified.
#[derive(Debug, Default)]
pub struct Program {
    /// The first is the head of the caller's SID. Each further head belongs to the SID that has started the preceding
    /// head as a helper.
    heads: Vec<Process>,
    /// A hash of the path of the program's cgroup.
    pub cgroup: u64,
    /// The cgroup is that of a service or a container, and not that of a login or of the whole machine.
    pub is_service: bool,
}

impl Program {
    /// Blocks while one of the processes concerned is in `execve`.
    pub(crate) fn of_thread(tid: u32) -> Program {
        let callers_head = Process::of_thread(tid).map(head_of_sid);
        let heads = std::iter::successors(callers_head, |head| parent_of_helper(head).map(head_of_sid));
        let heads: Vec<Process> = heads.take(GENERATIONS_MAX).collect();
        let cgroup = heads.last().and_then(|head| cgroup::of(head.pid)).unwrap_or_else(|| "/".into());
        let is_service = cgroup::is_service(&cgroup);
        Program { heads, cgroup: xxh3_64(cgroup.as_bytes()), is_service }
    }

    /// The process with which the program began, as far as known. `None`: the caller cannot be identified.
    pub fn first_process(&self) -> Option<&Process> {
        self.heads.last()
    }

    /// The caller's SID comes first.
    pub fn sids(&self) -> impl Iterator<Item = u32> {
        self.heads.iter().map(|head| head.sid)
    }

    /// The caller's SID, if its leader still runs. All threads with that SID then have the same program.
    pub(crate) fn sid_with_leader(&self) -> Option<u32> {
        let head = self.heads.first()?;
        // An id of 0 stands for a process outside the mount's pid namespace, so two such ids need not be one process.
        let is_leader = head.pid == head.sid && head.pid != UNKNOWN_THREAD;
        is_leader.then_some(head.sid)
    }

    pub(crate) fn is_kernel_worker(&self) -> bool {
        self.heads.iter().any(Process::is_kernel_worker)
    }

    /// Whether the program may have existed at the time `at`, under one of the wanted SIDs.
    pub(crate) fn may_have_run(&self, at: Ticks, is_wanted_sid: impl Fn(u32) -> bool) -> bool {
        let is_unidentified = self.heads.is_empty();
        let has_run = |head: &Process| head.started <= at && is_wanted_sid(head.sid) && !head.is_kernel_worker();
        is_unidentified || self.heads.iter().any(has_run)
    }
}

fn head_of_sid(member: Process) -> Process {
    // With the leader of their SID as their head, all threads of the kernel would seem to have run since the boot.
    if member.is_kernel_thread() {
        return member;
    }
    let sid = member.sid;
    let oldest_ancestor = || member.clone().with_ancestors().take_while(|process| process.sid == sid).last();
    let leader = Process::read(sid);
    leader.or_else(oldest_ancestor).unwrap_or(member)
}

/// `None`: the program begins with this head.
fn parent_of_helper(head: &Process) -> Option<Process> {
    let parent = head.parent().filter(|parent| parent.sid != head.sid)?;
    let is_fork_in_same_cgroup = head.is_copy_of(&parent) && cgroup::of(head.pid) == cgroup::of(parent.pid);
    let is_helper = is_fork_in_same_cgroup || USER_SWITCHERS.contains(&parent.name.as_str());
    is_helper.then_some(parent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_base::proc;

    #[test]
    fn a_caller_that_cannot_be_identified_may_be_anybody() {
        let (unknown, own) = (Program::of_thread(u32::MAX >> 1), Program::of_thread(std::process::id()));
        assert!(unknown.may_have_run(Ticks::default(), |_| false));
        assert!(!own.may_have_run(Ticks::now(), |_| false));
        assert!(own.may_have_run(Ticks::now(), |sid| sid == proc::sid_of(std::process::id())));
    }

    #[test]
    fn a_thread_of_the_kernel_shares_no_sid_with_the_children_of_process_1() {
        let Some(thread) = proc::processes().filter_map(Process::read).find(Process::is_kernel_thread) else {
            // Not with `eprintln!`: cargo hides that if the test passes.
            let line = b"SKIPPED: kernel: its threads are hidden in this pid namespace (fuse::callers::program)\n";
            return std::io::Write::write_all(&mut std::io::stderr(), line).unwrap();
        };
        assert!(Program::of_thread(thread.pid).sids().all(|sid| sid != 0));
    }
}
