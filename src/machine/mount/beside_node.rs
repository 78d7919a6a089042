//! Starts the mount that `keelfs serve --mount` asks for, and keeps it running. This code runs in the node's process.
//! The mount is a separate process, so programs continue while the node is restarted, upgraded or removed.
//!
//! A later start of the node finds the mount again by its path and its cluster. Problems with the mount do not affect
//! the node: they are logged, `keelfs status` shows them, and mounting is tried again.

use super::guard::hidden_by_mount;
use super::last_session;
use super::overlap::is_announced;
use super::points::{self, Found};
use crate::console::shell_word;
use crate::error::{Context, ExitError, ExitResult};
use crate::host::mounts::is_remounting;
use crate::process::children::{Daemon, Detached, Service, last_lines};
use crate::process::programs::{self, ANSWER_TIMEOUT};
use keelfs_fuse::table::{is_automounted, mounted_at};
use keelfs_monitor::metrics::{MountProcess, OwnMount, report_own_mount};
use parking_lot::Mutex;
use rustix::process::Signal;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(300);
/// How many lines of the mount's log a warning quotes.
const LOG_LINES: usize = 3;

/// The mount's process.
enum MountServer {
    Found(Daemon),
    /// `log_from`: the size of the mount's log file before this start, in bytes.
    Started {
        child: Child,
        log_from: u64,
    },
}

impl MountServer {
    fn process(&self) -> MountProcess {
        match self {
            MountServer::Found(server) => MountProcess { pid: server.pid, is_older_than_node: true },
            MountServer::Started { child, .. } => MountProcess { pid: child.id(), is_older_than_node: false },
        }
    }
}

/// The latest attempt to mount, for the node's status.
struct LastAttempt {
    /// Its symlinks are resolved once an attempt has got that far.
    path: PathBuf,
    process: Option<MountProcess>,
    error: Option<String>,
}

impl LastAttempt {
    fn check(&mut self) -> OwnMount {
        let mount = mounted_at(&self.path);
        if mount.as_ref().is_some_and(is_announced) {
            self.error = None;
            // If the node knows no process, somebody else has mounted the directory since the attempt.
            return self.process.map_or(OwnMount::Foreign, OwnMount::Served);
        }
        let state = if mount.is_some() { "it has not reached the cluster yet" } else { "nothing is mounted there" };
        OwnMount::Down(self.error.clone().unwrap_or(state.into()))
    }
}

#[derive(Clone, Debug)]
pub struct NodeMount {
    /// An absolute path.
    pub path: PathBuf,
    pub cluster: Uuid,
    /// The mount's own node comes first.
    pub nodes: Vec<String>,
    pub keys: Option<PathBuf>,
    /// The arguments of `-o`.
    pub options: Vec<String>,
    /// `None`: the mount logs where this process does.
    pub log: Option<PathBuf>,
    /// Where the mount [records its session](last_session).
    pub session_file: Option<PathBuf>,
}

impl NodeMount {
    /// Starts the mount's process, which mounts at once, whether a node responds or not.
    pub fn start(&self) -> ExitResult<Child> {
        // For an automounter's directory, open(2) would wait for the very mount that is about to be made.
        if !is_automounted(&self.path) {
            self.close_directory()?;
        }

        let nodes = self.nodes.join(",");
        let cluster = self.cluster.to_string();
        let options = self.options.join(",");
        let mut argv: Vec<&OsStr> = ["mount", "--own-session", &nodes].map(OsStr::new).into();
        argv.push(self.path.as_os_str());
        argv.extend(["--cluster", &cluster, "--at-once", "--source", "keelfs"].map(OsStr::new));
        if let Some(keys) = &self.keys {
            argv.extend([OsStr::new("--tls"), keys.as_os_str()]);
        }
        if !options.is_empty() {
            argv.extend(["-o", &options].map(OsStr::new));
        }
        let variable = self.session_file.as_ref().map(|file| (last_session::FILE_VARIABLE, file.as_os_str()));
        Detached { argv, variable, log: self.log.as_deref() }.start()
    }

    fn close_directory(&self) -> ExitResult {
        if points::found(&self.path) == Found::Nothing {
            std::fs::create_dir_all(&self.path)
                .context(|| format!("cannot create the mount point {}", self.path.display()))?;
        }
        match points::underneath(&self.path) {
            Ok(point) => point.close(),
            // A dead mount still covers the directory, and only root can reach below a mount. Mount anyway: programs
            // cannot write to the directory while it is covered.
            Err(why) if points::found(&self.path) == Found::Ours => tracing::info!("{why}"),
            Err(why) => return Err(why),
        }
        Ok(())
    }

    /// After a lazy unmount the result is `None`, although the process of the unmounted mount may still run.
    pub fn server(&self) -> Option<Daemon> {
        let path = points::absolute(&self.path).ok().filter(|path| points::found(path) == Found::Ours)?;
        Daemon::find(&Service::Mount { path, cluster: self.cluster })
    }

    /// If a user unmounts the directory, it stays unmounted until `keelfs remount` sends SIGUSR1 to this process.
    /// `started` is notified once the mount's process runs or could not be started.
    pub async fn keep(self, started: Arc<Notify>, stop: CancellationToken) {
        let hangups = self.clone().forward_hangups();
        stop.run_until_cancelled(async { tokio::join!(hangups, self.keep_mounted(&started)) }).await;
    }

    /// SIGHUP asks for the certificate to be reloaded, and the mount has one too.
    async fn forward_hangups(self) {
        let Ok(mut hangups) = signal(SignalKind::hangup()) else { return };
        while hangups.recv().await.is_some() {
            let mount = self.clone();
            let sent = spawn_blocking(move || mount.server().map_or(Ok(()), |server| server.signal(Signal::HUP))).await;
            if let Ok(Err(why)) = sent {
                tracing::warn!("{why}");
            }
        }
    }

    async fn keep_mounted(mut self, started: &Notify) {
        // Listen from the start: the signal of `keelfs remount` may arrive before this task has noticed the unmount.
        let mut remount_requests = signal(SignalKind::user_defined1());
        let last = Arc::new(Mutex::new(LastAttempt { path: self.path.clone(), process: None, error: None }));
        let for_status = last.clone();
        report_own_mount(move || for_status.lock().check());

        let mut delay = RETRY_DELAY_MIN;
        loop {
            let since = Instant::now();
            let ended = self.until_ended(started, &last).await;
            last.lock().process = None;
            // The error may quote indented lines of the mount's log.
            last.lock().error = ended.as_ref().err().map(|why| why.message.replace("\n    ", ": "));

            let path = self.path.display();
            if since.elapsed() > RETRY_DELAY_MAX {
                delay = RETRY_DELAY_MIN;
            }
            match ended {
                // `Ok` also results if a process that was found has been killed. Unlike an unmount, that leaves the
                // mount in the kernel's table.
                Ok(()) if points::found(&self.path) != Found::Ours => {
                    tracing::info!("{path} was unmounted. The next start of the node mounts it again");
                    last.lock().error = Some("it was unmounted".into());
                    let Ok(remount_requests) = &mut remount_requests else { return };
                    remount_requests.recv().await;
                    continue;
                }
                Ok(()) => tracing::warn!("the process of the mount at {path} was killed: mounting again"),
                Err(why) => {
                    tracing::warn!("cannot mount at {path}, trying again in {} s: {why}", delay.as_secs());
                }
            }
            sleep(delay).await;
            delay = RETRY_DELAY_MAX.min(delay * 2);
        }
    }

    /// Only a child has a known exit status, so the end of a process that was found always gives `Ok`.
    async fn until_ended(&mut self, started: &Notify, last: &Mutex<LastAttempt>) -> ExitResult {
        let mount = self.clone();
        let attempt = spawn_blocking(move || mount.find_or_start()).await.context(cannot_wait)?;
        started.notify_one();
        let (path, server) = attempt?;
        last.lock().path.clone_from(&path);
        last.lock().process = Some(server.process());
        self.path = path;

        let (child, log_from) = match server {
            MountServer::Found(process) => {
                process.ended().await;
                return Ok(());
            }
            MountServer::Started { child, log_from } => (child, log_from),
        };
        let log = self.log.clone();
        spawn_blocking(move || wait_for_child(child, log, log_from)).await.context(cannot_wait)?
    }

    /// Also returns the mount's path without symlinks.
    fn find_or_start(mut self) -> ExitResult<(PathBuf, MountServer)> {
        if let Some(parent) = self.path.parent() {
            std::fs::create_dir_all(parent).context(|| format!("cannot create {}", parent.display()))?;
        }
        self.path = points::absolute(&self.path)?;
        let shown = self.path.display();
        if let Some(server) = self.server() {
            tracing::info!("{shown} is mounted already, by process {}", server.pid);
            self.warn_of_other_options(&server);
            return Ok((self.path, MountServer::Found(server)));
        }

        // Under a dead mount or an automounter, the local files cannot be listed.
        if points::found(&self.path) != Found::Ours
            && !is_automounted(&self.path)
            && let Some(hidden) = hidden_by_mount(&self.path)
        {
            tracing::warn!("{hidden}");
        }
        let log_from = self.log.as_ref().and_then(|log| log.metadata().ok()).map_or(0, |found| found.len());
        let child = self.start()?;
        tracing::info!("mounting {shown}, by process {}", child.id());
        Ok((self.path, MountServer::Started { child, log_from }))
    }

    fn warn_of_other_options(&self, server: &Daemon) {
        let has = server.option("-o").unwrap_or_default();
        let wanted = self.options.join(",");
        if has.as_os_str() != OsStr::new(&wanted) && !is_remounting() {
            let path = shell_word(&self.path);
            tracing::warn!(
                "the mount at {path} keeps its options {has:?}; {wanted:?} are not applied. To change them, run \
                 `keelfs remount`. Without the package, run `keelfs umount {path}`, and restart the node"
            );
        }
    }
}

fn wait_for_child(mut child: Child, log: Option<PathBuf>, log_from: u64) -> ExitResult {
    let status = child.wait().context(cannot_wait)?;
    let last_output = match (status.code(), log) {
        (Some(0), _) => return Ok(()),
        (_, Some(log)) => last_lines(&log, log_from, LOG_LINES),
        (Some(_), None) => last_line_in_journal(child.id()).unwrap_or_default(),
        (None, None) => String::new(),
    };
    Err(ExitError::failed(format!("its process ended ({status}){last_output}")))
}

fn cannot_wait() -> String {
    "cannot wait for the mount's process".to_string()
}

fn last_line_in_journal(pid: u32) -> ExitResult<String> {
    let journal = |arguments: &[&str]| programs::run(Command::new("journalctl").args(arguments), ANSWER_TIMEOUT);
    // Wait until the journal has stored all lines that it has received.
    journal(&["--sync"])?;
    let line = journal(&["--boot", "--quiet", "--lines=1", "--output=cat", &format!("_PID={pid}")])?;
    Ok(format!(": {line}"))
}

pub(crate) fn log_remaining(path: &Path) {
    if points::found(path) == Found::Ours {
        let path = shell_word(path);
        tracing::info!("{path} stays mounted and uses the other nodes; `keelfs umount {path}` unmounts it");
    }
}

/// Reopens the local directory after the node has left its cluster. The mount continues with the other nodes until it
/// is unmounted.
pub fn release(path: &Path) {
    if let Err(why) = points::underneath(path).and_then(|point| point.reopen()) {
        tracing::warn!("{why}; run `keelfs umount {}` when the mount is no longer needed", shell_word(path));
    }
}
