//! The program to which a caller belongs. When queued changes are lost, the mount refuses whole programs, so that the
//! next command of a script does not build on the lost changes of the last one.
//!
//! A program is all processes with one SID (the id that setsid(2) assigns), such as a login, a service or a container.
//! It includes the processes that work for it under another SID:
//!
//! * those that it has begun by `fork` without `exec`, in its own cgroup, as PostgreSQL does for each connection;
//! * those that it has begun through `su` or `sudo`.
//!
//! Decision: a cgroup is not a program. `cron.service` and many containers start independent programs for months, and a
//! loss would refuse all the later ones. A cgroup only tells that two programs have nothing to do with each other.

use super::process::{GENERATIONS_MAX, Process, Ticks};
use keelfs_base::cgroup;
use xxhash_rust::xxh3::xxh3_64;

/// These programs run a command with a new SID, and their caller waits for it.
const USER_SWITCHERS: [&str; 3] = ["su", "sudo", "runuser"];

/// The program of one caller. The default value stands for a caller that cannot be identified.
#[derive(Debug, Default)]
pub struct Program {
    /// The *head* of a SID is its oldest known process. First comes the head of the caller's SID, then the head of the
    /// SID for which that one works, and so on.
    heads: Vec<Process>,
    /// A hash of the path of the program's cgroup.
    pub cgroup: u64,
    /// The cgroup is that of a service or a container, and not that of a login or of the whole machine.
    pub is_service: bool,
}

impl Program {
    /// Blocks as [`Process::read`] does.
    pub fn of_thread(tid: u32) -> Program {
        let first = Process::of_thread(tid).map(head_of_sid);
        let heads = std::iter::successors(first, |head| originator_of(head).map(head_of_sid));
        let heads: Vec<Process> = heads.take(GENERATIONS_MAX).collect();
        let cgroup = heads.last().and_then(|head| cgroup::of(head.pid)).unwrap_or_else(|| "/".into());
        let is_service = cgroup::is_service(&cgroup);
        Program { heads, cgroup: xxh3_64(cgroup.as_bytes()), is_service }
    }

    /// The process with which the program began, as far as known. `None`: the caller cannot be identified.
    pub fn first_process(&self) -> Option<&Process> {
        self.heads.last()
    }

    /// The SIDs of the program. That of the caller comes first.
    pub fn sids(&self) -> impl Iterator<Item = u32> {
        self.heads.iter().map(|head| head.sid)
    }

    /// The caller's SID, if its leader runs. Then the program is the same for all threads with that SID.
    pub fn sid_with_leader(&self) -> Option<u32> {
        self.heads.first().filter(|head| head.pid == head.sid && head.pid != 0).map(|head| head.sid)
    }

    pub fn is_kernel_worker(&self) -> bool {
        self.heads.iter().any(Process::is_kernel_worker)
    }

    /// Whether a part of the program whose SID `is_chosen` may have existed at that time. That is always true for a
    /// caller that cannot be identified, and never for a worker of the kernel.
    pub fn may_have_run(&self, at: Ticks, is_chosen: impl Fn(u32) -> bool) -> bool {
        let has_run = |head: &Process| head.started <= at && is_chosen(head.sid) && !head.is_kernel_worker();
        self.heads.is_empty() || self.heads.iter().any(has_run)
    }
}

/// The head of a process's SID: its leader, or if the leader has ended, the oldest ancestor with that SID.
fn head_of_sid(member: Process) -> Process {
    // All threads of the kernel have one SID, and one parent that began at the boot.
    if member.is_kernel_thread() {
        return member;
    }
    let sid = member.sid;
    let oldest = || member.clone().with_ancestors().take_while(|process| process.sid == sid).last();
    Process::read(sid).or_else(oldest).unwrap_or(member)
}

/// The process of another SID for which this head works, by the two rules above.
fn originator_of(head: &Process) -> Option<Process> {
    let parent = head.parent().filter(|parent| parent.sid != head.sid)?;
    let is_part_of_parent = head.is_copy_of(&parent) && cgroup::of(head.pid) == cgroup::of(parent.pid);
    (is_part_of_parent || USER_SWITCHERS.contains(&parent.name.as_str())).then_some(parent)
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
