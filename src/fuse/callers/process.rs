//! One process, as `/proc/<pid>/stat` shows it.

use super::UNKNOWN_THREAD;
use keelfs_base::{cgroup, proc};
use procfs_core::process::{Stat, StatFlags};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// More distant ancestors are ignored.
pub const GENERATIONS_MAX: usize = 128;
/// The unit of times in `/proc/<pid>/stat` (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);
/// The SID that all threads of the kernel get here: the process id of their parent `kthreadd`. `/proc` shows the SID 0
/// for them, but also for all that process 1 starts without `setsid`.
const KERNEL_SID: u32 = 2;
/// So many characters of a cgroup's name are shown. The name of a container's cgroup has an id of 64 digits.
const CGROUP_CHARACTERS_SHOWN: usize = 48;

/// A time since the boot, in the unit in which `/proc` shows the start of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticks(u64);

impl Ticks {
    pub fn now() -> Ticks {
        Ticks((keelfs_proxy::since_boot().as_millis() / TICK.as_millis()) as u64)
    }
}

/// A process. The default value stands for all callers from other pid namespaces, which have the id 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    pub pid: u32,
    pub name: String,
    pub started: Ticks,
    pub sid: u32,
    pub is_zombie: bool,
    parent: u32,
    flags: u32,
    /// Where its stack begins. `execve` chooses that at random, and `fork` keeps it. 0: hidden from this process.
    stack: u64,
}

impl Process {
    /// `None`: `/proc` does not show the process. Blocks while the process is in `execve`, where it may wait for this
    /// mount (`do_task_stat` in fs/proc/array.c).
    pub fn read(pid: u32) -> Option<Process> {
        let stat: Stat = proc::parse(pid, "stat")?;
        let is_kernel_thread = stat.flags & StatFlags::PF_KTHREAD.bits() != 0;
        Some(Process {
            pid,
            name: stat.comm,
            started: Ticks(stat.starttime),
            sid: if is_kernel_thread { KERNEL_SID } else { stat.session.try_into().ok()? },
            is_zombie: stat.state == 'Z',
            parent: stat.ppid.try_into().ok()?,
            flags: stat.flags,
            stack: stat.startstack,
        })
    }

    /// The process of a caller. `None`: it cannot be identified. Blocks as [`Process::read`] does.
    pub fn of_thread(tid: u32) -> Option<Process> {
        if tid == UNKNOWN_THREAD { Some(Process::default()) } else { Process::read(proc::process_of(tid)?) }
    }

    /// The process that had this id at that time, if it still runs. Blocks as [`Process::read`] does.
    pub fn still_running(pid: u32, since: Ticks) -> Option<Process> {
        Process::of_thread(pid).filter(|process| process.started <= since && !process.is_zombie)
    }

    /// Blocks as [`Process::read`] does.
    pub fn parent(&self) -> Option<Process> {
        Process::read(self.parent)
    }

    /// This process, then its parent, and so on. Blocks as [`Process::read`] does.
    pub fn with_ancestors(self) -> impl Iterator<Item = Process> {
        std::iter::successors(Some(self), Process::parent).take(GENERATIONS_MAX)
    }

    /// Whether the process was forked from this parent, and still runs the same code. A daemon was not: its parent has
    /// only adopted it.
    pub fn is_copy_of(&self, parent: &Process) -> bool {
        let is_stack_hidden = self.stack == 0 || parent.stack == 0;
        // Without the stacks, only a child of process 1 counts as adopted.
        let has_same_stack = if is_stack_hidden { parent.pid != 1 } else { self.stack == parent.stack };
        self.has_flag(StatFlags::PF_FORKNOEXEC) && has_same_stack && !self.is_zombie
    }

    pub fn is_kernel_thread(&self) -> bool {
        self.has_flag(StatFlags::PF_KTHREAD)
    }

    /// Whether it is a thread of the kernel that works for anybody, as for loop devices and asynchronous IO.
    pub fn is_kernel_worker(&self) -> bool {
        self.has_flag(StatFlags::PF_WQ_WORKER)
    }

    fn has_flag(&self, flag: StatFlags) -> bool {
        self.flags & flag.bits() != 0
    }

    /// A text for users, such as `postgres (process 812 in postgresql.service)`.
    pub fn describe(&self) -> String {
        if self.pid == 0 {
            return "programs in other pid namespaces".into();
        }
        let cgroup = cgroup::of(self.pid).unwrap_or_default();
        let last_name = cgroup.rsplit('/').next().unwrap_or_default();
        let unit: String = last_name.chars().take(CGROUP_CHARACTERS_SHOWN).collect();
        let place = if unit.is_empty() { unit } else { format!(" in {unit}") };
        format!("{} (process {}{place})", self.name, self.pid)
    }
}
