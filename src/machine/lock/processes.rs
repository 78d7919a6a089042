//! The descendants of this process, as `/proc` shows them.

use crate::proc;
use procfs_core::FromRead;
use procfs_core::process::Stat;
use rustix::process::{Pid, Signal, kill_process};

#[derive(Clone, Copy)]
pub struct Process {
    pub pid: i32,
    pub parent: i32,
    /// This and the sid are 0 if they began in another pid namespace.
    pub group: i32,
    pub sid: i32,
    /// The signal that has stopped it; 0 if that is unknown.
    pub stopped_by: Option<i32>,
}

impl Process {
    pub fn read(pid: i32) -> Option<Process> {
        let stat = Stat::from_file(format!("/proc/{pid}/stat")).ok()?;
        let stopped_by = (stat.state == 'T').then(|| stat.exit_code.unwrap_or(0));
        Some(Process { pid, parent: stat.ppid, group: stat.pgrp, sid: stat.session, stopped_by })
    }
}

pub fn own_pid() -> i32 {
    std::process::id() as i32
}

pub fn sid_of(pid: i32) -> i32 {
    // SAFETY: the call takes only a number.
    unsafe { libc::getsid(pid) }
}

/// An error would mean that the process has ended, or belongs to another user.
pub fn send(pid: i32, signal: Signal) {
    let _ = Pid::from_raw(pid).map(|pid| kill_process(pid, signal));
}

/// Parents come first. A process that does not count hides its own descendants too.
pub fn descendants(counts: impl Fn(i32) -> bool) -> Vec<Process> {
    let pids = proc::processes().map(|pid| pid as i32).filter(|pid| counts(*pid));
    let (mut all, mut found): (Vec<Process>, Vec<Process>) = (pids.filter_map(Process::read).collect(), Vec::new());
    let mut parents = vec![own_pid()];
    while let Some(parent) = parents.pop() {
        for child in all.extract_if(.., |process| process.parent == parent) {
            parents.push(child.pid);
            found.push(child);
        }
    }
    found
}
