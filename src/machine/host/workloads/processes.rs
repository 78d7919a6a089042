//! Facts about one process, from `/proc`.

use crate::host::mount_table::MountTable;
use procfs_core::FromRead;
use procfs_core::process::Stat;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The unit of times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// The name of a process, safe to print.
pub fn program_of(pid: u32) -> Option<String> {
    let name = fs::read(format!("/proc/{pid}/comm")).ok()?;
    Some(String::from_utf8_lossy(&name).trim_end().escape_debug().to_string())
}

/// `kind` is `net`, for example. `None`: the process has ended.
pub fn namespace_of(pid: u32, kind: &str) -> Option<PathBuf> {
    directory_of(pid).join("ns").join(kind).read_link().ok()
}

pub fn table_of(pid: u32) -> MountTable {
    MountTable::of(&directory_of(pid))
}

/// `/proc/PID`, unless the first thread of the process has ended. Then only the directories of the remaining threads
/// show its files and mounts.
pub(super) fn directory_of(pid: u32) -> PathBuf {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let has_ended = |thread: &Path| thread.join("ns/mnt").read_link().is_err();
    if !has_ended(&process) {
        return process;
    }
    let mut threads = fs::read_dir(process.join("task")).into_iter().flatten().flatten().map(|entry| entry.path());
    threads.find(|thread| !has_ended(thread)).unwrap_or(process)
}

/// As time since the boot.
pub fn start_of(pid: u32) -> Option<Duration> {
    let ticks = Stat::from_file(format!("/proc/{pid}/stat")).ok()?.starttime;
    Some(Duration::from_millis(ticks * TICK.as_millis() as u64))
}
