//! `keelfs remount`: gives the mounts of this machine the installed release and the current options.
//!
//! The command checks first, and changes nothing if a check fails. Then it stops the *users* of the mounts, which are
//! services and containers, unmounts, mounts, and starts the users again. After any failure, it tries to bring back
//! whatever it has stopped or unmounted.
//!
//! If the machine has a node, that node starts the mount, with the options that the node has read at its own start. So
//! the new mount gets the current options only if the node restarts, which takes long with many files. There are two
//! moments for that restart:
//!
//! * The node is *spare* if the other nodes form a majority without it. The old mount can then work through those
//!   nodes, so the node normally restarts first, while the users still run.
//! * Otherwise the node restarts after the unmount, while the users are stopped.
//!
//! Deliberately absent: handing the FUSE device to a new process. The inodes, handles and locks of the kernel would
//! have to mean the same in two releases. So nothing here talks to the running mount, which may be of any release.

mod mounts;
mod users;

use crate::machine::console::warn;
use crate::machine::error::{Context, ExitError, ExitResult};
use crate::machine::host;
use crate::machine::host::mounts::REMOUNT_LOCK;
use crate::machine::settings::local::Local;
use crate::node::DataDirectory;
use crate::timing::MAJORITY_TIMEOUT_LONG;
use futures_util::FutureExt;
use mounts::Mounts;
use rustix::fs::{FlockOperation, fcntl_lock};
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};
use users::StoppedUsers;

/// How long to wait until this node is spare. If the command runs on one machine after another, the node of the
/// previous machine may need a moment to catch up.
const SPARE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What a successful remount has done.
pub struct Remounted {
    /// The mount points.
    pub points: Vec<String>,
    /// The names of services and containers.
    pub restarted: Vec<String>,
}

/// Remounts; only root can do that. `force`: also restart a node that the majority needs. `show_step` gets a line
/// before each stop and start.
pub async fn run(local: &Local, force: bool, show_step: &dyn Fn(&str)) -> ExitResult<Remounted> {
    // A working directory inside a mount would keep that mount busy.
    std::env::set_current_dir("/").context(|| "cannot leave the working directory".into())?;
    // The lock keeps out a second `keelfs remount`. It also tells the mounts not to restart containers meanwhile.
    let lock = OpenOptions::new().create(true).append(true).mode(0o600).open(REMOUNT_LOCK);
    let lock = lock.context(|| format!("cannot open {REMOUNT_LOCK}"))?;
    fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| ExitError::failed("another `keelfs remount` runs: wait for its end"))?;

    let mounts = Mounts::wanted()?;
    let is_node_spare = check(&mounts, local, force)
        .await
        .map_err(|why| ExitError::new(why.exit, format!("{why}. Nothing was changed")))?;

    // If the node cannot restart now, while the users run, `Mounts::replace` restarts it after they have stopped.
    let restarts_node_first = is_node_spare && mounts.can_outlast_node()?;
    if restarts_node_first {
        show_step("restarting the node, while programs keep running");
        mounts::restart_node()?;
        // The restart takes long. A user that must not be stopped, such as a job, may have begun meanwhile.
        users::check(&mounts)?;
    }

    // No user has been stopped so far, so until here a signal may simply end this process.
    let mut interruption = Interruption::listen()?;
    let mut stopped = StoppedUsers::new(show_step);
    let mut failures = Vec::new();
    match stopped.stop_users(&mounts, &mut || interruption.check()) {
        Ok(()) => failures.extend(mounts.replace(restarts_node_first)),
        Err(why) => failures.push(why),
    }
    failures.extend(stopped.start_again());
    outcome(failures, &mounts, &stopped)
}

/// Makes all checks. Returns whether this machine has a node that is spare.
async fn check(mounts: &Mounts, local: &Local, force: bool) -> ExitResult<bool> {
    mounts.check(local).await?;
    users::check(mounts)?;
    let is_node_spare = if mounts.has_node() { check_node_is_spare(force).await? } else { false };
    // The checks so far show that this process reaches a majority. A mount may still be cut off, and its unmount would
    // then lose the changes that it has queued for write-behind. So fail now unless each mount can send its queue.
    mounts.sync()?;
    Ok(is_node_spare)
}

/// Returns whether this machine's node is spare. If it is not, its restart would pause the whole cluster. That is an
/// error, unless `force` accepts the pause, or the cluster is too small to avoid it.
async fn check_node_is_spare(force: bool) -> ExitResult<bool> {
    let own = DataDirectory::read_identity(&host::mounts::data_of_node())?.node;
    let deadline = Instant::now() + SPARE_TIMEOUT;
    loop {
        let remote = host::mounts::cluster_of_node(MAJORITY_TIMEOUT_LONG)?;
        let readiness = remote.readiness(&remote.roster().await?).await;
        // Each voter is either ready or unready. A learner is neither, and no majority needs it.
        let is_voter = readiness.ready.contains(&own) || readiness.unready.contains_key(&own);
        if !is_voter || readiness.has_majority_without(|node| node == own) {
            return Ok(true);
        }
        let risk = format!("the majority needs node {own}, so its restart pauses all machines{}", readiness.faults());
        // With one or two voters, the majority needs every node, so waiting would not help.
        if force || readiness.voters() <= 2 {
            warn(&risk);
            return Ok(false);
        }
        if Instant::now() >= deadline {
            return Err(ExitError::failed(format!("{risk}. To accept the pause, use --force")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The result of the command: the first failure, with the others as warnings, or else what was done.
fn outcome(failures: Vec<ExitError>, mounts: &Mounts, stopped: &StoppedUsers) -> ExitResult<Remounted> {
    let mut failures = failures.into_iter();
    if let Some(first) = failures.next() {
        for failure in failures {
            warn(&failure.message);
        }
        return Err(first);
    }
    let points: Vec<_> = mounts.points().iter().map(|point| point.to_string_lossy().into_owned()).collect();
    Ok(Remounted { points, restarted: stopped.names() })
}

/// Catches SIGINT, SIGTERM and SIGHUP, because the end of this process would leave the users of the mounts stopped. A
/// hangup is likely: the administrator's login may depend on a container that this command stops, such as a VPN.
struct Interruption([Signal; 3]);

impl Interruption {
    fn listen() -> ExitResult<Interruption> {
        let listen = |kind| signal(kind).context(|| "cannot listen for signals".into());
        let interrupt = listen(SignalKind::interrupt())?;
        let terminate = listen(SignalKind::terminate())?;
        let hangup = listen(SignalKind::hangup())?;
        Ok(Interruption([interrupt, terminate, hangup]))
    }

    /// Fails if one of the signals has arrived.
    fn check(&mut self) -> ExitResult {
        let has_arrived = self.0.iter_mut().any(|signal| signal.recv().now_or_never().is_some());
        if has_arrived {
            return Err(ExitError::failed("interrupted: the mounts stay as they were"));
        }
        Ok(())
    }
}
