//! Starts, finds and ends the processes of nodes and mounts on this machine.
//!
//! These processes are detached from the terminal, and outlive the subcommand that has started them. So a later
//! subcommand, such as `keelfs cluster stop`, must find them again. It searches `/proc` for their command lines.
//!
//! A node's process is the one that runs `keelfs serve --data` on its directory. A mount's process is the one that runs
//! `keelfs mount` for its cluster at its path. The program must be named `keelfs…`, or be the same file as this
//! program.
//!
//! When a process ends, the kernel may give its pid to another process. Two rules keep signals from reaching that one:
//!
//! * Pid files are written only for users, and never read.
//! * [`Daemon::open`] opens a *pidfd*, a descriptor that always refers to the same process, and then checks the command
//!   line. Signals are sent through this pidfd. Only where there are no pidfds, as in some sandboxes, is the pid used.
//!
//! In another mount namespace (a container), the same path may lead to another directory. So data directories are
//! compared by device and inode. Paths are compared only if the other process is in our mount namespace.

use crate::client::KEYS_VARIABLE;
use crate::machine::error::{Context, ExitError, ExitResult};
use crate::proc;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::OwnedFd;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxFlags, fstat, openat, openat2, stat, statx};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use uuid::Uuid;

/// How often to check whether a process has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a process may take to end after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// What a process serves. Both paths are absolute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Service {
    /// The node with this data directory.
    Node(PathBuf),
    /// The mount of this cluster at this path.
    Mount { path: PathBuf, cluster: Uuid },
    /// Any node in our mount namespace, even one that takes its data directory from a settings file.
    AnyNode,
    /// Any mount in our mount namespace, whoever has started it.
    AnyMount,
}

/// A running `keelfs` process.
#[derive(Debug)]
pub struct Daemon {
    pub pid: u32,
    /// The pidfd of the process. `None`: the kernel has refused to open one.
    handle: Option<OwnedFd>,
}

impl Daemon {
    /// The process that provides this service, if there is one.
    pub fn find(service: &Service) -> Option<Daemon> {
        proc::processes().find_map(|pid| Daemon::open(pid, service))
    }

    /// All processes that provide this service.
    pub fn all(service: &Service) -> Vec<Daemon> {
        proc::processes().filter_map(|pid| Daemon::open(pid, service)).collect()
    }

    /// `None`: this process does not provide the service.
    pub fn open(pid: u32, service: &Service) -> Option<Daemon> {
        if !serves(pid, service) {
            return None;
        }
        let handle = pidfd_open(Pid::from_raw(pid as i32)?, PidfdFlags::empty()).ok();
        // Check again: another process may have got the number before the pidfd was opened.
        serves(pid, service).then_some(Daemon { pid, handle })
    }

    /// Send a signal. It is no error if the process has ended.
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

    /// Wait until the process has ended. Returns `false` if the deadline passes first.
    pub fn wait_ended(&self, deadline: Instant) -> bool {
        while self.runs() {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }

    /// Wait until the process has ended. If the runtime cannot watch the pidfd, log that and return at once.
    pub async fn ended(self) {
        let Some(handle) = self.handle else {
            while self.runs() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            return;
        };
        // SAFETY: the handle is moved into the `AsyncFd`, so it stays open while it is registered.
        match unsafe { AsyncFd::register_with_interest(handle, Interest::READABLE) } {
            // A pidfd becomes readable when its process has ended.
            Ok(handle) => drop(handle.readable().await),
            Err(why) => tracing::warn!("cannot watch process {}: {why}", self.pid),
        }
    }

    /// The value of the option `name` on the command line of the process: the argument that follows `name`.
    pub fn option(&self, name: &str) -> Option<OsString> {
        let line = fs::read(format!("/proc/{}/cmdline", self.pid)).ok()?;
        let mut from_name = line.split(|byte| *byte == 0).skip_while(|arg| *arg != name.as_bytes());
        from_name.nth(1).map(|arg| OsStr::from_bytes(arg).to_owned())
    }

    /// The mount point of a mount's process. Known only for the command line `keelfs mount --own-session NODES DIR`,
    /// which a node, mount(8) and `--background` use.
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

    /// Whether a signal such as SIGSTOP has stopped the process.
    pub fn is_stopped(&self) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        proc::field(&status, "State:") == Some("T (stopped)")
    }

    /// Whether the process has not ended yet. The pidfd becomes readable when the last thread has exited, and all files
    /// are closed. Testing for the command line in `/proc` would report the end too early: the command line vanishes
    /// while the process still has its port and its data directory.
    fn runs(&self) -> bool {
        let Some(handle) = &self.handle else {
            // Without a pidfd, read the status. A process is a zombie as soon as its main thread has exited.
            let Ok(status) = fs::read_to_string(format!("/proc/{}/status", self.pid)) else { return false };
            let is_zombie = proc::field(&status, "State:") == Some("Z (zombie)");
            let has_other_threads = proc::field(&status, "Threads:") != Some("1");
            return !is_zombie || has_other_threads;
        };
        let readable_count = poll(&mut [PollFd::new(handle, PollFlags::IN)], Some(&Timespec::default()));
        readable_count != Ok(1)
    }
}

/// Whether process `pid` provides this service.
fn serves(pid: u32, service: &Service) -> bool {
    // Read the command line only of keelfs processes. The read waits while the process maps or unmaps memory, and an
    // unrelated process may do that for ever, if it maps a file on a mount that hangs.
    if !is_named_keelfs(pid) && !runs_program(pid, Path::new("/proc/self/exe")) {
        return false;
    }
    let Ok(line) = fs::read(format!("/proc/{pid}/cmdline")) else { return false };
    let argv: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
    match (service_of(&argv), service) {
        (Some(Service::Node(named)), Service::Node(data)) => is_same_directory(pid, &named, data),
        // Unlike data directories, mount points are compared as paths and not by inode, because a dead mount cannot be
        // accessed. `keelfs cluster` passes absolute paths.
        (Some(named @ Service::Mount { .. }), wanted @ Service::Mount { .. }) => {
            named == *wanted && sees_our_mounts(pid)
        }
        (_, Service::AnyNode) => matches!(argv[..], [_, b"serve", ..]) && sees_our_mounts(pid),
        (_, Service::AnyMount) => matches!(argv[..], [_, b"mount", ..]) && sees_our_mounts(pid),
        _ => false,
    }
}

/// Whether `named`, a path as process `pid` sees it, leads to our directory `data`. Either path may contain symlinks.
fn is_same_directory(pid: u32, named: &Path, data: &Path) -> bool {
    let identity = |stat: rustix::fs::Stat| (stat.st_dev, stat.st_ino);
    match (seen_by(pid, named).map(identity), stat(data).map(identity)) {
        (Ok(theirs), Ok(ours)) => theirs == ours,
        // A directory was deleted or is not accessible: only the paths can be compared.
        _ => {
            let named = if named.is_relative() {
                fs::read_link(format!("/proc/{pid}/cwd")).map(|cwd| cwd.join(named))
            } else {
                Ok(named.to_owned())
            };
            let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
            named.is_ok_and(|named| sees_our_mounts(pid) && resolved(&named) == resolved(data))
        }
    }
}

/// What is at this path for the process, starting from its root or its working directory.
fn seen_by(pid: u32, path: &Path) -> rustix::io::Result<rustix::fs::Stat> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    if path.is_relative() {
        return stat(Path::new(&format!("/proc/{pid}/cwd")).join(path));
    }
    let root = openat(CWD, format!("/proc/{pid}/root"), flags | OFlags::DIRECTORY, Mode::empty())?;
    // Absolute links must start at the root of the process, not at ours.
    fstat(openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT)?)
}

/// Whether the process is in our mount namespace.
///
/// Only root may look up the namespace of another user's process. If the lookup is denied, this function assumes the
/// same namespace. A wrong assumption is harmless, because we may not send signals to such a process either.
fn sees_our_mounts(pid: u32) -> bool {
    let theirs = match fs::read_link(format!("/proc/{pid}/ns/mnt")) {
        Err(why) if why.kind() == std::io::ErrorKind::PermissionDenied => return true,
        theirs => theirs.ok(),
    };
    theirs.is_some() && theirs == fs::read_link("/proc/self/ns/mnt").ok()
}

/// Whether the name of the process begins with `keelfs`, as it does for a renamed program such as `keelfs-2`.
fn is_named_keelfs(pid: u32) -> bool {
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name.starts_with(b"keelfs"))
}

/// Whether the process runs this program file, whatever its name. Uses only attributes that the kernel has in memory:
/// reading others would block if the file is on a mount that hangs.
fn runs_program(pid: u32, file: &Path) -> bool {
    let Some(wanted) = cached_identity(file) else { return false };
    cached_identity(Path::new(&format!("/proc/{pid}/exe"))) == Some(wanted)
}

/// The device and the inode number of a file, from the kernel's memory.
fn cached_identity(path: &Path) -> Option<((u32, u32), u64)> {
    let stat = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()?;
    let device = (stat.stx_dev_major, stat.stx_dev_minor);
    Some((device, stat.stx_ino))
}

/// The service that a command line provides: `keelfs serve --data DIR`, or
/// `keelfs mount --own-session NODES DIR --cluster UUID`. A mount without `--cluster` was not started by
/// `keelfs cluster` or `keelfs serve`.
fn service_of(argv: &[&[u8]]) -> Option<Service> {
    let path = |arg: &[u8]| PathBuf::from(OsStr::from_bytes(arg));
    match (*argv.get(1)?, *argv.get(2)?) {
        (b"serve", _) => {
            let at = argv.iter().position(|arg| *arg == b"--data" || arg.starts_with(b"--data="))?;
            let data = argv.get(at)?.strip_prefix(b"--data=").or_else(|| argv.get(at + 1).copied())?;
            Some(Service::Node(path(data)))
        }
        (b"mount", b"--own-session") => {
            let at = argv.iter().position(|arg| *arg == b"--cluster")?;
            let cluster = std::str::from_utf8(argv.get(at + 1)?).ok()?.parse().ok()?;
            let mount_point = path(argv.get(4)?);
            Some(Service::Mount { path: mount_point, cluster })
        }
        _ => None,
    }
}

/// A `keelfs` process to start: its arguments, and where its output goes.
pub struct Detached<'a> {
    pub argv: Vec<&'a OsStr>,
    /// `None`: the same output as this process.
    pub log: Option<&'a Path>,
}

impl Detached<'_> {
    /// Starts this program again, with these arguments. If they include `--own-session`, the child detaches itself from
    /// the terminal.
    pub fn start(&self) -> ExitResult<Child> {
        let what = || "cannot start a keelfs process".to_string();
        let mut command = Command::new(own_program().context(what)?);
        if let Some(log) = self.log {
            let file = append(log).context(|| format!("cannot write {}", log.display()))?;
            command.stdout(file.try_clone().context(what)?).stderr(file);
        }
        command
            .args(&self.argv)
            // The child's arguments say whether it uses a certificate, and which. The environment must not add one.
            .env_remove(KEYS_VARIABLE)
            .current_dir("/")
            .stdin(Stdio::null())
            .spawn()
            .context(what)
    }
}

fn append(log: &Path) -> std::io::Result<File> {
    OpenOptions::new().create(true).append(true).open(log)
}

/// The path of this program. If the file was replaced since the start, the new file is used.
fn own_program() -> std::io::Result<PathBuf> {
    let program = std::env::current_exe()?;
    match program.as_os_str().as_bytes().strip_suffix(b" (deleted)") {
        Some(path) if !program.exists() => Ok(OsString::from_vec(path.to_vec()).into()),
        _ => Ok(program),
    }
}

/// Call setsid(2), so that Ctrl-C and a hangup of the terminal do not reach this process.
pub fn detach_from_terminal() -> ExitResult {
    match rustix::process::setsid() {
        // EPERM: this process already leads a process session.
        Ok(_) | Err(rustix::io::Errno::PERM) => Ok(()),
        Err(why) => Err(why).context(|| "cannot leave the terminal's session".into()),
    }
}

/// The last lines of a log after byte `from`, indented for an error message. If the file has become shorter than
/// `from`, the whole file counts.
pub fn last_lines(log: &Path, from: u64, lines: usize) -> String {
    let Ok(bytes) = fs::read(log) else { return String::new() };
    let fresh = bytes.get(from as usize..).unwrap_or(&bytes);
    let text = String::from_utf8_lossy(fresh);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].iter().map(|line| format!("\n    {line}")).collect()
}

/// Ask these processes to end, wait, and kill those that do not end in time. Returns the pids of the killed ones.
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

    #[test]
    fn a_service_is_recognised_by_its_arguments() {
        let service = |line: &'static str| service_of(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let node = Some(Service::Node("/d/node-1".into()));
        assert_eq!(service("/usr/bin/keelfs serve --data /d/node-1 --mount /m"), node);
        assert_eq!(service("keelfs serve --own-session --data=/d/node-1"), node);
        let mount =
            "keelfs mount --own-session 127.0.0.1:1,127.0.0.1:2 /m --cluster 00000000-0000-0000-0000-000000000007";
        assert_eq!(service(mount), Some(Service::Mount { path: "/m".into(), cluster: Uuid::from_u128(7) }));
        assert_eq!(service("keelfs mount --own-session 127.0.0.1:1 /m --source keelfs"), None, "without a cluster");
        assert_eq!(service("keelfs mount 127.0.0.1:1 /m"), None);
        assert_eq!(service("keelfs serve"), None);
    }

    #[test]
    fn the_program_is_recognised_by_its_name_or_by_its_file() {
        let (sleep, tmp) = (Path::new("/usr/bin/sleep"), tempfile::tempdir().unwrap());
        let recognised = |name: &str| {
            let program = tmp.path().join(name);
            std::os::unix::fs::symlink(sleep, &program).unwrap();
            let mut other = Command::new(&program).arg("60").spawn().unwrap();
            let pid = other.id();
            // `spawn` may return before execve(2) has set the name of the child.
            while fs::read(format!("/proc/{pid}/cmdline")).unwrap().is_empty() {
                std::thread::yield_now();
            }
            let found =
                (is_named_keelfs(pid), runs_program(pid, sleep), runs_program(pid, Path::new("/proc/self/exe")));
            other.kill().unwrap();
            other.wait().unwrap();
            found
        };
        assert_eq!(recognised("keelfs-2"), (true, true, false));
        assert_eq!(recognised("not-keelfs"), (false, true, false));
        assert!(runs_program(std::process::id(), Path::new("/proc/self/exe")));
    }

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

    #[test]
    fn the_end_of_a_log_is_quoted() {
        let tmp = tempfile::tempdir().unwrap();
        let log = tmp.path().join("log");
        fs::write(&log, "old\none\ntwo\nthree\n").unwrap();
        assert_eq!(last_lines(&log, 4, 2), "\n    two\n    three");
        assert_eq!(last_lines(&tmp.path().join("none"), 0, 2), "");
    }
}
