//! One process, as `/proc/<pid>/stat` shows it.

use super::UNKNOWN_THREAD;
use keelfs_base::{cgroup, proc};
use procfs_core::process::{Stat, StatFlags};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU64;
use std::time::Duration;

pub const GENERATIONS_MAX: usize = 128;
/// The unit of times in `/proc/<pid>/stat` (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);
/// The SID that this module gives to all threads of the kernel: the process id of `kthreadd`. `/proc` shows 0, which
/// would mix them up with the processes that init starts without `setsid`.
const KERNEL_SID: u32 = 2;
/// From linux/sched.h.
const PF_IO_WORKER: u32 = 0x10;
/// The name of a container's cgroup has an id of 64 digits.
const CGROUP_CHARACTERS_SHOWN: usize = 48;

/// A time since the boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticks(u64);

impl Ticks {
    pub fn now() -> Ticks {
        Ticks((keelfs_proxy::since_boot().as_millis() / TICK.as_millis()) as u64)
    }
}

/// The default value stands for all callers in other pid namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    pub pid: u32,
    pub name: String,
    pub started: Ticks,
    pub sid: u32,
    pub is_zombie: bool,
    parent_pid: u32,
    /// The kernel's `PF_*` flags.
    flags: u32,
    /// The address at which the stack begins. `execve` chooses it at random, and `fork` keeps it. `None`: the mount has
    /// no right to see it.
    stack: Option<NonZeroU64>,
}

impl Process {
    /// Blocks while the process is in `execve` (`do_task_stat` in fs/proc/array.c). That `execve` may in turn wait for
    /// a reply of this mount.
    pub fn read(pid: u32) -> Option<Process> {
        let stat: Stat = proc::parse(pid, "stat")?;
        let is_kernel_thread = stat.flags & StatFlags::PF_KTHREAD.bits() != 0;
        Some(Process {
            pid,
            name: stat.comm,
            started: Ticks(stat.starttime),
            sid: if is_kernel_thread { KERNEL_SID } else { stat.session.try_into().ok()? },
            is_zombie: stat.state == 'Z',
            parent_pid: stat.ppid.try_into().ok()?,
            flags: stat.flags,
            stack: NonZeroU64::new(stat.startstack),
        })
    }

    /// Blocks as [`Process::read`] does.
    pub(crate) fn of_thread(tid: u32) -> Option<Process> {
        if tid == UNKNOWN_THREAD { Some(Process::default()) } else { Process::read(proc::process_of(tid)?) }
    }

    /// The process that had the id `pid` at the time `since`, if it still runs. A process that has started later has
    /// only reused the id. Blocks as [`Process::read`] does.
    pub(crate) fn still_running(pid: u32, since: Ticks) -> Option<Process> {
        // Unlike `read`, `of_thread` handles the id 0. It accepts a process id, because that is the id of the main
        // thread.
        Process::of_thread(pid).filter(|process| process.started <= since && !process.is_zombie)
    }

    /// Blocks as [`Process::read`] does.
    pub fn parent(&self) -> Option<Process> {
        Process::read(self.parent_pid)
    }

    /// This process, then its parent, and so on. Blocks as [`Process::read`] does.
    pub(crate) fn with_ancestors(self) -> impl Iterator<Item = Process> {
        std::iter::successors(Some(self), Process::parent).take(GENERATIONS_MAX)
    }

    /// Whether this process was forked from `parent`, has not called `execve` since, and still runs. The present parent
    /// may only have adopted it; a real copy has its stack at the same address.
    pub fn is_copy_of(&self, parent: &Process) -> bool {
        let is_forked_from_parent = match (self.stack, parent.stack) {
            (Some(own), Some(of_parent)) => own == of_parent,
            // Without the addresses, guess: process 1 adopts daemons, and any other parent has forked its child.
            _ => parent.pid != 1,
        };
        self.has_flag(StatFlags::PF_FORKNOEXEC) && is_forked_from_parent && !self.is_zombie
    }

    pub(crate) fn is_kernel_thread(&self) -> bool {
        self.has_flag(StatFlags::PF_KTHREAD)
    }

    /// Whether it is a thread of the kernel that works for anybody, as for loop devices and asynchronous IO.
    pub(crate) fn is_kernel_worker(&self) -> bool {
        self.has_flag(StatFlags::PF_WQ_WORKER)
    }

    /// Whether it is a thread that the kernel has added to a process, to run the operations of io_uring.
    pub(crate) fn is_io_worker(&self) -> bool {
        self.flags & PF_IO_WORKER != 0
    }

    fn has_flag(&self, flag: StatFlags) -> bool {
        self.flags & flag.bits() != 0
    }

    /// A text for users, such as `postgres (process 812 in postgresql.service)`.
    pub fn describe(&self) -> String {
        if self.pid == UNKNOWN_THREAD {
            return "programs in other pid namespaces".into();
        }
        let cgroup = cgroup::of(self.pid).unwrap_or_default();
        let last_name = cgroup.rsplit('/').next().unwrap_or_default();
        let unit: String = last_name.chars().take(CGROUP_CHARACTERS_SHOWN).collect();
        let place = if unit.is_empty() { String::new() } else { format!(" in {unit}") };
        format!("{} (process {}{place})", self.name, self.pid)
    }
}
