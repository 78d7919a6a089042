//! The descendants of this process, as `/proc` shows them.

use rustix::process::{Pid, Signal, kill_process};
use std::fs;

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
        // The fields follow the name, which may contain anything.
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let fields: Vec<&str> = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?.split(' ').collect();
        let number = |position: usize| fields.get(position)?.trim().parse().ok();
        let stopped_by = (*fields.get(1)? == "T").then(|| number(50).unwrap_or(0));
        Some(Process { pid, parent: number(2)?, group: number(3)?, sid: number(4)?, stopped_by })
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
    let names = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.file_name());
    let pids = names.filter_map(|name| name.to_str()?.parse().ok()).filter(|pid| counts(*pid));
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
