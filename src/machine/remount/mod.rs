//! `keelfs remount`: gives the mounts of this machine the installed release and the current options.
//!
//! The command checks first, and changes nothing if a check fails. Then it stops the *users* of the mounts, which are
//! services and containers, unmounts, mounts, and starts the users again. After any failure, it tries to bring back
//! whatever it has stopped or unmounted.
//!
//! If the machine has a node, the node must restart too: it starts the mount, with the options that it has read at its
//! own start. Machines stop their nodes one at a time, so this machine first waits for its [`turn`]. A restart takes
//! long with many files, so its moment matters:
//!
//! * If the other nodes form a majority without the node, the old mount can work through them. So the node normally
//!   restarts first, while the users still run.
//! * Otherwise the node restarts after the unmount, while the users are stopped.
//!
//! Deliberately absent: handing the FUSE device to a new process. The inodes, handles and locks of the kernel would
//! have to mean the same in two releases. So nothing here talks to the running mount, which may be of any release.

mod mounts;
mod users;

use crate::console::warn;
use crate::error::{Context, ExitError, ExitResult};
use crate::host::mounts::REMOUNT_LOCK;
use crate::process::interruption::Interruption;
use crate::settings::local::Local;
use crate::turn::{self, Awaited, Exemption, Permission};
use mounts::Mounts;
use rustix::fs::{FlockOperation, fcntl_lock};
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;
use users::StoppedUsers;

pub struct Remounted {
    pub points: Vec<String>,
    /// The names of services and containers.
    pub restarted: Vec<String>,
}

/// What to do if the node cannot get its turn.
#[derive(Clone, Copy)]
pub enum WithoutTurn {
    Wait(Duration),
    /// Restart the node at once, even if the majority needs it.
    Force,
}

/// Only root can remount.
pub async fn run(local: &Local, without_turn: WithoutTurn, show_step: &dyn Fn(&str)) -> ExitResult<Remounted> {
    // A working directory inside a mount would keep that mount busy.
    std::env::set_current_dir("/").context(|| "cannot leave the working directory".into())?;
    let mounts = Mounts::wanted()?;
    if !mounts.has_node() {
        return remount(&mounts, local, NodeRestart::AfterUnmount, show_step).await;
    }

    // The wait for the turn may be long. Check before it, so that the administrator learns of a mistake at once.
    drop(lock_and_check(&mounts, local).await?);
    let permission = wait_for_turn(without_turn, show_step).await.map_err(with_nothing_changed)?;
    let restart = match permission {
        Some(Permission::Exempt(Exemption::AlwaysNeeded(node))) => {
            warn(&format!("the majority needs node {node}, so its restart pauses all machines"));
            NodeRestart::AfterUnmount
        }
        Some(_) => NodeRestart::Early,
        // `--force` without a turn: the other nodes may not form a majority.
        None => NodeRestart::AfterUnmount,
    };
    // The turn lasts for the whole remount, because a node that has restarted early restarts again if it cannot mount.
    let remounted = remount(&mounts, local, restart, show_step).await;
    if let Some(permission) = permission {
        permission.release().await;
    }
    remounted
}

#[derive(PartialEq, Eq)]
enum NodeRestart {
    /// While the users still run, provided that `Mounts::can_outlast_node`.
    Early,
    AfterUnmount,
}

/// Waits until the node may restart. `None`: it may not, but the user has accepted that.
async fn wait_for_turn(without_turn: WithoutTurn, show_step: &dyn Fn(&str)) -> ExitResult<Option<Permission>> {
    match without_turn {
        WithoutTurn::Wait(limit) => {
            turn::wait(Awaited::Services, limit, show_step).await.map(Some).map_err(|obstacle| {
                let why = format!("this machine has not got its turn, because {obstacle}");
                let advice = obstacle.advice("To remount anyway, use --force, which may pause all machines");
                ExitError::failed(format!("{why}. {advice}"))
            })
        }
        WithoutTurn::Force => {
            let tried = turn::wait(Awaited::Nodes, Duration::ZERO, show_step).await;
            if let Err(obstacle) = &tried {
                warn(&format!("the restart of the node may pause all machines, because {obstacle}"));
            }
            Ok(tried.ok())
        }
    }
}

async fn remount(
    mounts: &Mounts,
    local: &Local,
    restart: NodeRestart,
    show_step: &dyn Fn(&str),
) -> ExitResult<Remounted> {
    let _lock = lock_and_check(mounts, local).await?;
    // This process reaches a majority. But a mount may still be cut off, and its unmount would then lose its queued
    // changes.
    mounts.sync().map_err(with_nothing_changed)?;

    let restarts_node_first = restart == NodeRestart::Early && mounts.can_outlast_node()?;
    if restarts_node_first {
        show_step("restarting the node, while programs keep running");
        mounts::restart_node()?;
        // The restart takes long. A user that must not be stopped, such as a job, may have begun meanwhile.
        users::check(mounts)?;
    }

    // From here on, a signal must not simply end this process, because the users would stay stopped. A hangup is
    // likely: the administrator's login may depend on a container that this command stops, such as a VPN.
    let mut interruption = Interruption::listen()?;
    let mut check_interruption = || {
        if interruption.has_arrived() {
            return Err(ExitError::failed("interrupted: the mounts stay as they were"));
        }
        Ok(())
    };
    let mut stopped = StoppedUsers::new(show_step);
    let mut failures = Vec::new();
    match stopped.stop_users(mounts, &mut check_interruption) {
        Ok(()) => failures.extend(mounts.replace(restarts_node_first)),
        Err(why) => failures.push(why),
    }
    failures.extend(stopped.start_again());
    outcome(failures, mounts, &stopped)
}

/// The lock on the returned file keeps out a second `keelfs remount`. It also tells the mounts not to restart
/// containers meanwhile.
async fn lock_and_check(mounts: &Mounts, local: &Local) -> ExitResult<File> {
    let lock = OpenOptions::new().create(true).append(true).mode(0o600).open(REMOUNT_LOCK);
    let lock = lock.context(|| format!("cannot open {REMOUNT_LOCK}"))?;
    fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| ExitError::failed("another `keelfs remount` runs: wait for its end"))?;
    mounts.check(local).await.map_err(with_nothing_changed)?;
    users::check(mounts).map_err(with_nothing_changed)?;
    Ok(lock)
}

fn with_nothing_changed(error: ExitError) -> ExitError {
    ExitError::new(error.exit, format!("{error}. Nothing was changed"))
}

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
