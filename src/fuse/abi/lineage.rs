//! A caller's process and its ancestors, as `/proc` shows them.

use super::caller::{field, status};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// More distant ancestors are ignored.
const GENERATIONS_MAX: usize = 128;
/// The unit of times in `/proc/<pid>/stat` (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);
/// The flag of a process that has not called `execve` since its fork (include/linux/sched.h).
const PF_FORKNOEXEC: u32 = 0x40;
/// These programs run a command in a new session, and their caller waits for it.
const USER_SWITCHERS: [&str; 3] = ["su", "sudo", "runuser"];

/// The name of the process between `keelfs lock` and its command. Not `keelfs`, so that `pkill keelfs` leaves it.
pub const GUARD_NAME: &std::ffi::CStr = c"lock-guard";
/// The guard takes this name before it kills the command, and so before the lock can pass on. A name reaches all mounts
/// of the machine: also from a container, without a network, and without any right.
pub const LOST_GUARD_NAME: &std::ffi::CStr = c"lock-lost";

/// A time since the boot, as exact as the start of a process is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticks(u64);

impl Ticks {
    pub fn now() -> Ticks {
        Ticks((keelfs_volume::since_boot().as_millis() / TICK.as_millis()) as u64)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Process {
    pub pid: u32,
    pub started: Ticks,
    parent: u32,
    pub session: u32,
    runs_parents_program: bool,
    switches_user: bool,
    is_guard: bool,
}

impl Process {
    /// Blocks while the process is in `execve`, where it may wait for this mount (`do_task_stat` in fs/proc/array.c).
    pub fn read(pid: u32) -> Option<Process> {
        let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The name may contain anything.
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_whitespace().collect();
        Some(Process {
            pid,
            started: Ticks(fields.get(19)?.parse().ok()?),
            parent: fields.get(1)?.parse().ok()?,
            session: fields.get(3)?.parse().ok()?,
            runs_parents_program: fields.get(6)?.parse::<u32>().ok()? & PF_FORKNOEXEC != 0,
            switches_user: USER_SWITCHERS.contains(&name),
            is_guard: [GUARD_NAME.to_bytes(), LOST_GUARD_NAME.to_bytes()].contains(&name.as_bytes()),
        })
    }
}

/// A process, then its parent, and so on. Empty if the thread had ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage(Vec<Process>);

impl Lineage {
    /// Blocks as [`Process::read`] does. All callers that this mount cannot see count as one process, with the id 0.
    pub fn read(tid: u32) -> Lineage {
        if tid == 0 {
            return Lineage(vec![Process::default()]);
        }
        let process = number(tid, "Tgid:").and_then(Process::read);
        let all = std::iter::successors(process, |child| Process::read(child.parent));
        Lineage(all.take(GENERATIONS_MAX).collect())
    }

    /// The processes whose work this one continues: itself, its ancestors in its session, and the leader of that. The
    /// job goes on beyond a session that `su` or `sudo` has begun, or a server for a part of itself, as PostgreSQL does.
    /// Blocks as [`Process::read`] does.
    pub fn job(&self) -> Vec<Process> {
        let mut job = Vec::from_iter(self.0.first().copied());
        for (child, parent) in self.0.iter().zip(self.0.iter().skip(1)) {
            // Process 1 is also the parent of every daemon.
            let is_part_of_parent = child.runs_parents_program && parent.pid != 1;
            if child.session != parent.session && !is_part_of_parent && !parent.switches_user {
                break;
            }
            job.push(*parent);
        }
        let leader = job.last().and_then(|oldest| Process::read(oldest.session));
        job.extend(leader);
        job
    }

    pub fn pid(&self) -> Option<u32> {
        self.0.first().map(|process| process.pid)
    }

    /// Whether this is the process that had this id at that time, or belongs to what that process has started since.
    pub fn stems_from(&self, pid: u32, since: Ticks) -> bool {
        match self.0.iter().position(|process| process.pid == pid && process.started <= since) {
            None => false,
            Some(0) => true,
            Some(position) => self.0[position - 1].started >= since,
        }
    }

    /// Whether the process ran under a `keelfs lock` whose lock may have passed on. Does not block.
    pub fn has_lost_guard(&self) -> bool {
        let Some(pid) = self.pid() else { return false };
        let mut guards = self.0.iter().filter(|process| process.is_guard);
        guards.any(|guard| match living_name(guard.pid) {
            Some(name) if name.as_bytes() == GUARD_NAME.to_bytes() => false,
            Some(name) if name.as_bytes() == LOST_GUARD_NAME.to_bytes() => true,
            // A guard waits for all processes of its session, unless it is killed.
            _ => number(pid, "NSsid:") == Some(guard.session),
        })
    }
}

/// The process session of a thread; 0: unknown. Does not block.
pub fn session_of(tid: u32) -> u32 {
    if tid == 0 {
        return 0;
    }
    // SAFETY: the call takes only a number.
    let session = unsafe { libc::getsid(tid as libc::pid_t) };
    u32::try_from(session).unwrap_or(0)
}

/// A process session, then the one that has begun it with `su` or `sudo`, and so on. Does not block.
pub fn calling_sessions(session: u32) -> impl Iterator<Item = u32> {
    let caller = |session: &u32| {
        let parent = number(*session, "PPid:")?;
        USER_SWITCHERS.contains(&&*living_name(parent)?).then(|| session_of(parent))
    };
    std::iter::successors(Some(session), caller).take(GENERATIONS_MAX)
}

/// Whether this thread belongs to that process. Does not block.
pub fn is_thread_of(tid: u32, pid: u32) -> bool {
    tid == pid || std::path::Path::new(&format!("/proc/{pid}/task/{tid}")).exists()
}

/// `None`: the process has ended, or is about to.
fn living_name(pid: u32) -> Option<String> {
    let status = status(pid)?;
    // A process gives up its memory first.
    field(&status, "VmSize:")?;
    field(&status, "Name:").map(String::from)
}

/// The first number after this key in the status of a thread.
fn number(tid: u32, key: &str) -> Option<u32> {
    field(&status(tid)?, key)?.split_whitespace().next()?.parse().ok()
}
