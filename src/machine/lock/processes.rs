//! The descendants of this process, as `/proc` shows them.

use keelfs_base::proc;
use procfs_core::FromRead;
use procfs_core::process::Stat;
use rustix::process::{Pid, Signal, kill_process};

#[derive(Clone, Copy)]
pub struct Process {
    pub pid: i32,
    pub parent: i32,
    /// The ids of the process group and the process session. Each is 0 if it began in another pid namespace.
    pub group: i32,
    pub sid: i32,
    /// `Some(0)`: the process is stopped, but `/proc` does not show by which signal.
    pub stopped_by: Option<i32>,
}

impl Process {
    pub fn read(pid: i32) -> Option<Process> {
        let stat = Stat::from_file(format!("/proc/{pid}/stat")).ok()?;
        // For a stopped process, the field for the exit code has the signal.
        let stopped_by = (stat.state == 'T').then(|| stat.exit_code.unwrap_or(0));
        Some(Process { pid, parent: stat.ppid, group: stat.pgrp, sid: stat.session, stopped_by })
    }
}

pub fn own_pid() -> i32 {
    std::process::id() as i32
}

pub fn own_sid() -> i32 {
    sid_of(0)
}

pub fn sid_of(pid: i32) -> i32 {
    // SAFETY: the call takes only a number.
    unsafe { libc::getsid(pid) }
}

/// Ignores errors: they mean that the process has ended, or belongs to another user.
pub fn send(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = kill_process(pid, signal);
    }
}

/// Each process comes after its parent. A process that is not included is left out together with its descendants.
pub fn descendants(is_included: impl Fn(i32) -> bool) -> Vec<Process> {
    let pids = proc::processes().map(|pid| pid as i32).filter(|pid| is_included(*pid));
    let mut all: Vec<Process> = pids.filter_map(Process::read).collect();
    let mut found = Vec::new();
    let mut parents = vec![own_pid()];
    while let Some(parent) = parents.pop() {
        for child in all.extract_if(.., |process| process.parent == parent) {
            parents.push(child.pid);
            found.push(child);
        }
    }
    found
}
