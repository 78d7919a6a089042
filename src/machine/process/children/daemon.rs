//! Finds the running processes of nodes and mounts, signals them, and waits for their end.
//!
//! Two rules keep signals from reaching a process that has reused a pid:
//!
//! * Pid files are written only for users, and never read.
//! * [`Daemon::open`] opens a pidfd, and then checks the command line. Signals are sent through this pidfd. Only where
//!   there are no pidfds, as in some sandboxes, is the pid used.

use super::service::{Service, serves};
use crate::error::{Context, ExitError, ExitResult};
use keelfs_base::proc;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::OwnedFd;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A running `keelfs` process.
#[derive(Debug)]
pub struct Daemon {
    pub pid: u32,
    /// `None`: the kernel has refused to open a pidfd.
    handle: Option<OwnedFd>,
}

impl Daemon {
    pub fn find(service: &Service) -> Option<Daemon> {
        proc::processes().find_map(|pid| Daemon::open(pid, service))
    }

    pub fn all(service: &Service) -> Vec<Daemon> {
        proc::processes().filter_map(|pid| Daemon::open(pid, service)).collect()
    }

    pub fn open(pid: u32, service: &Service) -> Option<Daemon> {
        if !serves(pid, service) {
            return None;
        }
        let handle = pidfd_open(Pid::from_raw(pid as i32)?, PidfdFlags::empty()).ok();
        // Check again: another process may have got the number before the pidfd was opened.
        serves(pid, service).then_some(Daemon { pid, handle })
    }

    pub fn signal(&self, signal: Signal) -> ExitResult {
        let sent = match &self.handle {
            Some(handle) => pidfd_send_signal(handle, signal),
            None => Pid::from_raw(self.pid as i32).map_or(Ok(()), |pid| kill_process(pid, signal)),
        };
        match sent {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(why) => Err(why).context(|| format!("cannot signal process {}", self.pid)),
        }
    }

    /// Returns `false` if the deadline passes first.
    pub fn wait_ended(&self, deadline: Instant) -> bool {
        while self.runs() {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }

    /// Returns at once if the runtime cannot watch the pidfd.
    pub async fn ended(self) {
        let Some(handle) = self.handle else {
            while self.runs() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            return;
        };
        // SAFETY: the handle is moved into the `AsyncFd`, so it stays open while it is registered.
        match unsafe { AsyncFd::register_with_interest(handle, Interest::READABLE) } {
            Ok(handle) => drop(handle.readable().await),
            Err(why) => tracing::warn!("cannot watch process {}: {why}", self.pid),
        }
    }

    /// The argument that follows `name` on the command line of the process.
    pub fn option(&self, name: &str) -> Option<OsString> {
        let line = fs::read(format!("/proc/{}/cmdline", self.pid)).ok()?;
        let mut from_name = line.split(|byte| *byte == 0).skip_while(|arg| *arg != name.as_bytes());
        from_name.nth(1).map(|arg| OsStr::from_bytes(arg).to_owned())
    }

    /// Known only for the command line `keelfs mount --own-session NODES DIR`, which a node, mount(8) and
    /// `--background` use.
    pub fn mount_point(&self) -> Option<PathBuf> {
        let line = fs::read(format!("/proc/{}/cmdline", self.pid)).ok()?;
        match line.split(|byte| *byte == 0).collect::<Vec<_>>()[..] {
            [_, b"mount", b"--own-session", _, path, ..] => Some(OsStr::from_bytes(path).into()),
            _ => None,
        }
    }

    /// Whether the file that the process runs has been replaced by one with other contents, as in an upgrade.
    pub fn is_outdated(&self) -> bool {
        let running = format!("/proc/{}/exe", self.pid);
        let path = fs::read_link(&running).unwrap_or_default();
        // The kernel appends this suffix when the file has lost its name. The link still leads to the old contents.
        let Some(installed) = path.to_str().and_then(|path| path.strip_suffix(" (deleted)")) else { return false };
        Path::new(installed).is_file() && fs::read(running).ok() != fs::read(installed).ok()
    }

    pub fn is_stopped(&self) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        proc::field(&status, "State:") == Some("T (stopped)")
    }

    /// The pidfd becomes readable when the last thread has exited, and all files are closed. The command line in
    /// `/proc` vanishes too early, while the process still has its port and its data directory.
    fn runs(&self) -> bool {
        let Some(handle) = &self.handle else {
            // A process is a zombie as soon as its main thread has exited.
            let Ok(status) = fs::read_to_string(format!("/proc/{}/status", self.pid)) else { return false };
            let is_zombie = proc::field(&status, "State:") == Some("Z (zombie)");
            let has_other_threads = proc::field(&status, "Threads:") != Some("1");
            return !is_zombie || has_other_threads;
        };
        let readable_count = poll(&mut [PollFd::new(handle, PollFlags::IN)], Some(&Timespec::default()));
        readable_count != Ok(1)
    }
}

/// Returns the pids of the processes that did not end in time, and were killed.
pub fn end(processes: &[Daemon], limit: Duration) -> ExitResult<Vec<u32>> {
    for process in processes {
        process.signal(Signal::TERM)?;
        // A paused process handles SIGTERM only after it continues.
        process.signal(Signal::CONT)?;
    }
    let deadline = Instant::now() + limit;
    let mut killed = Vec::new();
    for process in processes {
        if process.wait_ended(deadline) {
            continue;
        }
        process.signal(Signal::KILL)?;
        killed.push(process.pid);
        if !process.wait_ended(Instant::now() + KILL_TIMEOUT) {
            return Err(ExitError::failed(format!("process {} does not end, not even after SIGKILL", process.pid)));
        }
    }
    Ok(killed)
}

/// Have the node and the mounts of this machine read their certificates again.
pub fn reload_all() -> ExitResult {
    for process in [Service::AnyNode, Service::AnyMount].iter().flat_map(Daemon::all) {
        process.signal(Signal::HUP)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};
    use uuid::Uuid;

    #[test]
    fn another_program_with_a_reused_pid_is_not_taken_for_ours() {
        let tmp = tempfile::tempdir().unwrap();
        let mount = Service::Mount { path: tmp.path().into(), cluster: Uuid::nil() };
        for service in [Service::Node(tmp.path().into()), mount] {
            assert!(Daemon::open(std::process::id(), &service).is_none());
            assert!(Daemon::find(&service).is_none());
        }
    }

    #[test]
    fn a_process_has_ended_only_with_its_last_thread() {
        let script = "import ctypes, os, threading\n\
                      threading.Thread(target=lambda: os._exit(len(os.read(0, 1)))).start()\n\
                      ctypes.CDLL(None).pthread_exit(None)";
        let Ok(mut child) = Command::new("python3").args(["-c", script]).stdin(Stdio::piped()).spawn() else {
            // Not with `eprint!`: cargo hides that if the test passes.
            let line = b"SKIPPED: the program python3 is missing (the last thread)\n";
            return std::io::Write::write_all(&mut std::io::stderr(), line).unwrap();
        };
        let handle = pidfd_open(Pid::from_child(&child), PidfdFlags::empty()).unwrap();
        let daemon = Daemon { pid: child.id(), handle: Some(handle) };
        while !fs::read_to_string(format!("/proc/{}/status", daemon.pid)).unwrap().contains("zombie") {
            std::thread::sleep(POLL_INTERVAL);
        }
        assert!(!daemon.wait_ended(Instant::now()));
        drop(child.stdin.take());
        assert!(daemon.wait_ended(Instant::now() + Duration::from_secs(60)));
        child.wait().unwrap();
    }
}
